//! Repairs valid JSON that `serde_json` rejects.

/// Replaces each escaped lone surrogate with `\ufffd`.
///
/// RFC 8259 §8.2 allows them, and JavaScript writes one when a string is cut inside an emoji.
pub fn replace_lone_surrogates(json: &str) -> String {
    let unit = |at: usize| u16::from_str_radix(json.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let (mut repaired, mut next) = (json.to_owned(), 0);
    for (at, _) in json.match_indices('\\') {
        if at < next {
            continue;
        }
        next = at + 2;
        match (unit(at), unit(at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => next = at + 12,
            (Some(0xd800..=0xdfff), _) => repaired.replace_range(at..at + 6, "\\ufffd"),
            _ => {}
        }
    }
    repaired
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_sequence_of_escapes_decodes_like_lossy_utf_16() {
        let pieces: [(&str, &[u16]); 5] = [
            (r"\ud83d", &[0xd83d]),
            (r"\uDE00", &[0xde00]),
            (r"\\", &[0x5c]),
            ("ud83d", &[0x75, 0x64, 0x38, 0x33, 0x64]),
            ("é", &[0xe9]),
        ];
        for case in 0..625 {
            let chosen = [1, 5, 25, 125].map(|digit| pieces[case / digit % 5]);
            let text = format!("\"{}\"", chosen.map(|piece| piece.0).concat());
            let read: String = serde_json::from_str(&replace_lone_surrogates(&text)).unwrap();
            assert_eq!(read, String::from_utf16_lossy(&chosen.map(|piece| piece.1).concat()));
        }
    }
}
