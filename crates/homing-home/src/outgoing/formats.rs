//! Recognises Homing's secrets by their formats, also among other text.
//!
//! A format's name alone proves nothing, since manuals and code have it too. A value must follow.

use data_encoding::BASE32_NOPAD;
use homing_types::fleet::Token;
use homing_types::ticket::ShareTicket;
use memchr::memmem;

use super::secret::Secret;

/// How far after its mark a value is looked for.
const VALUE_BYTES_MAX: usize = 256;
/// Shorter values are settings or placeholders rather than API keys.
const API_KEY_BYTES_MIN: usize = 16;
/// A larger file is not taken for a header file by its shape.
const HEADER_FILE_BYTES_MAX: usize = 16 * 1_024;

/// Finds what no peer should get.
pub(super) fn secret_in(text: &[u8]) -> Option<Secret> {
    let has = |mark: &'static str| values(text, mark).next().is_some();
    let has_hex = |mark: &'static str| values(text, mark).any(is_hex_key);
    if is_header_file(text) {
        Some(Secret::HeaderFile)
    } else if !has("homing") {
        None
    } else if has("homing.backup") && has("data:,") && has_hex("sha256") {
        Some(Secret::Backup)
    } else if (has("homing.identity") && has_hex("secret_key")) || has_hex("homing-owner-1") {
        Some(Secret::Key)
    } else if values(text, Token::PREFIX).any(is_token) {
        Some(Secret::Token)
    } else if text.starts_with(b"{") && has("\"homing.services_file/") && has("\"env\"") {
        Some(Secret::Variables)
    } else {
        None
    }
}

/// Finds what is meant for one peer.
pub(super) fn personal_secret_in(text: &[u8]) -> Option<Secret> {
    let is_key = |value: &[u8]| {
        value
            .split(|byte| *byte == b'"')
            .nth(1)
            .is_some_and(|it| it.len() == 44 && it.ends_with(b"="))
    };
    if values(text, ShareTicket::PREFIX).any(is_share) {
        return Some(Secret::Share);
    }
    (memmem::find(text, b"homing.delegation/").is_some() && values(text, "\"key\"").any(is_key))
        .then_some(Secret::Delegation)
}

/// Tells a generated key from a placeholder such as `your-api-key-here` or `${KEY}`.
pub(super) fn is_api_key(value: &str) -> bool {
    let word = value.split_whitespace().next_back().unwrap_or_default();
    word.len() >= API_KEY_BYTES_MIN
        && word.contains(|c: char| c.is_ascii_digit())
        && !word.contains(['<', '{', '$'])
}

/// Returns what follows each occurrence of `mark`.
fn values<'a>(text: &'a [u8], mark: &'static str) -> impl Iterator<Item = &'a [u8]> {
    memmem::find_iter(text, mark).map(move |at| {
        let rest = &text[at + mark.len()..];
        &rest[..rest.len().min(VALUE_BYTES_MAX)]
    })
}

/// Joins the lines of a value that an editor has wrapped.
fn unwrapped(value: &[u8]) -> impl Iterator<Item = u8> {
    value.iter().copied().filter(|byte| !byte.is_ascii_whitespace())
}

fn is_hex_key(value: &[u8]) -> bool {
    let digits = unwrapped(value).skip_while(|byte| !byte.is_ascii_alphanumeric());
    digits.take_while(u8::is_ascii_hexdigit).count() >= 64
}

/// A token is a CBOR map that begins with its secret. That of a personal token is zero.
fn is_token(value: &[u8]) -> bool {
    matches!(decoded_start(value).get(..37), Some([_, 1, 0x58, 32, secret @ .., 2]) if *secret != [0; 32])
}

/// A share's secret is followed by a ticket, which is a CBOR map that begins with a record.
fn is_share(value: &[u8]) -> bool {
    matches!(decoded_start(value).get(21..23), Some([1, 0x58 | 0x59]))
}

fn decoded_start(base32: &[u8]) -> Vec<u8> {
    let start: Vec<u8> = unwrapped(base32).take(64).collect();
    BASE32_NOPAD.decode(&start.to_ascii_uppercase()).unwrap_or_default()
}

/// Recognises a header file that another agent uses, or that none uses yet.
fn is_header_file(text: &[u8]) -> bool {
    let text = Some(text).filter(|text| text.len() <= HEADER_FILE_BYTES_MAX);
    let lines = text.and_then(|text| str::from_utf8(text).ok()).unwrap_or_default().lines();
    let is_name = |name: &str| name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-');
    let mut has_key = false;
    for line in lines.map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some((name, value)) = line.split_once(':').filter(|(name, _)| is_name(name)) else {
            return false;
        };
        let name = name.to_ascii_lowercase();
        has_key |= (name == "authorization" || name.ends_with("api-key")) && is_api_key(value);
    }
    has_key
}
