//! Remembers which identity each OIDC token has admitted, until the token expires.
//!
//! Each line of the file has a token's end, its hash and a node ID.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use data_encoding::HEXLOWER;
use homing_api::{ApiError, Code};
use homing_control::problem::fleet as problem;
use homing_types::{NodeId, Wall};
use parking_lot::Mutex;

use super::jwt::Jwt;
use super::limits::USES_MAX;
use crate::keyring;

/// Serialises updates of the files. The home's lock excludes other daemons.
static WRITER: Mutex<()> = Mutex::new(());

/// Stores a use, and returns `false` if the token has admitted another identity.
pub(super) fn record(
    now: Wall,
    path: &Path,
    token: &Jwt,
    member: NodeId,
) -> Result<bool, ApiError> {
    let _writer = WRITER.lock();
    let failed = |error| problem::of_file(path, &error);
    let text = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let dir = path.parent().unwrap_or(path);
            DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(failed)?;
            String::new()
        }
        text => text.map_err(failed)?,
    };
    let start = format!("{} {} ", token.ends.0, HEXLOWER.encode(&token.digest));
    let new = format!("{start}{member}");
    if let Some(known) = text.lines().find(|line| line.starts_with(&start)) {
        return Ok(known == new);
    }
    let ends = |line: &str| line.split(' ').next()?.parse().ok().map(Wall);
    let mut lines: Vec<_> = text.lines().filter(|line| ends(line) > Some(now)).collect();
    if lines.len() >= USES_MAX {
        let message = format!("it has admitted {USES_MAX} tokens that have not expired yet");
        return Err(ApiError::new(Code::LimitReached, message));
    }
    lines.push(&new);
    keyring::write(path, &(lines.join("\n") + "\n")).map(|()| true)
}
