//! Explains a handshake that was given a file in place of what the file contains.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use homing_api::hint::shell_quote;
use homing_api::{ApiError, Code, HOMING};
use homing_os::spelling::{self, TICKET_PREFIX};
use homing_types::fleet::Token;
use homing_types::pointer::CODE_PREFIX;

/// Enough for any prefix after some white space.
const START_BYTES: u64 = 256;

/// Returns the error for a `peer` that names a file with a ticket, a code or a token.
pub(super) fn error(peer: &str) -> Option<ApiError> {
    // Opening a pipe would wait for its writer.
    let path = Some(Path::new(peer)).filter(|path| path.is_file())?;
    let mut start = String::new();
    File::open(path).ok()?.take(START_BYTES).read_to_string(&mut start).ok()?;
    let start = spelling::peer(&start);
    let file = shell_quote(peer);
    let hint = if start.starts_with(Token::PREFIX) {
        format!("join the fleet with its token: {HOMING} up --join {file}")
    } else if start.starts_with(TICKET_PREFIX) || start.starts_with(CODE_PREFIX) {
        format!("pass what it contains: {HOMING} handshake \"$(cat {file})\"")
    } else {
        return None;
    };
    Some(ApiError::new(Code::Usage, format!("{file} is a file, not a peer")).hint(hint))
}
