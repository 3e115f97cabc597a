//! Finds the field `_method` in a query or a form that arrives in pieces.
//!
//! It reads as the most lenient server would, but skips the contents of uploaded files.

use hyper::HeaderMap;
use hyper::header::CONTENT_TYPE;

/// The field among pairs, without quotes and spaces. PHP reads a dot in a name as an underscore.
const PAIR_NAMES: [&[u8]; 3] = [b"&_method=", b";_method=", b"&.method="];
/// The field in the head of a part. Rack falls back on `Content-ID`.
const PART_NAMES: [&[u8]; 4] =
    [b"name=_method", b"name=.method", b"*=utf-8_method", b"-id:_method"];
const BLANK_LINE: &[u8] = b"\r\n\r\n";

/// Looks for a field `_method` whose value is a forbidden method.
#[derive(Clone, Debug)]
pub(super) struct FieldScanner {
    /// In lower case; `None` forbids every value.
    forbidden: Option<Vec<String>>,
    layout: Layout,
    /// The last 16 bytes that count, decoded and in lower case.
    window: u128,
    escape: Escape,
    value: Value,
}

#[derive(Clone, Debug)]
enum Layout {
    Pairs,
    Parts(Parts),
    /// Servers could disagree on the type or the boundary, so the field may be anywhere.
    Unknown,
}

/// How much of the field has been read after its name.
#[derive(Clone, Debug)]
enum Value {
    None,
    /// This many bytes of the blank line after a part's head.
    Gap(usize),
    /// The start of a forbidden method.
    Start(String),
}

/// How much of a percent escape has been read.
#[derive(Clone, Copy, Debug)]
enum Escape {
    None,
    Percent,
    Digit(u8),
}

impl FieldScanner {
    /// Creates a scanner that finds the field in any layout and with any value.
    pub(super) fn new() -> Self {
        Self {
            forbidden: None,
            layout: Layout::Unknown,
            window: b'&'.into(),
            escape: Escape::None,
            value: Value::None,
        }
    }

    pub(super) fn of_query(forbidden: Vec<String>) -> Self {
        Self { forbidden: Some(forbidden), layout: Layout::Pairs, ..Self::new() }
    }

    pub(super) fn of_form(headers: &HeaderMap, forbidden: Vec<String>) -> Self {
        let kinds = headers.get_all(CONTENT_TYPE).iter();
        let kinds: Vec<_> = kinds.map(|kind| String::from_utf8_lossy(kind.as_bytes())).collect();
        let layout = match &kinds[..] {
            [] => Layout::Pairs,
            [kind] if !kind.to_ascii_lowercase().contains("multipart/") => Layout::Pairs,
            [kind] => Parts::new(kind).map_or(Layout::Unknown, Layout::Parts),
            _ => Layout::Unknown,
        };
        Self { layout, ..Self::of_query(forbidden) }
    }

    /// Reads the next piece, and returns whether a forbidden value ends in it.
    pub(super) fn finds(&mut self, piece: &[u8]) -> bool {
        piece.iter().any(|byte| {
            let may_name = match &mut self.layout {
                Layout::Parts(parts) => parts.is_in_head(*byte),
                Layout::Pairs | Layout::Unknown => true,
            };
            if !may_name && matches!(self.value, Value::None) {
                return false;
            }
            // An escaped line break must not pass for the end of a head.
            (*byte == b'%' && matches!(self.value, Value::Gap(_)))
                || self.decode(*byte).is_some_and(|byte| self.push(byte))
        })
    }

    fn decode(&mut self, byte: u8) -> Option<u8> {
        let digit = char::from(byte).to_digit(16).map(|digit| digit as u8);
        let (escape, decoded) = match (self.escape, digit) {
            (Escape::Percent, Some(high)) => (Escape::Digit(high), None),
            (Escape::Digit(high), Some(low)) => (Escape::None, Some(high * 16 + low)),
            _ if byte == b'%' => (Escape::Percent, None),
            _ => (Escape::None, Some(byte)),
        };
        self.escape = escape;
        decoded
    }

    fn push(&mut self, byte: u8) -> bool {
        if self.push_value(byte.to_ascii_lowercase()) {
            return true;
        }
        if b" \t+\"'\\[]\0".contains(&byte) {
            return false;
        }
        let before = self.window.to_be_bytes();
        self.window = (self.window << 8) | u128::from(byte.to_ascii_lowercase());
        let is_pair = byte == b'='
            && !matches!(self.layout, Layout::Parts(_))
            && PAIR_NAMES.iter().any(|name| self.window.to_be_bytes().ends_with(name));
        let is_part = b";\r\n".contains(&byte)
            && !matches!(self.layout, Layout::Pairs)
            && PART_NAMES.iter().any(|name| before.ends_with(name))
            && !before.ends_with(b"filename=_method");
        if is_pair {
            self.value = Value::Start(String::new());
        } else if is_part {
            self.value = Value::Gap(0);
            return self.push_value(byte) || self.forbidden.is_none();
        }
        is_pair && self.forbidden.is_none()
    }

    fn push_value(&mut self, byte: u8) -> bool {
        self.value = match std::mem::replace(&mut self.value, Value::None) {
            Value::None => Value::None,
            // A further parameter or header could give the value another encoding.
            Value::Gap(read) if byte != BLANK_LINE[read] => return true,
            Value::Gap(read) if read + 1 < BLANK_LINE.len() => Value::Gap(read + 1),
            Value::Gap(_) => Value::Start(String::new()),
            // Some letters turn into ASCII in upper case.
            Value::Start(_) if !byte.is_ascii() => return true,
            Value::Start(_) if byte == b'&' => Value::None,
            Value::Start(start) if !byte.is_ascii_alphabetic() && byte != b'-' => {
                Value::Start(start)
            }
            Value::Start(mut start) => {
                start.push(char::from(byte));
                let forbidden = self.forbidden.as_deref().unwrap_or_default();
                if forbidden.contains(&start) {
                    return true;
                }
                let may_follow = forbidden.iter().any(|method| method.starts_with(&start));
                if may_follow { Value::Start(start) } else { Value::None }
            }
        };
        false
    }
}

/// Tells the heads of a multipart body from their contents. Parsers differ on what has to surround
/// a delimiter, so a head begins wherever one occurs.
#[derive(Clone, Debug)]
struct Parts {
    /// The last bytes of the delimiter, as many as fit into `recent`.
    delimiter: Vec<u8>,
    recent: u128,
    place: Place,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    /// Some parsers skip a blank line before the first header.
    Start,
    Head,
    Contents,
}

impl Parts {
    /// Reads a content type, unless parsers could find different boundaries in it.
    fn new(kind: &str) -> Option<Self> {
        let lower = kind.to_ascii_lowercase();
        let rest = kind[lower.find("boundary")? + "boundary".len()..].strip_prefix('=')?;
        let rest = rest.trim_prefix('"');
        let is_usual = |c: char| c.is_ascii_alphanumeric() || "-_.=+".contains(c);
        let (boundary, after) = rest.split_at(rest.find(|c| !is_usual(c)).unwrap_or(rest.len()));
        let is_clear = lower.starts_with("multipart/")
            && !lower.contains("urlencoded")
            && lower.matches("boundary=").count() == 1
            && !boundary.is_empty()
            && !after.to_ascii_lowercase().contains("boundary");
        let delimiter = format!("--{boundary}").into_bytes();
        let delimiter = delimiter[delimiter.len().saturating_sub(size_of::<u128>())..].to_vec();
        is_clear.then_some(Self { delimiter, recent: 0, place: Place::Start })
    }

    fn is_in_head(&mut self, byte: u8) -> bool {
        self.recent = (self.recent << 8) | u128::from(byte);
        let ends_with =
            |end: &[u8]| end.last() == Some(&byte) && self.recent.to_be_bytes().ends_with(end);
        let was = self.place;
        self.place = match was {
            _ if ends_with(&self.delimiter) => Place::Start,
            Place::Start if byte == b':' => Place::Head,
            Place::Head if ends_with(BLANK_LINE) => Place::Contents,
            _ => was,
        };
        was != Place::Contents
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_method_field_is_found_wherever_the_form_is_split() {
        for (form, expected) in [
            ("_method=DELETE", true),
            ("a=1&%5fMETHOD=put", true),
            ("a=%&+.method=put", true),
            ("a=1;_method[]=put", true),
            ("--x\r\nContent-Disposition: form-data; name=\"_method\"\r\n\r\nPUT", true),
            ("payment_method=card&method=a&b=_method", false),
            ("--x\r\nContent-Disposition: form-data; name=\"_methods\"\r\n\r\nPUT", false),
        ] {
            for at in 0..form.len() {
                let (first, second) = form.as_bytes().split_at(at);
                let mut scanner = FieldScanner::new();
                let is_found = scanner.finds(first) || scanner.finds(second);
                assert_eq!(is_found, expected, "{form:?} at {at}");
            }
        }
    }

    #[test]
    fn only_a_field_with_a_forbidden_method_counts() {
        let part = |name: &str, value: &str| {
            format!("--xy\r\nContent-Disposition: form-data; name={name}\r\n\r\n{value}\r\n")
        };
        let field = part("\"_method\"", "DELETE");
        let file = part("f; filename=_method", &format!("a&_method=DELETE {}", &field[4..]));
        let parts = "multipart/form-data; boundary=xy";
        for (kind, form, expected) in [
            ("", "_method=patch&a=delete".to_owned(), false),
            ("", "_method=put&_method=+%44elete".to_owned(), true),
            ("", field.clone(), false),
            (parts, file.clone(), false),
            (parts, part("_method", "PUT"), false),
            (parts, format!("{file}{field}"), true),
            (parts, part("_method", "DELETE").replace('\r', ""), true),
            (parts, part("_method\r\nContent-Transfer-Encoding: base64", "REVMRVRF"), true),
            (parts, part("\"_method\"%0d%0a%0d%0ax", "DELETE"), true),
            ("multipart/form-data; boundary=xy; boundary=z", file.clone(), true),
            ("multipart/form-data", "_method=DELETE".to_owned(), true),
        ] {
            let headers = HeaderMap::from_iter([(CONTENT_TYPE, kind.parse().unwrap())]);
            for piece_bytes in [1, 5, usize::MAX] {
                let mut scanner = FieldScanner::of_form(&headers, vec!["delete".to_owned()]);
                let is_found =
                    form.as_bytes().chunks(piece_bytes).any(|piece| scanner.finds(piece));
                assert_eq!(is_found, expected, "{kind} {form:?}");
            }
        }
    }
}
