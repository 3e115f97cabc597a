//! Formats numbers, times and untrusted text.

use std::time::{SystemTime, UNIX_EPOCH};

use homing_api::Stamp;
use homing_base::Wall;
use maud::{Markup, html};

use crate::limits::TEXT_CHARS_MAX;

/// Stands for a value that is not known.
pub(crate) const NONE: &str = "–";

pub(crate) fn now() -> Wall {
    Wall(0).after(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Shows text from another agent: escaped, shortened, and unable to reorder its surroundings.
pub(crate) fn untrusted(text: &str) -> Markup {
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

/// Formats a number with thousands separators.
pub(crate) fn number(value: usize) -> String {
    match value {
        0..1_000 => value.to_string(),
        _ => format!("{},{:03}", number(value / 1_000), value % 1_000),
    }
}

pub(crate) fn count(value: usize, one: &str, many: &str) -> String {
    format!("{} {}", number(value), if value == 1 { one } else { many })
}

pub(crate) fn bytes(size: u64) -> String {
    match size.max(1).ilog(1_000).min(4) {
        0 => format!("{size} B"),
        power => {
            let unit = ["kB", "MB", "GB", "TB"][power as usize - 1];
            format!("{:.1} {unit}", size as f64 / 1_000_u64.pow(power) as f64)
        }
    }
}

pub(crate) fn millis(ms: Option<f64>) -> String {
    ms.map_or(NONE.to_owned(), |ms| format!("{ms:.*} ms", usize::from(ms < 100.0)))
}

/// Rounds a duration to one unit, such as `4m`.
pub(crate) fn duration(seconds: u64) -> String {
    let (size, unit) = match seconds {
        0..60 => (1, 's'),
        60..3_570 => (60, 'm'),
        3_570..172_800 => (3_600, 'h'),
        _ => (86_400, 'd'),
    };
    format!("{}{unit}", seconds.saturating_add(size / 2) / size)
}

/// Describes a time as `4m ago` or `in 7d`.
pub(crate) fn relative(time: Wall) -> String {
    match (now().since(time).as_secs(), time.since(now()).as_secs()) {
        (0..3, 0) => "now".to_owned(),
        (past, 0) => format!("{} ago", duration(past)),
        (_, ahead) => format!("in {}", duration(ahead)),
    }
}

pub(crate) fn time(stamp: Stamp) -> Markup {
    let exact = stamp.to_string();
    html! { time datetime=(exact) title=(exact) { (relative(stamp.0)) } }
}

pub(crate) fn time_or(stamp: Option<Stamp>, otherwise: &str) -> Markup {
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
        assert_eq!(untrusted("<b>\u{202e}x\0").0, "<bdi>&lt;b&gt;\u{fffd}x\u{fffd}</bdi>");
        assert_eq!(untrusted(&"ש".repeat(10_000)).0.matches('ש').count(), TEXT_CHARS_MAX);
    }

    #[test]
    fn copied_arguments_cannot_run_commands() {
        assert_eq!(argument("planner/checkpoint"), "planner/checkpoint");
        assert_eq!(argument("a'; $(id)\n"), r"'a'\''; $(id) '");
    }

    #[test]
    fn numbers_are_readable_at_every_size() {
        assert_eq!([999, 10_000, 1_000_007].map(number), ["999", "10,000", "1,000,007"]);
        assert_eq!([0, 1_500, 10 << 30].map(bytes), ["0 B", "1.5 kB", "10.7 GB"]);
        assert_eq!([59, 3_599, 604_790].map(duration), ["59s", "1h", "7d"]);
    }
}
