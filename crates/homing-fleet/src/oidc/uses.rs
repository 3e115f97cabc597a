//! Remembers which identity each OIDC token has admitted, until the token expires.
//!
//! Each line of `oidc-tokens` in a fleet's key directory has a token's end, its hash and a node ID.

use std::io::ErrorKind;

use data_encoding::HEXLOWER;
use homing_api::{ApiError, Code};
use homing_base::{Name, NodeId, Wall};
use homing_control::problem::fleet as problem;

use super::jwt::Jwt;
use super::limits::USES_MAX;
use crate::keyring::{self, Keyring};

const FILE: &str = "oidc-tokens";

impl Keyring {
    /// Stores a use, and returns `false` if the token has admitted another identity. The caller
    /// holds the directory's lock.
    pub(super) fn record_use(
        &self,
        now: Wall,
        fleet: &Name,
        token: &Jwt,
        member: NodeId,
    ) -> Result<bool, ApiError> {
        let path = self.file(fleet, FILE);
        let text = match std::fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
            text => text.map_err(|error| problem::of_file(&path, &error))?,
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
        keyring::write(&path, &(lines.join("\n") + "\n")).map(|()| true)
    }
}
