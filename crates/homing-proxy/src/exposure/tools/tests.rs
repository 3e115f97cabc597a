use homing_base::permit::McpAsk;
use hyper::HeaderMap;
use hyper::body::Bytes;
use serde_json::{Value, json};

use homing_mcp::observe::Framing;
use homing_mcp::wire::MESSAGE_BYTES_MAX;

use super::response::merged;
use super::sieve::Sieve;
use super::strict::{Batch, Doubt, is_other_data};

const LIST: &str = concat!(
    r#"{"id":1,"result":{"cacheScope":"public","#,
    r#""tools":[{"name":"delete"},{"name":"search","n":1.50}]}}"#,
);
const FILTERED: &str =
    r#"{"id":1,"result":{"cacheScope":"private","tools":[{"name":"search","n":1.50}]}}"#;

fn call(params: &str) -> String {
    format!(r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{params}}}"#)
}

fn only_search() -> Option<fn(&str) -> bool> {
    Some(|tool| tool == "search")
}

fn sift(framing: Framing, text: &str, piece_bytes: usize) -> String {
    let (mut sieve, mut passed) = (Sieve::new(framing), Vec::new());
    for piece in text.as_bytes().chunks(piece_bytes) {
        passed.extend_from_slice(&sieve.push(Bytes::copy_from_slice(piece), only_search()));
    }
    passed.append(&mut sieve.finish(only_search()));
    String::from_utf8(passed).unwrap()
}

#[test]
fn each_message_asks_for_the_session_a_tool_or_something_else() {
    let search = call(r#"{"name":"search","arguments":{"name":"delete","name":1e999}}"#);
    for (text, ask) in [
        (search.as_str(), McpAsk::Tool("search")),
        (search.replace('/', r"\/").as_str(), McpAsk::Tool("search")),
        (call(r#"{"name":"caf\u00e9"}"#).as_str(), McpAsk::Tool("café")),
        (r#"{"id":1,"method":"tools/list"}"#, McpAsk::Session),
        (r#"{"method":"notifications/initialized"}"#, McpAsk::Session),
        (r#"{"id":1,"result":{}}"#, McpAsk::Session),
        (r#"{"id":1,"method":"notifications/x"}"#, McpAsk::Other),
        (r#"{"method":"resources/read"}"#, McpAsk::Other),
    ] {
        let line = format!("{text}\r\n");
        assert_eq!(Batch::parse_line(line.as_bytes()).unwrap().messages[0].ask(), ask, "{text}");
    }
}

#[test]
fn what_servers_could_read_differently_is_refused() {
    let good = call(r#"{"name":"search"}"#);
    for (text, doubt) in [
        (call(r#"{"name":"search","name":"delete"}"#), Doubt::Key),
        (call(r#"{"name":"search","Name":"delete"}"#), Doubt::Key),
        (call(r#"{"name":"search","n\u0061me":"delete"}"#), Doubt::Key),
        (call(r#"{"name":"search"},"paramſ":{"name":"delete"}"#), Doubt::Key),
        (r#"{"id":1,"result":{},"METHOD":"tools/call"}"#.into(), Doubt::Key),
        (call(r#"{"name":"d\u0065lete"}"#), Doubt::Name),
        (call(r#"{"name":"delete\u0000"}"#), Doubt::Name),
        (call(r#"{"name":"delete "}"#), Doubt::Name),
        (good.replace("tools/", r"tools\u002f"), Doubt::Name),
        (good.replace("tools/", "Tools/"), Doubt::Name),
        (call(r#"{"name":["delete"]}"#), Doubt::Shape),
        (call(r#"["delete"]"#), Doubt::Shape),
        (call(r#"{"name":"search"},"result":1"#), Doubt::Shape),
        (format!("[[{good}]]"), Doubt::Shape),
        ("[]".into(), Doubt::Shape),
        (good.replace(r#""id":1,"#, ""), Doubt::Call),
        (good.replace(r#""id":1"#, r#""id":null"#), Doubt::Call),
        (format!("{good}{good}"), Doubt::Syntax),
        (format!("\u{feff}{good}"), Doubt::Syntax),
        (call(&format!("{{\"name\":\"search\",\"a\":\r{good}\r}}")), Doubt::LineBreak),
    ] {
        assert_eq!(Batch::parse_line(text.as_bytes()).err(), Some(doubt), "{text}");
        assert!(text == "[]" || !is_other_data(text.as_bytes()), "{text}");
    }
    for data in [&b""[..], b"a=1&b=2", b"\x89PNG{", br#"{"title":"a"}"#, b"[1,{}]"] {
        assert!(is_other_data(data), "{data:?}");
    }
    let wide: Vec<u8> = good.encode_utf16().flat_map(u16::to_be_bytes).collect();
    assert!(!is_other_data(&wide) && !is_other_data(format!(")]}}'\n{good}").as_bytes()));
}

#[test]
fn headers_must_agree_with_the_body() {
    let text = call(r#"{"name":"search"}"#);
    let batch = Batch::parse(text.as_bytes()).unwrap();
    for (name, value, agrees) in [
        ("mcp-name", "search", true),
        ("mcp-name", "=?base64?c2VhcmNo?=", true),
        ("mcp-name", "delete", false),
        ("mcp-method", "tools/call", true),
        ("mcp-method", "ping", false),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().unwrap());
        assert_eq!(batch.check_headers(&headers).is_ok(), agrees, "{value}");
    }
}

#[test]
fn forbidden_tools_vanish_in_every_framing_and_split() {
    let other = r#"{"id":2,"result":{"structuredContent":{"tools":[{"name":"delete"}]}}}"#;
    let folded = LIST.replacen(',', ",\r\ndata:", 1);
    for (framing, text, expected) in [
        (Framing::Json, format!(" [{other},\n{LIST}]"), format!("[{other},{FILTERED}]")),
        (Framing::Lines, format!("log\n{LIST}\r\n{other}"), format!("log\n{FILTERED}\n{other}")),
        (
            Framing::Events,
            format!(": a\n\nid: 7\r\ndata: {folded}\r\n\r\ndata: {other}\r\r"),
            format!(": a\n\nid: 7\ndata: {FILTERED}\n\n\ndata: {other}\r\r"),
        ),
    ] {
        for piece_bytes in [1, 2, 7, usize::MAX] {
            assert_eq!(sift(framing, &text, piece_bytes), expected);
        }
    }
}

#[test]
fn a_list_under_a_rule_is_private_even_if_it_loses_nothing() {
    for hint in [r#""ttlMs":9"#, r#""cacheScope":"public""#] {
        let list = format!(r#"{{"id":1,"result":{{{hint},"tools":[{{"name":"search"}}]}}}}"#);
        assert!(sift(Framing::Json, &list, 7).contains(r#""cacheScope":"private""#), "{hint}");
    }
}

#[test]
fn a_list_that_cannot_be_filtered_fails_its_request() {
    let large = format!("\"{}\"", "x".repeat(MESSAGE_BYTES_MAX));
    for value in ["NaN", large.as_str()] {
        let text = format!("{}\n{LIST}\n", LIST.replace("1.50", value));
        let passed = sift(Framing::Lines, &text, 1 << 20);
        let (first, second) = passed.split_once('\n').unwrap();
        let first: Value = serde_json::from_str(first).unwrap();
        assert!(first["id"] == 1 && first["error"].is_object(), "{first}");
        assert_eq!(second.trim_end(), FILTERED);
    }
}

#[test]
fn filtering_begins_with_the_next_message_and_holds_nothing_before() {
    let mut sieve = Sieve::new(Framing::Events);
    let no_rule = only_search().filter(|_| false);
    assert_eq!(sieve.push("data: {\"id\"".into(), no_rule), "data: {\"id\"");
    assert!(!sieve.is_between_units());
    let passed = sieve.push(format!(":0}}\n\ndata: {LIST}\n\ndata").into(), only_search());
    assert_eq!(passed, format!(":0}}\n\ndata: {FILTERED}\n\n"));
    assert!(sieve.is_between_units());
}

#[test]
fn refusals_join_the_responses_to_a_batch() {
    let with = |body| serde_json::from_str::<Value>(&merged(body, vec!["3".into()])).unwrap();
    assert_eq!(
        [with("[1,2]\n"), with("{}"), with("")],
        [json!([1, 2, 3]), json!([{}, 3]), json!([3])]
    );
}
