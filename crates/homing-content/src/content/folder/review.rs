//! Checks a listed folder for secrets before any of it is stored, and says what it contains.
//!
//! A secret refuses the folder. Leaving it out would save a checkpoint without one of its files.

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
    /// What may have been included by mistake.
    pub warnings: Vec<String>,
}

impl Review {
    pub(crate) fn of<'a>(files: u64, paths: impl Iterator<Item = &'a [u8]>) -> Self {
        let private = paths.filter(|path| is_often_private(&inside(Path::new(""), path)));
        let names: Vec<_> = private.map(shown).collect();
        let names = words::abridged(names.into_iter(), NAMED_MAX).join(", ");
        let warning = format!(
            "peers can fetch {names}, which may hold secrets, for as long as this version is kept; \
             a folder takes --exclude"
        );
        Self { files, warnings: Vec::from_iter((!names.is_empty()).then_some(warning)) }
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
            _ => return Err(with_secrets(self.root, &found, &self.listed)),
        }
        let mut review = Review::of(self.totals.files, self.listed.iter().map(|it| &it.path[..]));
        let unused = self.exclude.iter().filter(|pattern| !self.matched.contains(*pattern));
        review
            .warnings
            .extend(unused.map(|it| format!("--exclude {it:?} matches nothing in the folder")));
        Ok(review)
    }
}

fn secret_in(root: &Path, item: &Listed, secrets: &Secrets) -> io::Result<Option<Secret>> {
    let path = inside(root, &item.path);
    secrets.in_file_at(&if item.is_link { path.canonicalize()? } else { path })
}

fn with_secrets(root: &str, found: &[(Vec<u8>, Secret)], listed: &[Listed]) -> ApiError {
    let causes = found.iter().map(|(path, secret)| format!("{} {secret}", shown(path)));
    // Following the hint must not publish what would only be warned of afterwards.
    let private = listed.iter().map(|item| &item.path).filter(|path| {
        is_often_private(&inside(Path::new(""), path)) && found.iter().all(|(it, _)| it != *path)
    });
    let flags = found.iter().map(|(path, _)| path).chain(private).take(NAMED_MAX).map(|path| {
        format!("--exclude {}", shell_quote(&Excludes::literal(&String::from_utf8_lossy(path))))
    });
    refusal(root, words::abridged(causes, NAMED_MAX).join("; ")).hint(format!(
        "move that out of the folder, or add {}",
        flags.collect::<Vec<_>>().join(" ")
    ))
}
