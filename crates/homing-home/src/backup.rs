//! The file that `homing key backup` writes: every key of a machine.
//!
//! ```text
//! { …the fields of identity.json, if the agent has one…,
//!   "backup": { "schema": "homing.backup/v1", "sha256": "…",
//!               "files": { "agent/fleets/research/key.json": "data:,…", "relay/…": … } } }
//! ```
//! Contents are percent-encoded, so the file has no space or escape that an editor could change.
//! An identity alone is written as a plain `identity.json`, which every version reads.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use data_encoding::HEXLOWER;
use homing_types::{IdentityKey, identity};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::{identity_file, pasted};

/// The size limit of a backup, which is enough for dozens of full ledgers.
pub const BYTES_MAX: usize = 64 * 1_024 * 1_024;
/// The name of the identity in each home.
pub const IDENTITY: &str = "identity.json";
/// The name of a relay's self-signed certificate and its key.
pub const CERTIFICATE: &str = "relay-certificate.pem";
/// The role of the home that commands use by default.
pub const AGENT: &str = "agent";
/// The roles whose homes are beside the agent's, as in `~/.homing-relay`.
pub const ROLES: [&str; 2] = ["relay", "registry"];

const SCHEMA: &str = "homing.backup/v1";
/// What any version of the format contains.
const MARK: &str = "homing.backup/";
const DATA: &str = "data:,";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_').remove(b'/');

/// The contents of files, by their relative path.
pub type Files = BTreeMap<String, Zeroizing<Vec<u8>>>;

/// The keys of a machine, with the files that belong to them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Backup {
    /// The files of each home, by its role.
    pub homes: BTreeMap<String, Files>,
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.homes.iter().map(|(role, it)| (role, it.keys()))).finish()
    }
}

/// The reason why a text that holds keys cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The backup does not match its checksum, or names a file that no backup has.
    #[error("the backup is incomplete or damaged")]
    Damaged,
    /// The format is a later one.
    #[error("a later version of Homing wrote the backup")]
    Version,
    /// Choosing one of the keys would be a guess.
    #[error("it holds several keys or backups")]
    Several,
    /// The backup has only other keys.
    #[error("the backup holds no agent's identity")]
    NoIdentity,
}

impl Backup {
    /// Creates the backup of an agent that has no other key.
    #[must_use]
    pub fn of(key: &IdentityKey) -> Self {
        let file = (IDENTITY.to_owned(), Zeroizing::new(identity::to_json(key).into_bytes()));
        Self { homes: [(AGENT.to_owned(), [file].into())].into() }
    }

    /// Returns the identity in the home of `role`.
    #[must_use]
    pub fn identity(&self, role: &str) -> Option<IdentityKey> {
        identity::from_json(str::from_utf8(self.homes.get(role)?.get(IDENTITY)?).ok()?).ok()
    }

    /// Returns the identity that the file stands for: the agent's, or that of its only home.
    #[must_use]
    pub fn main_identity(&self) -> Option<IdentityKey> {
        let only = self.homes.keys().next().filter(|_| self.homes.len() == 1);
        self.identity(only.map_or(AGENT, String::as_str))
    }

    /// Returns the text of the file.
    #[must_use]
    pub fn encode(&self) -> Zeroizing<String> {
        match self.main_identity() {
            Some(key) if Self::of(&key) == *self => Zeroizing::new(identity::to_json(&key)),
            _ => self.encode_in_full(),
        }
    }

    /// Returns a text that is recognisable as a backup, even if it holds only an identity.
    #[must_use]
    pub fn encode_in_full(&self) -> Zeroizing<String> {
        let key = self.main_identity();
        let head = Zeroizing::new(key.as_ref().map_or_default(identity::to_json));
        let mut files = Map::new();
        for (path, bytes) in self.files() {
            let path = percent_encode(path.as_bytes(), ESCAPED).to_string();
            files.insert(path, format!("{DATA}{}", percent_encode(bytes, ESCAPED)).into());
        }
        let mut file: Map<String, Value> = serde_json::from_str(&head).unwrap_or_default();
        let backup = json!({"schema": SCHEMA, "sha256": self.checksum(), "files": files});
        file.insert("backup".to_owned(), backup);
        Zeroizing::new(format!("{:#}\n", Value::Object(file)))
    }

    /// Reads a backup, also among other text. Returns `None` for a plain key or anything else.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Result<Self, BackupError>> {
        let text = pasted::compact(&pasted::plain(bytes));
        let marks = text.matches(MARK).count();
        if marks == 0 && !text.contains(&format!("\"{DATA}")) {
            return None;
        }
        let found = pasted::objects(&text, "sha256").find(|it| it.get("files").is_some());
        Some(match found {
            _ if marks > 1 => Err(BackupError::Several),
            Some(found) if found["schema"] == SCHEMA => {
                Self::from_json(&found).ok_or(BackupError::Damaged)
            }
            _ if marks == 1 && text.contains(&format!("{MARK}v2")) => Err(BackupError::Version),
            _ => Err(BackupError::Damaged),
        })
    }

    fn from_json(found: &Value) -> Option<Self> {
        let mut backup = Self::default();
        for (path, contents) in found["files"].as_object()? {
            let path = percent_decode_str(path).decode_utf8().ok()?;
            let (role, path) = path.split_once('/')?;
            let contents = percent_decode_str(contents.as_str()?.strip_prefix(DATA)?).collect();
            let contents: Zeroizing<Vec<u8>> = Zeroizing::new(contents);
            let is_known = role == AGENT || ROLES.contains(&role);
            if !is_known || !is_covered(path) {
                return None;
            }
            backup.homes.entry(role.to_owned()).or_default().insert(path.to_owned(), contents);
        }
        (found["sha256"] == backup.checksum()).then_some(backup)
    }

    fn files(&self) -> impl Iterator<Item = (String, &[u8])> {
        self.homes.iter().flat_map(|(role, files)| {
            files.iter().map(move |(path, bytes)| (format!("{role}/{path}"), bytes.as_slice()))
        })
    }

    fn checksum(&self) -> String {
        let mut hash = Sha256::new();
        for (path, bytes) in self.files() {
            hash.update(format!("{path}\0{}\0", bytes.len()));
            hash.update(bytes);
        }
        HEXLOWER.encode(&hash.finalize())
    }
}

/// Returns whether a backup may write to `path` in a home.
fn is_covered(path: &str) -> bool {
    let parts: Vec<_> = path.split('/').collect();
    match parts.as_slice() {
        [name] => [IDENTITY, CERTIFICATE].contains(name),
        ["fleets", fleet, rest @ ..] => {
            is_fleet_name(fleet)
                && !rest.is_empty()
                && rest.iter().all(|it| !["", ".", ".."].contains(it) && !it.contains('\0'))
        }
        _ => false,
    }
}

/// Returns whether a directory in `fleets/` is a fleet's. Drafts and copies set aside are too.
#[must_use]
pub fn is_fleet_name(name: &str) -> bool {
    !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\0'])
}

/// Identifies the key in a file without revealing it, however the file is formatted.
#[must_use]
pub fn fingerprint(bytes: &[u8]) -> String {
    match identity_file::parse(Path::new(IDENTITY), bytes) {
        Ok(key) => format!("{}/{}", key.node_id(), key.signing_key()),
        Err(_) => HEXLOWER.encode(&Sha256::digest(bytes)),
    }
}
