//! Reads a root from a backup, from words, or from an owner secret and a label.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use homing_api::{ApiError, Code};
use homing_home::config::variables::OWNER_SECRET;
use homing_home::{backup, identity_file, pasted};
use homing_os::text_file::{SAVE_AS_UTF_8, TextFileError};
use homing_types::{Name, NodeId, RootKey};
use zeroize::Zeroizing;

use super::encryption::{self, UnlockArgs};
use super::{files, owner, words};
use crate::commands::prompt;
use crate::session::api_error;

/// Enough for a backup with twenty post-quantum recipients.
pub(super) const SECRET_BYTES_MAX: usize = 64 * 1_024;

#[derive(Debug, Default, Args)]
pub(super) struct RootArgs {
    /// With an owner secret, the label whose address is meant, such as worker-3
    pub(super) label: Option<Name>,
    /// The backup, words or owner secret, or - for standard input [default: $HOMING_OWNER_SECRET]
    #[arg(long, value_name = "FILE")]
    root: Option<PathBuf>,
    #[command(flatten)]
    unlock: UnlockArgs,
}

impl RootArgs {
    pub(super) fn is_given(&self) -> bool {
        self.label.is_some() || self.root.is_some()
    }

    /// Reads the root. `expected` decides between readings of words that are ambiguous.
    pub(super) fn load(&self, expected: Option<NodeId>) -> Result<RootKey, ApiError> {
        let Some(path) = &self.root else {
            let secret = std::env::var(OWNER_SECRET).ok().filter(|text| !text.is_empty());
            return self.derive(&Zeroizing::new(secret.ok_or_else(missing)?));
        };
        let mut bytes = read_or_ask(path)?;
        if encryption::is_encrypted(&bytes) {
            bytes = self.unlock.read()?.decrypt(&bytes)?;
        }
        let text = pasted::plain(&bytes);
        if text.contains(owner::PREFIX) {
            return self.derive(&text);
        }
        if self.label.is_some() {
            return Err(ApiError::new(
                Code::Usage,
                format!("{} is not an owner secret", path.display()),
            )
            .hint("omit the label, or give the file from `key owner-secret`"));
        }
        from_key_file(path, &bytes).or_else(|error| {
            if words::resembles(&text) { words::parse(&text, expected) } else { Err(error) }
        })
    }

    fn derive(&self, text: &str) -> Result<RootKey, ApiError> {
        let label = self.label.as_ref().ok_or_else(|| {
            ApiError::new(Code::Usage, "an owner secret needs a label").hint(
                "add the agent's label, such as worker-3, or give its backup with --root FILE",
            )
        })?;
        owner::parse(text).map(|secret| RootKey::for_label(&secret, label))
    }
}

pub(super) fn missing() -> ApiError {
    ApiError::new(Code::Usage, "this needs the root").hint(format!(
        "add --root FILE, or --root - to type the words; with a label, {OWNER_SECRET} works too"
    ))
}

pub(super) fn from_key_file(path: &Path, bytes: &[u8]) -> Result<RootKey, ApiError> {
    let hint = "give the backup that `key protect` wrote";
    let key = identity_file::parse(path, bytes).map_err(|error| api_error(error).hint(hint))?;
    RootKey::of(&key).ok_or_else(|| {
        ApiError::new(Code::Usage, format!("{} holds a working key, not a root", path.display()))
            .hint(hint)
    })
}

/// Works like [`read_backup`], but asks for the words if `-` is a terminal.
pub(super) fn read_or_ask(path: &Path) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    if files::is_stream(path) && prompt::is_possible() {
        return Ok(Zeroizing::new(words::ask()?.as_bytes().to_vec()));
    }
    read_backup(path)
}

/// Works like [`read_secret`], for a file that may hold every key of a machine.
pub(super) fn read_backup(path: &Path) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    read(path, backup::BYTES_MAX)
}

/// Reads a file, a pipe, or standard input for `-`.
pub(super) fn read_secret(path: &Path) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    read(path, SECRET_BYTES_MAX)
}

fn read(path: &Path, bytes_max: usize) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    let given = path.to_string_lossy();
    let is_words = given.split_whitespace().count() >= 12 && words::resembles(&given);
    if (is_words || given.starts_with(owner::PREFIX) || given.contains("AGE-SECRET-KEY-"))
        && !path.exists()
    {
        return Err(ApiError::new(Code::Usage, "a secret was given in place of a file")
            .why("other users can see a command's arguments")
            .hint("put it in a file, or pass it on standard input with -"));
    }
    let (mut bytes, max) =
        (Zeroizing::new(Vec::with_capacity(SECRET_BYTES_MAX + 1)), bytes_max as u64);
    let read = if files::is_stream(path) {
        io::stdin().take(max + 1).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(max + 1).read_to_end(&mut bytes))
    };
    match read {
        Ok(count) if count <= bytes_max => Ok(bytes),
        Ok(_) => Err(api_error(TextFileError::TooLarge { path: path.into(), max })),
        Err(source) => Err(api_error(TextFileError::Read { path: path.into(), source })),
    }
}

pub(super) fn text_of(bytes: &[u8]) -> Result<Zeroizing<String>, ApiError> {
    let text = homing_types::text::decode(bytes).map(|text| Zeroizing::new(text.into_owned()));
    text.map_err(|_| ApiError::new(Code::Usage, "the secret is not text").hint(SAVE_AS_UTF_8))
}
