//! Decides what stays behind when a folder is published or served: what its owner excludes, and what
//! is usually private.
//!
//! The patterns of `--exclude` work as in `.gitignore`. A name matches at any depth, a path matches
//! from the top of the folder, and `!` asks for something that would be left out.

use std::path::{Component, Path, PathBuf};

use glob::{MatchOptions, Pattern};
use homing_api::{ApiError, Code};

use super::places::is_often_private;

/// Every entry of a folder is compared with each pattern.
const PATTERNS_MAX: usize = 256;
const OPTIONS: MatchOptions = MatchOptions {
    case_sensitive: true,
    require_literal_separator: true,
    require_literal_leading_dot: false,
};

/// The owner's patterns for a folder.
#[derive(Clone, Debug, Default)]
pub struct Excludes(Vec<Exclude>);

#[derive(Clone, Debug)]
struct Exclude {
    given: String,
    pattern: Pattern,
    is_path: bool,
    is_negated: bool,
}

/// Why a path is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omission {
    /// The owner has excluded it.
    Excluded,
    /// Other programs usually keep secrets under its name.
    Private,
}

impl Excludes {
    /// The pattern that leaves nothing out, for a copy that has been filtered already.
    pub const NOTHING: &str = "!*";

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

    /// Returns whether the owner has asked for this path with a negated pattern.
    #[must_use]
    pub fn asks_for(&self, path: &Path) -> bool {
        self.0.iter().any(|it| it.is_negated && it.matches(path))
    }

    /// Says why this very path in the folder is left out, if it is.
    #[must_use]
    pub fn omission(&self, path: &Path) -> Option<Omission> {
        if self.asks_for(path) {
            None
        } else if self.matching(path).next().is_some() {
            Some(Omission::Excluded)
        } else {
            is_often_private(path).then_some(Omission::Private)
        }
    }

    /// Returns whether a path in the folder, or a directory that leads to it, is left out.
    #[must_use]
    pub fn covers(&self, path: &Path) -> bool {
        path.ancestors().any(|part| self.omission(part).is_some())
    }
}

impl Exclude {
    fn parse(given: &str, root: &Path) -> Result<Self, &'static str> {
        let negated = given.strip_prefix('!');
        let path = Path::new(negated.unwrap_or(given));
        let below = path.strip_prefix(root).ok().filter(|it| it.file_name().is_some());
        let parts = below.unwrap_or(path).components();
        let names: PathBuf = parts.filter(|it| matches!(it, Component::Normal(_))).collect();
        if names.file_name().is_none() || path.components().any(|it| it == Component::ParentDir) {
            return Err("it names nothing inside the folder");
        }
        let pattern = Pattern::new(&names.to_string_lossy()).map_err(|error| error.msg)?;
        let is_path = given.trim_end_matches('/').contains('/');
        Ok(Self { given: given.to_owned(), pattern, is_path, is_negated: negated.is_some() })
    }

    fn matches(&self, path: &Path) -> bool {
        let Some(name) = path.file_name() else { return false };
        let text = if self.is_path { path.to_string_lossy() } else { name.to_string_lossy() };
        // A name such as `[id].js` is also meant as it stands.
        text == self.pattern.as_str() || self.pattern.matches_with(&text, OPTIONS)
    }
}
