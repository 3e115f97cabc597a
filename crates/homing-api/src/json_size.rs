//! Measures JSON before it is parsed.
//!
//! A parsed value takes up to 400 bytes, however short its text is. A body of 16 MiB can therefore
//! need a gigabyte, so the limit on its length does not protect the daemon's memory.
//! Test: `flow::memory`.

/// The most values of one request that are parsed, which then take up to 100 MB.
pub const VALUES_MAX: usize = 250_000;

/// Returns whether JSON has too many values to be parsed.
#[must_use]
pub fn has_too_many_values(json: &[u8]) -> bool {
    json.len() > VALUES_MAX && count_values(json) > VALUES_MAX
}

/// Counts the values in JSON without checking it. An empty array or object counts as two.
#[must_use]
pub fn count_values(json: &[u8]) -> usize {
    let mut count = 1;
    let mut rest = json;
    while let Some((byte, after)) = rest.split_first() {
        count += usize::from(matches!(byte, b',' | b'[' | b'{'));
        rest = if *byte == b'"' { after_string(after) } else { after };
    }
    count
}

/// Skips the rest of a string. A quote ends it unless an odd number of backslashes comes before.
fn after_string(text: &[u8]) -> &[u8] {
    let backslashes = |at: usize| text[..at].iter().rev().take_while(|it| **it == b'\\').count();
    let end = memchr::memchr_iter(b'"', text).find(|at| backslashes(*at).is_multiple_of(2));
    end.map_or_default(|end| &text[end + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_in_strings_is_not_counted() {
        for (json, count) in [
            ("7", 1),
            ("[1,[2]]", 4),
            (r#"{"a,":"[{\",","b":"\\","c":0}"#, 4),
            ("{}", 2),
            (r#"["\\\",",1]"#, 3),
            (r#"["a,"#, 2),
        ] {
            assert_eq!(count_values(json.as_bytes()), count, "{json}");
        }
    }
}
