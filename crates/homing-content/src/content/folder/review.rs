//! Checks a listed folder for secrets before any of it is stored, and says what it contains.
//!
//! A secret under an ordinary name refuses the folder. Leaving it out could save a checkpoint without
//! one of its files.

use std::io;
use std::path::Path;

use homing_api::hint::shell_quote;
use homing_api::{ApiError, words};
use homing_home::outgoing::{Excludes, Secret, Secrets, is_often_private};

use super::manifest::{inside, shown};
use super::source::{Listed, Source};
use crate::content::local::refusal;

/// The most paths that one message names.
const NAMED_MAX: usize = 10;

/// What the owner is told about a file or folder.
#[derive(Clone, Debug, Default)]
pub struct Review {
    /// The number of files.
    pub files: u64,
    /// What was left out, or may have been included by mistake.
    pub warnings: Vec<String>,
}

impl Review {
    /// Reviews a single file, which its owner has named.
    pub(crate) fn of_file(path: &str) -> Self {
        let warning = is_often_private(Path::new(path)).then(|| {
            format!("peers can fetch {path}, which may hold secrets, for as long as this version is kept")
        });
        Self { files: 1, warnings: Vec::from_iter(warning) }
    }
}

impl Source<'_> {
    pub(crate) fn review(&self, secrets: &Secrets) -> Result<Review, ApiError> {
        let root = Path::new(self.root).canonicalize().map_err(|e| refusal(self.root, e))?;
        let mut found = self.private_places.clone();
        for item in self.listed.iter().filter(|item| item.stamp.is_some()) {
            let secret = secret_in(&root, item, secrets)
                .map_err(|e| refusal(self.root, format!("{}: {e}", shown(&item.path))))?;
            found.extend(secret.map(|secret| (item.path.clone(), secret)));
        }
        match &found[..] {
            [] => {}
            [(path, secret)] if path.is_empty() => return Err(secret.refusal(self.root, "shared")),
            _ => return Err(with_secrets(self.root, &found)),
        }

        let is_unused = |it: &&String| !self.matched.contains(*it) && *it != Excludes::NOTHING;
        let unused = self.exclude.iter().filter(is_unused);
        let unused = unused.map(|it| format!("--exclude {it:?} matches nothing in the folder"));
        let warnings = self.describe_withheld().into_iter().chain(unused).collect();
        Ok(Review { files: self.totals.files, warnings })
    }

    fn describe_withheld(&self) -> Option<String> {
        let (first, _) = self.withheld.first()?;
        let pattern = format!("!{}", Excludes::literal(&String::from_utf8_lossy(first)));
        let all = self.withheld.iter().map(|(path, reason)| format!("{} ({reason})", shown(path)));
        Some(format!(
            "left out {}; to include one, negate its pattern: --exclude {}",
            words::abridged(all, NAMED_MAX).join(", "),
            shell_quote(&pattern)
        ))
    }
}

fn secret_in(root: &Path, item: &Listed, secrets: &Secrets) -> io::Result<Option<Secret>> {
    let path = inside(root, &item.path);
    secrets.in_file_at(&if item.is_link { path.canonicalize()? } else { path })
}

fn with_secrets(root: &str, found: &[(Vec<u8>, Secret)]) -> ApiError {
    let causes = found.iter().map(|(path, secret)| format!("{} {secret}", shown(path)));
    let flags = found.iter().take(NAMED_MAX).map(|(path, _)| {
        format!("--exclude {}", shell_quote(&Excludes::literal(&String::from_utf8_lossy(path))))
    });
    refusal(root, words::abridged(causes, NAMED_MAX).join("; ")).hint(format!(
        "move that out of the folder, or add {}",
        flags.collect::<Vec<_>>().join(" ")
    ))
}
