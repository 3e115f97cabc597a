//! Reads a request's path as rules see it.
//!
//! Servers disagree about dot segments, doubled slashes, parameters and repeated decoding. Picking
//! one reading would let a caller use another, so such a path has no plain form at all.

/// Characters that end or split a path for some server. The last ones become a dot or a slash under
/// Unicode normalisation or Windows' best-fit mapping.
const AMBIGUOUS: [char; 14] = [
    '%', '\\', ';', '?', '#', '\u{2024}', '\u{2025}', '\u{2215}', '\u{2216}', '\u{fe52}',
    '\u{fe68}', '\u{ff0e}', '\u{ff0f}', '\u{ff3c}',
];

/// Returns a request's path with its escapes decoded, or `None` if servers could read it in several
/// ways. The path must not include a query.
#[must_use]
pub fn plain_path(path: &str) -> Option<String> {
    let plain = decode(path)?;
    let is_dots = |segment: &str| !segment.is_empty() && stem(segment).is_empty();
    let is_plain = plain.starts_with('/')
        && !plain.contains(|c: char| c.is_control() || AMBIGUOUS.contains(&c))
        && !plain.contains("//")
        && !plain.split('/').any(is_dots);
    is_plain.then_some(plain)
}

/// Decodes percent escapes. Fails on a broken escape, an escaped slash and invalid UTF-8.
fn decode(path: &str) -> Option<String> {
    let (mut bytes, mut plain) = (path.bytes(), Vec::with_capacity(path.len()));
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            let escaped = u8::try_from(digit()? * 16 + digit()?).ok();
            plain.push(escaped.filter(|byte| *byte != b'/')?);
        } else {
            plain.push(byte);
        }
    }
    String::from_utf8(plain).ok()
}

/// Returns whether `path` begins with the segments of `prefix`.
pub(super) fn is_under(prefix: &str, path: &str) -> bool {
    let rest = path.strip_prefix(prefix.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns whether a server that ignores case, and dots and spaces at the end of a segment, would
/// find `path` under `prefix`.
pub(super) fn may_be_under(prefix: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    let mut wanted = prefix.trim_end_matches('/').split('/');
    wanted.all(|wanted| segments.next().is_some_and(|segment| folded(segment).eq(folded(wanted))))
}

fn folded(segment: &str) -> impl Iterator<Item = char> {
    stem(segment).chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase)
}

fn stem(segment: &str) -> &str {
    segment.trim_end_matches(|c: char| c == '.' || c.is_whitespace())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::permit::{Ask, Clause, Filter, Permit};

    fn clause(allows: bool, methods: &[&str], path: &str) -> Clause {
        let methods = methods.iter().map(|method| (*method).to_owned()).collect();
        let filter = Filter::new(Vec::new(), methods, vec![path.to_owned()]);
        Clause { filter, ..Clause::new(allows, path) }
    }

    fn allows(permit: &Permit, method: &str, path: &str) -> bool {
        let decide = |path: String| {
            permit.decide(&Ask { http: Some((method, path.as_str())), mcp: None }).allows
        };
        plain_path(path).is_some_and(decide)
    }

    /// Reads a path as the most lenient server would.
    fn lenient_segments(path: &str) -> Vec<String> {
        let mut path = path.to_lowercase();
        for (escape, plain) in [("%25", "%"), ("%2e", "."), ("%2f", "/"), ("%61", "a"), ("\\", "/")]
        {
            path = path.replace(escape, plain);
        }
        let mut segments = Vec::new();
        for segment in path.split('/').filter_map(|segment| segment.split(';').next()) {
            match segment {
                "" | "." => {}
                ".." => drop(segments.pop()),
                _ => segments.push(segment.trim_end_matches('.').to_owned()),
            }
        }
        segments
    }

    #[test]
    fn escapes_are_decoded_once() {
        for (path, plain) in
            [("/", "/"), ("/a/", "/a/"), ("/%61%20b/.c", "/a b/.c"), ("/caf%C3%a9", "/café")]
        {
            assert_eq!(plain_path(path).as_deref(), Some(plain));
        }
    }

    #[test]
    fn a_path_with_several_readings_has_no_plain_form() {
        let paths = "* a //a /a//b /a/. /a/../b /a/%2e%2E/b /a/..%20/b /a/.../b /a%2fb /a%5Cb /a\\b \
                     /a;x /a%3bx /a%00 /a%0a /%2561 /a% /a%6 /a%u002e /a%3f /a%23 /%c0%ae /%ef%bc%8f";
        for path in paths.split(' ').chain([""]) {
            assert_eq!(plain_path(path), None, "{path}");
        }
    }

    #[test]
    fn a_denial_covers_every_spelling_and_an_allowance_only_its_own() {
        let denying = vec![clause(false, &["GET"], "/keys/"), Clause::new(true, "rest")];
        let denying = Permit::new(denying, "default");
        for path in ["/keys", "/keys/a", "/KEYS", "/%6beys", "/keys./a", "/keys%20", "/key%c5%bf"] {
            assert!(!allows(&denying, "GET", path) && !allows(&denying, "HEAD", path), "{path}");
        }
        assert!(allows(&denying, "GET", "/keyset") && allows(&denying, "PUT", "/keys"));

        let allowing = Permit::new(vec![clause(true, &["GET"], "/docs")], "default");
        assert!(allows(&allowing, "GET", "/docs/a") && allows(&allowing, "GET", "/%64ocs"));
        for (method, path) in [("GET", "/Docs"), ("GET", "/docs2"), ("GET", "/"), ("PUT", "/docs")]
        {
            assert!(!allows(&allowing, method, path), "{method} {path}");
        }
    }

    #[test]
    fn another_spelling_counts_against_the_same_rate() {
        let limited = Clause { rate: "1/s".parse().ok(), ..clause(true, &[], "/slow") };
        let permit = Permit::new(vec![limited, Clause::new(true, "rest")], "default");
        let rule = |path| &permit.meter(&Ask { http: Some(("GET", path)), mcp: None }).rule;
        assert_eq!([rule("/slow"), rule("/SLOW"), rule("/fast")], ["/slow", "/slow", "rest"]);
    }

    proptest! {
        #[test]
        fn no_spelling_gets_past_a_rule(
            path in r"(/(a|A|%61|%2561|b|\.|\.\.|%2e|%252e|%2f|;|\\){0,3}){1,4}",
        ) {
            let is_in_a = lenient_segments(&path).first().is_some_and(|first| first == "a");
            let denying = vec![clause(false, &[], "/a"), Clause::new(true, "rest")];
            prop_assert!(!is_in_a || !allows(&Permit::new(denying, "default"), "GET", &path));
            let allowing = vec![clause(true, &[], "/a")];
            prop_assert!(is_in_a || !allows(&Permit::new(allowing, "default"), "GET", &path));
        }
    }
}
