//! Formats untrusted text and missing values. The words for values come from [`homing_api::words`].

use homing_api::{Stamp, words};
use maud::{Html, html};

use crate::limits::TEXT_CHARS_MAX;

/// Stands for a value that is not known.
pub(crate) const NONE: &str = "–";

/// Shows text from another agent: escaped, shortened, and unable to reorder its surroundings.
pub(crate) fn untrusted(text: &str) -> Html {
    let visible = |c: char| match c {
        '\n' | '\r' | '\t' | '\u{2028}' | '\u{2029}' => ' ',
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => char::REPLACEMENT_CHARACTER,
        _ if c.is_control() => char::REPLACEMENT_CHARACTER,
        _ => c,
    };
    html! { bdi { (truncate(text, TEXT_CHARS_MAX).chars().map(visible).collect::<String>()) } }
}

pub(crate) fn truncate(text: &str, chars: usize) -> String {
    match text.char_indices().nth(chars) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Keeps both ends of a long identifier.
pub(crate) fn abbreviate(text: &str) -> String {
    match text.char_indices().nth_back(5) {
        Some((tail, _)) if tail > 20 => truncate(text, 14) + &text[tail..],
        _ => text.to_owned(),
    }
}

pub(crate) fn capitalize(text: &str) -> String {
    text.chars().take(1).flat_map(char::to_uppercase).chain(text.chars().skip(1)).collect()
}

/// Names the members that have all of these tags, as a search does.
pub(crate) fn tagged(tags: &[String]) -> String {
    format!("tag:{}", tags.join(" tag:"))
}

pub(crate) fn millis(ms: Option<f64>) -> String {
    ms.map_or(NONE.to_owned(), words::millis)
}

/// Formats a part of a whole, such as `10 of 12`.
pub(crate) fn share(part: usize, whole: usize) -> String {
    match whole {
        0 => "0".to_owned(),
        _ => format!("{} of {}", words::number(part), words::number(whole)),
    }
}

pub(crate) fn time(stamp: Stamp) -> Html {
    let exact = stamp.to_string();
    html! { time datetime=(exact) title=(exact) { (words::relative(stamp)) } }
}

pub(crate) fn time_or(stamp: Option<Stamp>, otherwise: &str) -> Html {
    stamp.map_or_else(|| html! { (otherwise) }, time)
}

/// Quotes an argument for a shell, because users copy the commands that the screens show.
pub(crate) fn argument(text: &str) -> String {
    match text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:=".contains(c)) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace(char::is_control, " ").replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_text_is_escaped_isolated_and_bounded() {
        assert_eq!(
            untrusted("<b>\u{202e}x\0").into_string(),
            "<bdi>&lt;b&gt;\u{fffd}x\u{fffd}</bdi>"
        );
        assert_eq!(
            untrusted(&"ש".repeat(10_000)).into_string().matches('ש').count(),
            TEXT_CHARS_MAX
        );
    }

    #[test]
    fn copied_arguments_cannot_run_commands() {
        assert_eq!(argument("planner/checkpoint"), "planner/checkpoint");
        assert_eq!(argument("a'; $(id)\n"), r"'a'\''; $(id) '");
    }
}
