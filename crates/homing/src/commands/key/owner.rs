//! `homing key owner-secret`: one secret from which each label derives a root.
//!
//! ```text
//! homing-owner-1-<64 hex digits: the secret><8 hex digits: the start of its SHA-256>
//! ```
//! Without the checksum, a damaged secret would silently give every label another address.

use std::path::Path;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use homing_api::{ApiError, Code};
use homing_home::identity_file;
use homing_os::text_file;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::files;
use crate::commands::{OK, Outcome};
use crate::session::Session;

pub(super) const PREFIX: &str = "homing-owner-1-";
const CHECKSUM_BYTES: usize = 4;
/// Room for notes around the secret.
const FILE_BYTES_MAX: u64 = 64 * 1_024;

pub(super) fn create(session: &Session, path: &Path) -> Outcome {
    let file = path.display().to_string();
    let schema = "homing.owner_secret/v1";
    let result =
        |changed: bool| serde_json::json!({"schema": schema, "file": file, "changed": changed});
    if !files::is_stream(path) && has_secret(path) {
        let text = || format!("unchanged: {file} has an owner secret\n");
        return session.finish(&result(false), || vec![file.clone()], text);
    }

    let secret = Zeroizing::new(identity_file::random_seed());
    let bytes = Zeroizing::new([secret.as_slice(), &checksum(&secret)].concat());
    let text = Zeroizing::new(format!("{PREFIX}{}\n", *Zeroizing::new(HEXLOWER.encode(&bytes))));
    let summary = format!(
        "{} owner secret created\nIt cannot be replaced, so keep it in a secret store and off the agents' hosts.\n",
        session.out.mark(true)
    );
    if files::is_stream(path) {
        files::expect_pipe(session)?;
        return files::pipe(&text, &summary).map(|()| OK);
    }
    files::expect_outside(session, path)?;
    files::create(path, text.as_bytes())?;
    session.finish(&result(true), || vec![file.clone()], || summary)
}

fn has_secret(path: &Path) -> bool {
    let text = text_file::read(path, FILE_BYTES_MAX).map(Zeroizing::new);
    text.is_ok_and(|text| parse(&text).is_ok())
}

pub(super) fn parse(text: &str) -> Result<Zeroizing<[u8; 32]>, ApiError> {
    let mut found = text.split(PREFIX).skip(1).map(digits_of);
    let digits = found.next().unwrap_or_default();
    if found.any(|other| other != digits) {
        return Err(ApiError::new(Code::IdentityInvalid, "there are several owner secrets")
            .hint("put the one that you mean into a file of its own"));
    }
    let bytes = Zeroizing::new(HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).unwrap_or_default());
    match bytes.split_first_chunk() {
        Some((secret, sum)) if checksum(secret) == sum => Ok(Zeroizing::new(*secret)),
        _ => Err(ApiError::new(Code::IdentityInvalid, "the owner secret is incomplete or damaged")
            .hint(format!("copy it again; it is one line that begins with {PREFIX}"))),
    }
}

/// Returns the digits at the start of `text`, which may be wrapped and followed by notes.
fn digits_of(text: &str) -> Zeroizing<String> {
    let digits = text.chars().filter(|c| !c.is_whitespace()).take(2 * (32 + CHECKSUM_BYTES));
    Zeroizing::new(digits.collect())
}

fn checksum(secret: &[u8; 32]) -> Vec<u8> {
    Sha256::digest(secret)[..CHECKSUM_BYTES].to_vec()
}
