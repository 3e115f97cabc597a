//! Reads a request's path as rules see it.
//!
//! Servers disagree about dot segments, doubled slashes, parameters and repeated decoding. Picking
//! one reading would let a caller use another, so such a path has no plain form, and [`Readings`]
//! answers for all of its readings at once.

/// What some server takes for a slash, after Unicode normalisation or Windows' best-fit mapping.
const SLASHES: [char; 6] = ['\\', '\u{2215}', '\u{2216}', '\u{fe68}', '\u{ff0f}', '\u{ff3c}'];
/// The same for dots.
const DOTS: [char; 4] = ['\u{2024}', '\u{2025}', '\u{fe52}', '\u{ff0e}'];
/// What ends the name of a segment for some server.
const ENDS: [char; 3] = [';', '?', '#'];
/// How often a path is decoded. One that still has escapes then could lead anywhere.
const DECODINGS_MAX: usize = 4;

/// Returns a request's path with its escapes decoded, or `None` if servers could read it in several
/// ways. The path must not include a query.
#[must_use]
pub fn plain_path(path: &str) -> Option<String> {
    let plain = decode(path)?;
    let is_plain = plain.starts_with('/')
        && !plain.contains(|c: char| c.is_control() || is_ambiguous(c))
        && !plain.contains("//")
        && !plain.split('/').any(is_dots);
    is_plain.then_some(plain)
}

/// Returns the path in an entry of a filter, and whether it is exact (`=/a`) rather than a prefix.
#[must_use]
pub fn listed_path(entry: &str) -> (&str, bool) {
    entry.strip_prefix('=').map_or((entry, false), |path| (path, true))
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

/// What the servers' readings of one path have in common, and how far they can differ.
pub(super) struct Readings {
    /// The leading segments on which all agree, decoded.
    agreed: String,
    /// Whether those are all of its segments.
    is_agreed: bool,
    /// The path as the most lenient server decodes it; `None` if it could lead anywhere.
    lenient: Option<String>,
}

impl Readings {
    pub(super) fn of(path: &str) -> Self {
        let lenient = decode_fully(path).filter(|lenient| {
            lenient.starts_with('/')
                && !lenient.contains(char::is_control)
                && !lenient.split('/').any(|segment| is_dots(name(segment)))
        });
        let mut agreed = String::new();
        if lenient.is_some() {
            let plain = |segment| decode(segment).filter(|plain| !plain.contains(is_ambiguous));
            for segment in path.split('/').skip(1).map_while(plain) {
                agreed.push('/');
                agreed.push_str(&segment);
            }
        }
        let is_agreed = agreed.matches('/').count() == path.matches('/').count();
        Self { agreed, is_agreed, lenient }
    }

    /// Returns whether every reading matches an entry of a filter, which is relative to `mount`.
    pub(super) fn are_in(&self, mount: &str, entry: &str) -> bool {
        let (path, is_exact) = listed_path(entry);
        let path = format!("{mount}{path}");
        if is_exact { self.is_agreed && self.agreed == path } else { self.are_under(&path) }
    }

    /// Returns whether some reading does.
    pub(super) fn may_be_in(&self, mount: &str, entry: &str) -> bool {
        let (path, is_exact) = listed_path(entry);
        let path = format!("{mount}{path}");
        self.may_be_under(&path) && !(is_exact && self.are_deeper_than(&path))
    }

    fn are_deeper_than(&self, path: &str) -> bool {
        let depth = |path: &str| path.split('/').filter(|it| !it.is_empty()).count();
        // A full-width character may end the path for some server, and two slashes start a host.
        let certain = self.agreed.split(|c: char| narrow(c) != c).next().unwrap_or_default();
        !certain.starts_with("//") && depth(certain) > depth(path)
    }

    /// Returns whether every reading begins with the segments of `prefix`.
    fn are_under(&self, prefix: &str) -> bool {
        let rest = self.agreed.strip_prefix(prefix.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns whether some reading does, for a server that also ignores case, and dots and spaces
    /// at the end of a segment.
    fn may_be_under(&self, prefix: &str) -> bool {
        let Some(path) = &self.lenient else { return true };
        let prefix: String = prefix.chars().map(narrow).collect();
        let mut wanted = prefix.split('/').filter(|segment| !segment.is_empty()).peekable();
        // A URL parser takes what follows two slashes for a host.
        let mut may_skip = path.starts_with("//");
        for segment in path.split('/') {
            let Some(next) = wanted.peek() else { break };
            let name = name(segment);
            // What invalid UTF-8 stands for depends on the server's character set.
            if let Some((start, _)) = name.split_once(char::REPLACEMENT_CHARACTER)
                && folded(start).zip(folded(next)).all(|(a, b)| a == b)
            {
                return true;
            }
            if folded(name).eq(folded(next)) {
                wanted.next();
            } else if !name.is_empty() && !may_skip {
                return false;
            }
            // A parameter is dropped together with any escaped slashes in it.
            may_skip |= segment.contains(';');
        }
        wanted.peek().is_none()
    }

    pub(super) fn may_be_root(&self) -> bool {
        self.lenient.as_ref().is_none_or(|path| name(path.trim_start_matches('/')).is_empty())
    }
}

/// Decodes until nothing changes, and leaves broken escapes as they are.
fn decode_fully(path: &str) -> Option<String> {
    let mut path = path.to_owned();
    for _ in 0..=DECODINGS_MAX {
        let bytes: Vec<u8> = unescape(path.as_bytes())?;
        // Overlong UTF-8 can spell a dot or a slash.
        let is_overlong =
            |pair: &[u8]| matches!(pair, [0xc0 | 0xc1, _] | [0xe0 | 0xf0 | 0xf8 | 0xfc, 0x80]);
        if bytes.windows(2).any(is_overlong) {
            return None;
        }
        let next: String = String::from_utf8_lossy(&bytes).chars().map(narrow).collect();
        if next == path {
            return Some(path);
        }
        path = next;
    }
    None
}

/// Decodes the valid escapes. Fails on those of IIS, such as `%u002e`.
fn unescape(mut rest: &[u8]) -> Option<Vec<u8>> {
    let number = |digits: &[u8]| {
        digits.iter().try_fold(0, |sum, digit| Some(sum * 16 + char::from(*digit).to_digit(16)?))
    };
    let mut bytes = Vec::with_capacity(rest.len());
    while let [byte, after @ ..] = rest {
        if matches!(rest, [b'%', b'u' | b'U', ..]) && rest.get(2..6).and_then(number).is_some() {
            return None;
        }
        let escaped: Option<u32> = after.get(..2).filter(|_| *byte == b'%').and_then(number);
        bytes.push(escaped.map_or(*byte, |escaped| escaped as u8));
        rest = if escaped.is_some() { &after[2..] } else { after };
    }
    Some(bytes)
}

/// Replaces a look-alike or a full-width form with its ASCII character.
fn narrow(c: char) -> char {
    match c {
        _ if SLASHES.contains(&c) => '/',
        _ if DOTS.contains(&c) => '.',
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0).unwrap_or(c),
        _ => c,
    }
}

fn is_ambiguous(c: char) -> bool {
    c == '%' || ENDS.contains(&c) || SLASHES.contains(&c) || DOTS.contains(&c)
}

/// Returns whether a segment may be `.` or `..`, also to a server that drops invalid bytes.
fn is_dots(segment: &str) -> bool {
    let mut kept = segment.chars().filter(|c| *c != char::REPLACEMENT_CHARACTER).peekable();
    kept.peek().is_some() && kept.all(|c| c == '.' || c.is_whitespace())
}

fn name(segment: &str) -> &str {
    segment.split(ENDS).next().unwrap_or(segment)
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
        permit.decide(&Ask { http: Some((method, path)), mcp: None }).allows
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
    fn an_odd_name_passes_unless_a_reading_of_it_gets_past_a_rule() {
        let denying = vec![clause(false, &[], "/m/org/secret"), Clause::new(true, "rest")];
        let denying = Permit::new(denying, "default");
        let allowing = Permit::new(vec![clause(true, &[], "/m")], "default");
        let odd = "org%2Fmodel C%23.md 100%25 100% a;b why%3F... caf%C3%A9 caf%E9 a%5Cb \
                   https%3A%2F%2Fa a//b a%EF%BC%8Fb org/secret%25";
        for path in odd.split(' ').map(|name| format!("/m/{name}")) {
            assert!(allows(&denying, "GET", &path) && allows(&allowing, "GET", &path), "{path}");
        }
        let denied = "/m/org%2Fsecret /m/org%252fsecret /m;a%2Fb/org/secret /m/org/secret%23a \
                      //host/m/org/secret /m//org%5Csecret /m/org/sec%FFret /%EF%BD%8D/org/secret";
        for path in denied.split(' ') {
            assert!(!allows(&denying, "GET", path), "{path}");
        }
        let leaving = "..%2Fa ..;/a %252e%252e/a .%09./a .%FF./a %c0%ae%c0%ae/a %u002e%u002e/a";
        for path in leaving.split(' ').map(|name| format!("/m/{name}")) {
            assert!(!allows(&denying, "GET", &path) && !allows(&allowing, "GET", &path), "{path}");
        }
        assert!(!allows(&allowing, "GET", "/m%2Fa") && !allows(&allowing, "GET", "/m;a"));
    }

    #[test]
    fn an_exact_path_leaves_out_what_is_below_it() {
        let allowing = Permit::new(vec![clause(true, &[], "=/v1/a")], "default");
        let denying = vec![clause(false, &[], "=/v1/a"), Clause::new(true, "rest")];
        let denying = Permit::new(denying, "default");
        for (paths, expected) in [
            ("/v1/a /v1/%61", [true, false]),
            ("/v1/a/b /v1/ab /v1", [false, true]),
            ("/v1/a/ /v1/A /v1/a;b /v1/a/;b /v1/a%2Fb /v1/a/b/.. //host/v1/a", [false, false]),
        ] {
            for path in paths.split(' ') {
                let verdicts = [&allowing, &denying].map(|it| allows(it, "POST", path));
                assert_eq!(verdicts, expected, "{path}");
            }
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
            let is_a = lenient_segments(&path) == ["a"];
            let exact = vec![clause(!is_a, &[], "=/a"), Clause::new(is_a, "rest")];
            prop_assert!(!allows(&Permit::new(exact, "default"), "GET", &path));
        }
    }
}
