//! Finds a token, ticket or code in text that was copied from a chat or a mail.
//!
//! Each is a prefix and base32, so only letters and digits count. A line break in one looks like the
//! space before the next word, so its own strict parser says where it ends.

use std::collections::BTreeSet;
use std::str::FromStr;

/// The occurrences of a prefix that are tried.
const STARTS_MAX: usize = 8;
/// The bytes parsed for each, over all its possible ends: enough for 16,000 in lines of 72.
const PARSED_BYTES_MAX: usize = 2_000_000;

/// Lists the different valid spellings of a `T` in `text`.
pub fn all<T: FromStr>(text: &str, prefix: &str) -> BTreeSet<String> {
    let (joined, ends) = join_words(text);
    let starts = joined.match_indices(prefix).take(STARTS_MAX);
    let found = starts.filter_map(|(start, _)| {
        let mut left = PARSED_BYTES_MAX;
        for candidate in ends.iter().filter_map(|end| joined.get(start..*end)) {
            left = left.checked_sub(candidate.len())?;
            if candidate.parse::<T>().is_ok() {
                return Some(candidate);
            }
        }
        None
    });
    found.map(str::to_owned).collect()
}

/// Returns the spelling of the `T` in `text`, unless there is none or a choice.
pub fn only<T: FromStr>(text: &str, prefix: &str) -> Option<String> {
    let mut found = all::<T>(text, prefix);
    found.pop_first().filter(|_| found.is_empty())
}

/// Parses the only `T` in `text`. Otherwise its parser judges everything from the prefix on.
pub fn parse<T: FromStr>(text: &str, prefix: &str) -> Result<T, T::Err> {
    let text = only::<T>(text, prefix).unwrap_or_else(|| join_words(text).0);
    text[text.find(prefix).unwrap_or(0)..].parse()
}

/// Returns the letters and digits in lower case, and where each word ends among them.
fn join_words(text: &str) -> (String, Vec<usize>) {
    let (mut joined, mut ends) = (String::new(), Vec::new());
    for word in text.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()) {
        joined.push_str(&word.to_ascii_lowercase());
        ends.push(joined.len());
    }
    (joined, ends)
}

#[cfg(test)]
mod tests {
    use homing_types::IdentityKey;
    use homing_types::pointer::{CODE_PREFIX, PointerKey};

    use super::*;

    fn code(seed: u8) -> String {
        PointerKey::of(&IdentityKey::from_seed([seed; 32])).to_string()
    }

    fn read(text: &str) -> Option<String> {
        parse::<PointerKey>(text, CODE_PREFIX).ok().map(|key| key.to_string())
    }

    #[test]
    fn a_value_survives_any_folding_in_any_surroundings() {
        let code = code(1);
        let chars: Vec<char> = code.chars().collect();
        for width in 1..=chars.len() {
            let lines: Vec<_> = chars.chunks(width).map(String::from_iter).collect();
            for fold in ["\r\n", "\n> ", "\u{200b}"] {
                for frame in
                    ["```text\n@\n```", "“@”.", "[10:42] Zoë: homingcode1… is *@* have fun"]
                {
                    let text = frame.replace('@', &lines.join(fold));
                    assert_eq!(read(&text).as_ref(), Some(&code), "{text}");
                }
            }
        }
    }

    #[test]
    fn a_damaged_value_or_a_choice_is_refused() {
        let (one, two) = (code(1), code(2));
        assert_eq!(read(&format!("{} thanks", &one[..one.len() - 6])), None);
        assert_eq!(read(&format!("{one}\n{two}")), None);
        assert_eq!(read(&format!("> {one}\nagain: {one}")), Some(one));
    }
}
