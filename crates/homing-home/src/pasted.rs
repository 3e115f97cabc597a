//! Finds a key in text that went through an editor, a mail or a password manager.
//!
//! Only the packaging is repaired. Every format checks its own contents afterwards.

use data_encoding::BASE64;
use homing_types::text;
use serde_json::Value;
use zeroize::Zeroizing;

/// What stands for a line break, a space or a quote in exported text.
const ESCAPES: [(&str, char); 12] = [
    ("\\n", '\n'),
    ("\\r", '\n'),
    ("\\t", ' '),
    ("\\u000a", '\n'),
    ("\\u000d", '\n'),
    ("\\u0022", '"'),
    ("\\u002b", '+'),
    ("<br>", '\n'),
    ("&#10;", '\n'),
    ("&#13;", '\n'),
    ("&nbsp;", ' '),
    ("&quot;", '"'),
];

/// Decodes text of any usual encoding, and undoes escapes and typographic quotes.
#[must_use]
pub fn plain(bytes: &[u8]) -> Zeroizing<String> {
    let text = Zeroizing::new(text::decode(bytes).map_or_else(|_| ascii(bytes), Into::into));
    let mut plain = Zeroizing::new(String::with_capacity(text.len()));
    let mut rest = text.as_str();
    while let Some(next) = rest.chars().next() {
        let escape = ESCAPES.iter().find(|(escape, _)| {
            matches!(next, '\\' | '<' | '&')
                && rest.get(..escape.len()).is_some_and(|it| it.eq_ignore_ascii_case(escape))
        });
        rest = &rest[escape.map_or(next.len_utf8(), |(escape, _)| escape.len())..];
        match escape.map_or(next, |(_, meant)| *meant) {
            '\0' | '\\' | '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{feff}' => {}
            '\u{2018}'..='\u{201f}' | '«' | '»' => plain.push('"'),
            '\r' | '\u{2028}' => plain.push('\n'),
            other => plain.push(other),
        }
    }
    plain
}

/// Keeps the ASCII and the quotes of Windows-1252, or of UTF-16 without a byte-order mark.
fn ascii(bytes: &[u8]) -> String {
    let letter = |byte: &u8| match byte {
        0 => None,
        0x91..=0x94 => Some('"'),
        0x80.. => Some(' '),
        _ => Some(char::from(*byte)),
    };
    bytes.iter().filter_map(letter).collect()
}

/// Rebuilds the PEM block with this `label`, in lines of `width`, if the text has exactly one.
#[must_use]
pub fn armor(plain: &str, label: &str, width: usize) -> Option<Zeroizing<String>> {
    let (begin, end) = (format!("BEGIN {label}"), format!("END {label}"));
    let (body, rest) = plain.split_once(&begin)?.1.split_once(&end)?;
    if rest.contains(&begin) {
        return None;
    }
    let symbols = BASE64.specification().symbols;
    let mut block = Zeroizing::new(String::with_capacity(2 * body.len() + 128));
    block.push_str(&format!("-----{begin}-----"));
    for (at, symbol) in body.chars().filter(|c| symbols.contains(*c) || *c == '=').enumerate() {
        block.extend((at % width == 0).then_some('\n'));
        block.push(symbol);
    }
    block.push_str(&format!("\n-----{end}-----\n"));
    Some(block)
}

/// Removes what no key file has: white space, the marks of quoted mail, and CSV's doubled quotes.
pub(crate) fn compact(plain: &str) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(plain.len()));
    for next in plain.chars().filter(|c| !c.is_whitespace() && *c != '>') {
        if next != '"' || !text.ends_with('"') {
            text.push(next);
        }
    }
    text
}

/// Returns every complete JSON object in a [`compact`] text that has `field`.
pub(crate) fn objects<'a>(text: &'a str, field: &'a str) -> impl Iterator<Item = Value> + 'a {
    /// Each start may be read to the end of the text, so their number is limited.
    const STARTS_MAX: usize = 4_096;
    let starts = text.match_indices("{\"").take(STARTS_MAX);
    starts
        .filter_map(|(at, _)| serde_json::Deserializer::from_str(&text[at..]).into_iter().next())
        .filter_map(Result::ok)
        .filter(move |value: &Value| value.get(field).is_some())
}
