//! Remembers the fleet keys that `--keys` has put outside the home, so that a backup finds them.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use homing_api::{ApiError, Code, HOMING};
use homing_fleet::Keyring;
use homing_home::backup::{self, Backup, Files};
use homing_home::home::Home;

use super::{files, machine, merge, root};
use crate::session::api_error;

const FILE: &str = "fleet-keys.json";
const KEY: &str = "key.json";

/// The folder of each such key, with the key's fingerprint.
pub(crate) struct Elsewhere(BTreeMap<PathBuf, String>);

impl Elsewhere {
    /// Adds the keys in `dir` to those that a home knows of, and returns how many it has.
    pub(crate) fn remember(home: &Home, dir: &Path) -> Result<usize, ApiError> {
        let mut known = Self::read(home)?;
        let before = known.0.clone();
        let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        let folders = Keyring::at(dir).key_folders();
        for folder in &folders {
            let fingerprint = fingerprint_in(folder)?;
            // A drive may be mounted in another place each time.
            known.0.retain(|_, other| *other != fingerprint);
            known.0.insert(folder.clone(), fingerprint);
        }
        if known.0 != before {
            known.write(home)?;
        }
        Ok(folders.len())
    }

    /// Forgets the keys that are not in their place.
    pub(super) fn forget_absent(home: &Home) -> Result<(), ApiError> {
        let mut known = Self::read(home)?;
        let count = known.0.len();
        known.0.retain(|folder, _| is_present(folder));
        if known.0.len() == count { Ok(()) } else { known.write(home) }
    }

    pub(super) fn read(home: &Home) -> Result<Self, ApiError> {
        let path = home.dir().join(FILE);
        if !path.exists() {
            return Ok(Self(BTreeMap::new()));
        }
        serde_json::from_slice(&root::read_backup(&path)?).map(Self).map_err(|error| {
            ApiError::new(Code::ConfigInvalid, format!("{} is damaged", path.display()))
                .why(error.to_string())
                .hint(format!("delete it, then: {HOMING} key backup FILE --keys DIR"))
        })
    }

    fn write(&self, home: &Home) -> Result<(), ApiError> {
        home.ensure().map_err(api_error)?;
        let path = home.dir().join(FILE);
        let text = serde_json::to_vec_pretty(&self.0).map_err(io::Error::other);
        text.and_then(|text| homing_os::disk::replace_file(&path, &text))
            .map_err(|error| files::unwritable(&path, &error))
    }

    /// Adds the keys that are in their place to the `files` of a home.
    pub(super) fn add_to(&self, files: &mut Files) -> Result<(), ApiError> {
        for folder in self.0.keys().filter(|folder| is_present(folder)) {
            let _lock = machine::lock(folder)?;
            if has_key(files, &fingerprint_in(folder)?) {
                continue;
            }
            // The home may have a delegate's key of the same fleet.
            let mut name = fleet_of(folder);
            while merge::fleets(files).contains(name.as_str()) {
                name.push_str(".other");
            }
            machine::read_tree(folder, &format!("fleets/{name}"), files)?;
        }
        Ok(())
    }

    /// Fails if the backup at `path` lacks a key that is not in its place.
    pub(super) fn expect_covered(&self, saved: &Backup, path: &Path) -> Result<(), ApiError> {
        let mut missing = Vec::new();
        for (folder, fingerprint) in &self.0 {
            if !is_present(folder) && !saved.homes.values().any(|it| has_key(it, fingerprint)) {
                let fleet = fleet_of(folder);
                missing.push(format!("the key of fleet {fleet} is not in {}", folder.display()));
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        Err(ApiError::new(Code::NotFound, "the backup is incomplete")
            .why(format!("{}; {} has the other keys", missing.join(", and "), path.display()))
            .hint(format!(
                "attach its disk, or name its place with --keys DIR; if you have a copy or need \
                 none: {HOMING} key backup --done"
            )))
    }
}

fn is_present(folder: &Path) -> bool {
    folder.join(KEY).exists()
}

fn fleet_of(folder: &Path) -> String {
    folder.file_name().unwrap_or_default().to_string_lossy().trim_start_matches('.').to_owned()
}

fn fingerprint_in(folder: &Path) -> Result<String, ApiError> {
    Ok(backup::fingerprint(&root::read_backup(&folder.join(KEY))?))
}

fn has_key(files: &Files, fingerprint: &str) -> bool {
    files.iter().any(|(path, it)| path.ends_with(KEY) && backup::fingerprint(it) == fingerprint)
}
