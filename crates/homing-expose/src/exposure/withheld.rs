//! Applies [`homing_home::outgoing`] to services: what a directory hides, and which targets are refused.

use std::collections::VecDeque;
use std::fs::Metadata;
use std::path::{Path, PathBuf};

use homing_api::documents::ServiceOptions;
use homing_api::exposures::Target;
use homing_api::{ApiError, Code};
use homing_home::outgoing::{
    Excludes, Omission, Secret, SecretFiles, Secrets, at_place, at_socket, files_of,
};

use super::limits::{PREVIEWED_BYTES_MAX, PREVIEWED_ENTRIES_MAX};

/// An exposed directory.
pub(super) struct Folder {
    pub(super) path: PathBuf,
    pub(super) secret_files: SecretFiles,
    excludes: Excludes,
}

impl Folder {
    pub(super) fn new(
        path: &Path,
        options: &ServiceOptions,
        secret_files: SecretFiles,
    ) -> Result<Self, ApiError> {
        let excludes = Excludes::parse(&options.exclude, path)?;
        Ok(Self { path: path.to_owned(), secret_files, excludes })
    }

    /// Returns whether a path in the directory is hidden by its name.
    pub(super) fn hides(&self, below: &Path) -> bool {
        let is_dotfile = |part: &Path| {
            part.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
        };
        below.ancestors().any(|part| is_dotfile(part) && !self.excludes.asks_for(part))
            || self.excludes.covers(below)
    }

    /// Describes the secrets near the top. Each request is checked anyway, so this need not be complete.
    pub(super) fn preview(&self) -> Vec<String> {
        let secrets = self.secret_files.read();
        let (mut open, mut found) = (VecDeque::from([PathBuf::new()]), Vec::new());
        let mut left = PREVIEWED_ENTRIES_MAX;
        while let Some(dir) = open.pop_front() {
            for entry in self.path.join(&dir).read_dir().into_iter().flatten().flatten().take(left)
            {
                left -= 1;
                let below = dir.join(entry.file_name());
                if self.excludes.omission(&below) == Some(Omission::Private) {
                    found.push(format!("{below:?} is usually private"));
                }
                let Some(facts) = entry.metadata().ok().filter(|_| !self.hides(&below)) else {
                    continue;
                };
                match glance(&secrets, &entry.path(), &facts) {
                    Some(secret) => found.push(format!("{below:?} {secret}")),
                    None => open.extend(facts.is_dir().then_some(below)),
                }
            }
        }
        found.sort();
        found
    }
}

/// Judges an entry for a list, where reading large files would take too long.
pub(super) fn glance(secrets: &Secrets, real: &Path, facts: &Metadata) -> Option<Secret> {
    if facts.is_dir() {
        return at_place(real);
    }
    let is_small = facts.is_file() && facts.len() <= PREVIEWED_BYTES_MAX;
    is_small.then(|| secrets.in_file_at(real))?.ok()?
}

/// Refuses a target that is private as a whole, and patterns that cannot apply to it.
pub(super) fn check_target(target: &Target, options: &ServiceOptions) -> Result<(), ApiError> {
    let secret = match target {
        Target::Directory { path } => {
            Excludes::parse(&options.exclude, path)?;
            path.canonicalize().ok().and_then(|real| at_place(&real))
        }
        _ if !options.exclude.is_empty() => return Err(Excludes::misplaced()),
        Target::Unix { path } => at_socket(path),
        _ => None,
    };
    secret.map_or(Ok(()), |secret| Err(secret.refusal(&target.to_string(), "exposed")))
}

/// Refuses a directory with another service's secret file, which it would serve once that has gone.
pub(super) fn check_unserved(services: &[(&Target, &ServiceOptions)]) -> Result<(), ApiError> {
    for (file, secret) in services.iter().flat_map(|(_, options)| files_of(options)) {
        let serving = services.iter().find(|(it, options)| serves(it, options, file) == Some(true));
        if let Some((directory, _)) = serving {
            let kind = if secret == Secret::HeaderFile { "header" } else { "env" };
            let message = format!("peers could download the {kind} file {}", file.display());
            return Err(ApiError::new(Code::Usage, message)
                .why(format!("it would be in the exposed directory {directory}"))
                .hint("keep the file outside that directory, or expose that with --exclude"));
        }
    }
    Ok(())
}

fn serves(target: &Target, options: &ServiceOptions, file: &Path) -> Option<bool> {
    let Target::Directory { path } = target else { return None };
    let file = file.canonicalize().ok()?;
    let below = file.strip_prefix(path.canonicalize().ok()?).ok()?;
    Some(!Folder::new(path, options, SecretFiles::default()).ok()?.hides(below))
}
