//! Compares the rules for paths and methods with what `hyper` and `url` read in the same bytes.

use homing_api::shown::{HIDDEN, Reader, arguments};
use homing_expose::exposure::secret::fuzzing::check_masking;
use homing_expose::exposure::tools::fuzzing::asks_to_delete;
use homing_node::fuzzing::has_method_field;
use homing_os::env_file::{Variables, parse};
use homing_types::permit::{Ask, CallRate, Clause, Filter, Permit, plain_path};
use hyper::Uri;
use percent_encoding::percent_decode_str;
use url::{Url, form_urlencoded};

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[
    ("http_rules", http_rules),
    ("header_file", header_file),
    ("env_file", env_file),
    ("shown", shown),
];

/// What a server or a proxy in front of it may do to a path.
const STEPS: [fn(&str) -> Option<String>; 5] = [
    |path| Some(percent_decode_str(path).decode_utf8_lossy().into_owned()),
    |path| Some(Url::parse(&format!("http://a{path}")).ok()?.path().to_owned()),
    |path| Some(Url::parse("http://a").ok()?.join(path).ok()?.path().to_owned()),
    |path| Some(path.replace("//", "/")),
    |path| {
        let names = path.split('/').filter_map(|segment| segment.split(';').next());
        Some(names.collect::<Vec<_>>().join("/"))
    },
];
/// How many of these are applied in a row.
const STEPS_MAX: usize = 3;
/// Each byte of a short input also picks one of these, since random bytes rarely spell an evasion.
const PIECES: [&str; 16] =
    ["/", "/a", "/b", "a", "b", "c", ".", ";", "\\", "%2f", "%3b", "%3f", "%20", "%25", "2f", "%"];
const PIECES_MAX: usize = 8;

/// Checks that no reading of a path or a form gets past a rule, and that a rate survives a round
/// trip.
pub fn http_rules(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Some(plain) = plain_path(&text) {
        assert!(!plain.split('/').any(|segment| matches!(segment, "." | "..")));
        assert_eq!(percent_decode_str(&text).decode_utf8_lossy(), plain);
        assert_eq!(plain_path(&plain), Some(plain));
    }
    if let Ok(rate) = text.parse::<CallRate>() {
        assert_eq!(rate.to_string().parse(), Ok(rate));
    }
    if let Some(uri) = Uri::try_from(data).ok().filter(|uri| uri.path().starts_with('/')) {
        check_path(uri.path());
    }
    if data.len() <= PIECES_MAX {
        let pieces = data.iter().map(|byte| PIECES[usize::from(*byte) % PIECES.len()]);
        check_path(&format!("/{}", pieces.collect::<String>()));
    }
    assert_eq!(has_method_field(data, 1), has_method_field(data, usize::MAX));
    check_form(data);
}

/// Checks that a header file's secrets are masked in a response that repeats the whole file.
pub fn header_file(data: &[u8]) {
    check_masking(data, data, 1 + data.len() % 7);
}

/// Checks that any text can be read as an env file, and that single quotes keep it as it is.
pub fn env_file(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = parse(&text, &mut Variables::new());
    let (value, mut read) = (text.replace(['\0', '\r'], ""), Variables::new());
    assert_eq!(parse(&format!("A={}", homing_api::hint::shell_quote(&value)), &mut read), Ok(()));
    assert_eq!(read["A"], value);
}

/// Checks that a key after `--api-key` is not shown, whatever arguments precede it.
pub fn shown(data: &[u8]) {
    let text = format!("{}\n--api-key\nswordfish", String::from_utf8_lossy(data));
    let words: Vec<_> = text.lines().map(str::to_owned).collect();
    assert_eq!(arguments(&words, Reader::Owner).pop().as_deref(), Some(HIDDEN));
}

fn check_path(path: &str) {
    let readings = readings(path);
    for prefix in ["/admin", "/a/b"] {
        let matches = |allows| {
            let mut clause = Clause::new(allows, "rule");
            clause.filter = Filter::new(Vec::new(), Vec::new(), vec![prefix.to_owned()]);
            let permit = Permit::new(vec![clause, Clause::new(!allows, "rest")], "default");
            permit.decide(&Ask { http: Some(("GET", path)), mcp: None }).allows == allows
        };
        let is_under = |reading: &String| {
            let decoded = percent_decode_str(reading).decode_utf8_lossy();
            let rest = decoded.strip_prefix(prefix);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        assert!(matches(false) || !readings.iter().any(is_under), "not denied: {readings:?}");
        assert!(!matches(true) || readings.iter().all(is_under), "allowed: {readings:?}");
    }
}

fn readings(path: &str) -> Vec<String> {
    let mut all = vec![path.to_owned()];
    let mut done = 0;
    for _ in 0..STEPS_MAX {
        for at in std::mem::replace(&mut done, all.len())..all.len() {
            for step in STEPS {
                all.extend(step(&all[at]).filter(|reading| !all.contains(reading)));
            }
        }
    }
    all
}

fn check_form(form: &[u8]) {
    let in_pairs = form_urlencoded::parse(form)
        .any(|(name, value)| name == "_method" && value.eq_ignore_ascii_case("delete"));
    let text = format!("\r\n{}", String::from_utf8_lossy(form));
    let in_parts = text.split("\r\n--x").skip(1).any(is_delete_part);
    for (kind, is_present) in [
        ("application/x-www-form-urlencoded", in_pairs),
        ("multipart/form-data; boundary=x", in_parts),
        ("multipart/form-data; boundary=x; boundary=y", in_pairs || in_parts),
    ] {
        let is_found = asks_to_delete(kind, form, usize::MAX);
        assert_eq!(asks_to_delete(kind, form, 1), is_found);
        assert!(!is_present || (is_found && has_method_field(form, usize::MAX)), "{kind}");
    }
}

/// Reads a part as RFC 7578 §4.2 describes it.
fn is_delete_part(part: &str) -> bool {
    let Some((head, value)) = part.split_once("\r\n\r\n") else { return false };
    let fields = head.split("\r\n").filter_map(|line| line.strip_prefix("Content-Disposition:"));
    let mut parameters = fields.flat_map(|field| field.split(';').skip(1));
    value.eq_ignore_ascii_case("delete")
        && parameters.any(|it| matches!(it.trim_matches(' '), "name=_method" | "name=\"_method\""))
}
