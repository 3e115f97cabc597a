//! Normalises names, addresses and tickets as people type or paste them.
//!
//! The types of `homing-types` accept one spelling each, because they also parse signed data. User
//! input passes through this module first.

use std::net::IpAddr;

use homing_api::{ApiError, Code, HOMING};
use homing_types::Name;
use homing_types::fleet::{TagRef, Token};
use homing_types::limits::NAME_BYTES_MAX;
use homing_types::pointer::CODE_PREFIX;
use homing_types::ticket::ShareTicket;

use crate::pasted;

/// The text with which every ticket begins.
pub const TICKET_PREFIX: &str = "homing1";

/// Normalises a peer's name, address or node ID.
///
/// Accepts any case, `[brackets]`, a trailing dot, `agent://` and the `.agent.internal` forms.
#[must_use]
pub fn peer(text: &str) -> String {
    let text = trim(text).to_ascii_lowercase();
    let text = text.strip_prefix("agent://").map_or(&*text, |rest| rest.trim_end_matches('/'));
    let text = text.strip_circumfix('[', ']').unwrap_or(text);
    let text = text.trim_suffix('.');
    let Some(host) = text.strip_suffix(".agent.internal") else { return text.to_owned() };
    match host.split_once('.') {
        Some((address, "address")) => address.replace('-', ":"),
        Some((id, "id")) => id.to_owned(),
        _ => host.to_owned(),
    }
}

/// Returns whether what was given as a peer is written as a tag, such as `tag:worker`.
#[must_use]
pub fn is_tag(text: &str) -> bool {
    peer(text).starts_with(TagRef::PREFIX)
}

/// Converts a host name to an agent name: its first label, in lower case.
///
/// # Errors
/// Explains why that label is invalid, and suggests a valid name where possible.
pub fn hostname(text: &str) -> Result<Name, String> {
    let text = trim(text).to_ascii_lowercase();
    match text.split_once('.') {
        Some((label, _)) if text.parse::<IpAddr>().is_err() => name(label),
        _ => name(&text),
    }
}

/// Parses an exact name, and suggests a valid one on failure.
pub fn name(text: &str) -> Result<Name, String> {
    text.parse::<Name>().map_err(|error| {
        let parts = text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|p| !p.is_empty());
        let mut valid = parts.collect::<Vec<_>>().join("-").to_ascii_lowercase();
        valid.truncate(NAME_BYTES_MAX);
        match valid.trim_end_matches('-') {
            "" => error.to_string(),
            valid => format!("{error}; did you mean {valid}?"),
        }
    })
}

/// Splits a list of peers, and rejoins tickets that a mail program has folded or quoted.
pub fn peer_list(text: &str) -> Vec<String> {
    // `=` is the soft line break of quoted-printable (RFC 2045 §6.7).
    let is_separator = |c: char| is_blank(c) || "<>=“”„‘’«»\"'`\\".contains(c);
    let mut peers = Vec::new();
    for entry in text.split(',') {
        let mut found: Vec<String> = Vec::new();
        for piece in entry.split(is_separator).filter(|piece| !piece.is_empty()) {
            let piece = piece.trim_end_matches('.').to_ascii_lowercase();
            let continues = !piece.starts_with(TICKET_PREFIX) && !piece.contains(':');
            match found.last_mut() {
                Some(ticket) if continues && ticket.starts_with(TICKET_PREFIX) => {
                    ticket.push_str(&piece)
                }
                _ => found.push(piece),
            }
        }
        peers.extend(found);
    }
    peers
}

/// Parses the line that `share` prints, or its last word, wherever it stands in a pasted text.
pub fn share_ticket(text: &str) -> Result<ShareTicket, ApiError> {
    if !peer_list(text).concat().contains(ShareTicket::PREFIX) {
        return Err(ApiError::new(Code::Usage, "this is not the line of a share")
            .why(format!("its last word must start with {}", ShareTicket::PREFIX))
            .hint("ask the service's owner for the output of: homing share SERVICE"));
    }
    pasted::parse::<ShareTicket>(text, ShareTicket::PREFIX).map_err(|error| {
        ApiError::new(Code::Usage, "the line is damaged")
            .why(error.to_string())
            .hint("copy all of it again, and only one line")
    })
}

fn trim(text: &str) -> &str {
    text.trim_matches(is_blank)
}

/// Matches white space, byte-order marks and zero-width spaces.
fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}')
}

/// Returns the tag that a user has given in place of a peer, if it is one.
pub fn tag_ref(text: &str) -> Result<Option<TagRef>, ApiError> {
    TagRef::in_peer(text).transpose().map_err(|why| {
        let shown: String = text.chars().take(80).collect();
        ApiError::new(Code::Usage, format!("{shown:?} is not a valid tag"))
            .why(why.to_string())
            .hint("write tag:worker, or tag:worker.research to name the fleet")
    })
}

/// Explains why a text does not name a peer. It never repeats a token, which is a secret.
#[must_use]
pub fn invalid_peer(text: &str, why: String) -> ApiError {
    let plain = peer(text);
    if plain.contains(Token::PREFIX) {
        return ApiError::new(Code::Usage, "this is a fleet's token, not a peer")
            .hint(format!("join the fleet with it: {HOMING} up --join TOKEN"));
    }
    if plain.contains(ShareTicket::PREFIX) {
        return ApiError::new(Code::Usage, "this is the line of a share, not a peer")
            .hint(format!("use it with: {HOMING} borrow LINE"));
    }
    for (prefix, kind) in [(TICKET_PREFIX, "ticket"), (CODE_PREFIX, "code")] {
        if plain.starts_with(prefix) && plain.len() > NAME_BYTES_MAX {
            return ApiError::new(Code::Usage, format!("a {kind} cannot stand for a peer here"))
                .hint(format!(
                    "use the peer's name, after asking it for trust: {HOMING} handshake {}",
                    kind.to_uppercase()
                ));
        }
    }
    let shown: String = text.chars().take(80).collect();
    ApiError::new(Code::Usage, format!("{shown:?} is not a valid name, address or node ID"))
        .why(why)
        .hint("use a name such as my-agent, an address beginning with fd, or 64 hex digits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_survives_folding_at_any_width() {
        let ticket = format!("homing1{}", "abcdefg234567".repeat(20));
        let chars: Vec<char> = ticket.chars().collect();
        for width in TICKET_PREFIX.len()..100 {
            for fold in ["\n", "\r\n ", "\n> > ", "=\r\n", " \\\n"] {
                let lines: Vec<_> = chars.chunks(width).map(String::from_iter).collect();
                let text = format!("<{0}> “{0}”. 127.0.0.1:5,[::1]:5", lines.join(fold));
                assert_eq!(peer_list(&text), [&*ticket, &*ticket, "127.0.0.1:5", "[::1]:5"]);
            }
        }
    }

    #[test]
    fn a_host_name_is_shortened_or_gets_a_suggestion() {
        assert_eq!(hostname("Build-01.Example.COM\r").unwrap().as_str(), "build-01");
        assert!(hostname("My_Agent").unwrap_err().ends_with("did you mean my-agent?"));
        assert!(hostname("10.0.0.7").unwrap_err().ends_with("did you mean 10-0-0-7?"));
    }
}
