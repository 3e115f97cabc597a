//! The patterns of `--exclude`. As in `.gitignore`, a name matches at any depth, and a path from the
//! top of the folder.

use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern};
use homing_api::{ApiError, Code};

/// Every entry of a folder is compared with each pattern.
const PATTERNS_MAX: usize = 256;
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// What the owner leaves out of a folder.
#[derive(Clone, Debug, Default)]
pub struct Excludes(Vec<Exclude>);

#[derive(Clone, Debug)]
struct Exclude {
    given: String,
    pattern: Pattern,
    is_path: bool,
}

impl Excludes {
    /// Reads the patterns for the folder at `root`.
    pub fn parse(patterns: &[String], root: &Path) -> Result<Self, ApiError> {
        if patterns.len() > PATTERNS_MAX {
            let message = format!("a folder takes at most {PATTERNS_MAX} patterns to exclude");
            return Err(ApiError::new(Code::Usage, message).hint("use wildcards, such as '*.log'"));
        }
        let parse = |given: &String| {
            Exclude::parse(given, root).map_err(|why| {
                ApiError::new(Code::Usage, format!("--exclude {given:?} is not a valid pattern"))
                    .why(why)
                    .hint("give a name or a path in the folder, such as .git, '*.log' or data/raw")
            })
        };
        patterns.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the error for `--exclude` with anything but a folder.
    #[must_use]
    pub fn misplaced() -> ApiError {
        ApiError::new(Code::Usage, "--exclude needs a folder").hint("omit --exclude")
    }

    /// Returns a pattern that excludes this path in the folder, and no other.
    #[must_use]
    pub fn literal(path: &str) -> String {
        format!("./{}", Pattern::escape(path))
    }

    /// Lists the patterns, as they were given, that match this path in the folder.
    pub fn matching<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a String> {
        self.0.iter().filter(move |it| it.matches(path)).map(|it| &it.given)
    }

    /// Returns whether a path in the folder, or a directory that leads to it, is excluded.
    #[must_use]
    pub fn covers(&self, path: &Path) -> bool {
        path.ancestors().any(|part| self.matching(part).next().is_some())
    }
}

impl Exclude {
    fn parse(given: &str, root: &Path) -> Result<Self, &'static str> {
        if given.starts_with('!') {
            return Err("a pattern cannot be negated");
        }
        let path = Path::new(given);
        let below = path.strip_prefix(root).ok().filter(|it| it.file_name().is_some());
        let parts = below.unwrap_or(path).components();
        let names: PathBuf = parts.filter(|it| matches!(it, Component::Normal(_))).collect();
        if names.file_name().is_none() || path.components().any(|it| it == Component::ParentDir) {
            return Err("it names nothing inside the folder");
        }
        let pattern = Pattern::new(&names.to_string_lossy()).map_err(|error| error.msg)?;
        let is_path = given.trim_end_matches('/').contains('/');
        Ok(Self { given: given.to_owned(), pattern, is_path })
    }

    fn matches(&self, path: &Path) -> bool {
        let Some(name) = path.file_name() else { return false };
        let text = if self.is_path { path.to_string_lossy() } else { name.to_string_lossy() };
        // A name such as `[id].js` is also meant as it stands.
        text == self.pattern.as_str() || self.pattern.matches_with(&text, OPTIONS)
    }
}
