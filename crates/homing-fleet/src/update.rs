//! The text form in which a fleet's signed notices are stored and carried between machines.
//!
//! An update is `homingupdate1`, followed by a dot and the unpadded base64url of each notice. White
//! space is ignored. It contains no secrets.

use data_encoding::BASE64URL_NOPAD;
use homing_api::{ApiError, Code};
use homing_types::fleet::{Ledger, Notice};

const PREFIX: &str = "homingupdate1";
/// The size limit, which lets an update fit into one API request.
pub const BYTES_MAX: u64 = homing_api::BODY_BYTES_MAX as u64 - 1_024;

/// Encodes notices as an update.
#[must_use]
pub fn encode<'a>(notices: impl Iterator<Item = &'a Notice>) -> String {
    notices.fold(PREFIX.to_owned(), |text, notice| {
        text + "." + &BASE64URL_NOPAD.encode(notice.bytes())
    })
}

/// Parses an update and checks each notice's signature.
///
/// # Errors
/// `usage` if the text is not an update, `signature_invalid` if it is damaged.
pub fn decode(text: &str) -> Result<Vec<Notice>, ApiError> {
    let text: String = text.split_whitespace().collect();
    let mut parts = text.split('.');
    if parts.next() != Some(PREFIX) {
        return Err(ApiError::new(Code::Usage, "this is not a fleet update")
            .why(format!("an update begins with {PREFIX}"))
            .hint("on the machine with the fleet key: homing fleet export"));
    }
    let notice = |part: &str| {
        let bytes = BASE64URL_NOPAD.decode(part.as_bytes()).map_err(|e| damaged(&e))?;
        Notice::parse(&bytes).map_err(|e| damaged(&e))
    };
    parts.map(notice).collect()
}

/// Parses an update that holds a whole ledger.
pub fn ledger(text: &str) -> Result<Ledger, ApiError> {
    Ledger::restore(decode(text)?).map_err(|e| damaged(&e))
}

fn damaged(cause: &dyn std::error::Error) -> ApiError {
    ApiError::new(Code::SignatureInvalid, "the fleet update is damaged")
        .why(cause.to_string())
        .hint("on any member, make a complete copy: homing fleet export")
}
