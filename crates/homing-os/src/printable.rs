//! Makes text safe to show, for everything that the command line prints and the daemon logs.
//!
//! Peers, relays, proxies and registries choose parts of that text. Control characters could steer
//! a terminal, and invisible ones could reorder or hide text, so both become escapes such as
//! `\u202e`. That is also how JSON spells them, so JSON keeps its meaning.

use std::fmt::Write;

/// Escapes control and invisible characters, except tabs and line ends.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        let is_needed = match c {
            '\n' | '\t' => true,
            '\r' => chars.peek() == Some(&'\n'),
            // Emoji and several scripts need joiners and a choice of presentation.
            '\u{200c}' | '\u{fe0e}' | '\u{fe0f}' => shown.ends_with(is_visible_beyond_ascii),
            '\u{200d}' => shown.trim_end_matches('\u{fe0f}').ends_with(is_visible_beyond_ascii),
            _ => false,
        };
        if is_needed || !is_hidden(c) {
            shown.push(c);
            continue;
        }
        for unit in c.encode_utf16(&mut [0; 2]) {
            let _ = write!(shown, "\\u{unit:04x}");
        }
    }
    shown
}

fn is_visible_beyond_ascii(c: char) -> bool {
    !c.is_ascii() && !is_hidden(c)
}

/// Returns whether a character is a control, a line or annotation mark, or has Unicode's
/// `Default_Ignorable_Code_Point` property.
fn is_hidden(c: char) -> bool {
    c.is_control()
        || matches!(
            u32::from(c),
            0xad | 0x34f | 0x61c | 0x115f..=0x1160 | 0x17b4..=0x17b5 | 0x180b..=0x180f
                | 0x200b..=0x200f | 0x2028..=0x202e | 0x2060..=0x206f | 0x3164 | 0xfe00..=0xfe0f
                | 0xfeff | 0xffa0 | 0xfff0..=0xfffb | 0x1bca0..=0x1bca3 | 0x1d173..=0x1d17a
                | 0xe0000..=0xe0fff
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_characters_are_escaped_and_writing_systems_are_left_alone() {
        let hostile = "\x1b[2J\u{9b}a\u{202e}b\u{200d}\rc\u{e0041}";
        assert_eq!(escape(hostile), r"\u001b[2J\u009ba\u202eb\u200d\u000dc\udb40\udc41");
        for text in ["a\tb\r\n", "日本語 שלום", "می\u{200c}خواهم", "🏳\u{fe0f}\u{200d}🌈"]
        {
            assert_eq!(escape(text), text);
        }
    }

    #[test]
    fn json_keeps_its_meaning() {
        let all: String = ('\0'..'\u{10000}').chain('\u{e0000}'..'\u{e0200}').collect();
        let escaped = escape(&serde_json::to_string(&all).unwrap());
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), all);
    }
}
