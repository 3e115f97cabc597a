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
    let mut is_in_string = false;
    let mut is_escaped = false;
    for byte in json {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = is_in_string,
            b'"' => is_in_string = !is_in_string,
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn punctuation_in_strings_is_not_counted() {
        for (json, count) in
            [("7", 1), ("[1,[2]]", 4), (r#"{"a,":"[{\",","b":"\\","c":0}"#, 4), ("{}", 2)]
        {
            assert_eq!(count_values(json.as_bytes()), count, "{json}");
        }
    }
}
