use hyper::{HeaderMap, Method};
use serde_json::{Value, json};

use super::listeners::Listeners;
use super::sieve::{Audience, RESULT_HELD_BYTES_MAX, Sieve};
use super::sign_in::SignIn;
use super::strict::{Batch, Doubt, Message, Need, is_other_data};
use super::{View, merged, offers};
use crate::observe::{Framing, Observer};
use crate::wire::MESSAGE_BYTES_MAX;

const LIST: &str = concat!(
    r#"{"id":1,"result":{"cacheScope":"public","#,
    r#""tools":[{"name":"delete"},{"name":"search","n":1.50}]}}"#,
);
const FILTERED: &str =
    r#"{"id":1,"result":{"cacheScope":"private","tools":[{"name":"search","n":1.50}]}}"#;

fn call(params: &str) -> String {
    format!(r#"{{"jsonrpc":"2.0","id":1,"method":"tools/call","params":{params}}}"#)
}

fn parse(text: &str) -> Message<'_> {
    Batch::parse(text.as_bytes()).unwrap().messages.remove(0)
}

struct OnlySearch;

impl View for OnlySearch {
    fn shows_tool(&self, name: &str) -> bool {
        name == "search"
    }

    fn shows_rest(&self) -> bool {
        false
    }

    fn shows_task(&self, id: &str) -> bool {
        id == "own"
    }
}

fn push(sieve: &mut Sieve, listeners: &mut Listeners, text: &str, has_rule: bool) -> String {
    let view = has_rule.then_some::<&dyn View>(&OnlySearch);
    let passed = sieve.push(text.as_bytes(), &mut Audience { view, listeners, found: &mut drop });
    passed.map_or(text.to_owned(), |bytes| String::from_utf8(bytes.into()).unwrap())
}

fn sift(framing: Framing, text: &str, piece_bytes: usize) -> String {
    let listeners = &mut Listeners::default();
    let mut audience = Audience { view: Some(&OnlySearch), listeners, found: &mut drop };
    let mut sieve = Sieve::new(framing);
    let mut passed = Vec::new();
    for piece in text.as_bytes().chunks(piece_bytes) {
        passed.extend_from_slice(sieve.push(piece, &mut audience).as_deref().unwrap_or(piece));
    }
    passed.append(&mut sieve.finish(&mut audience));
    String::from_utf8(passed).unwrap()
}

#[test]
fn each_message_asks_for_the_session_a_tool_or_something_else() {
    let search = call(r#"{"name":"search","arguments":{"name":"delete","name":1e999}}"#);
    for (text, ask) in [
        (search.as_str(), Need::Tool("search".into())),
        (search.replace('/', r"\/").as_str(), Need::Tool("search".into())),
        (call(r#"{"name":"caf\u00e9"}"#).as_str(), Need::Tool("café".into())),
        (r#"{"id":1,"method":"tools/list"}"#, Need::Session),
        (r#"{"method":"notifications/initialized"}"#, Need::Session),
        (r#"{"id":1,"result":{}}"#, Need::Session),
        (r#"{"id":1,"method":"notifications/x"}"#, Need::Other),
        (r#"{"id":1,"method":"ping","params":[]}"#, Need::Session),
        (r#"{"id":1,"method":"prompts/list","params":null}"#, Need::List("prompts")),
        (r#"{"id":1,"method":"tasks/get","params":{"taskId":"a"}}"#, Need::Task("a".into())),
        (r#"{"id":1,"method":"tasks/get","params":{"taskId":"a","task_id":"b"}}"#, Need::Other),
        (r#"{"id":1,"method":"tasks/get","params":{"taskId":"a","ID":"b"}}"#, Need::Other),
        (r#"{"id":1,"method":"tasks/get","params":{"taskId":"a","id":"b"}}"#, Need::Other),
        (r#"{"method":"subscriptions/listen"}"#, Need::Other),
        (r#"{"method":"resources/read"}"#, Need::Other),
    ] {
        let line = format!("{text}\r\n");
        assert_eq!(Batch::parse_line(line.as_bytes()).unwrap().messages[0].need, ask, "{text}");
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
    let listeners = &mut Listeners::default();
    assert_eq!(push(&mut sieve, listeners, "data: {\"id\"", false), "data: {\"id\"");
    assert!(!sieve.is_between_units());
    let passed = push(&mut sieve, listeners, &format!(":0}}\n\ndata: {LIST}\n\ndata"), true);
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

#[test]
fn skipping_the_arguments_changes_nothing_that_is_seen() {
    let text = call(r#"{"arguments":{"name":"}","roots":[1]},"name":"a","requestState":"b"}"#);
    let mut expected = None;
    Observer::new(Framing::Json).push(text.as_bytes(), |seen| expected = Some(seen));
    assert_eq!(Some(parse(&format!(" {text}\n")).seen), expected);
    assert!(Batch::parse(text.as_bytes()).unwrap().is_without_roots());
    let roots = call(r#"{"name":"a","arguments":{},"inputResponses":{"q":{"roots":[1]}}}"#);
    assert!(!Batch::parse(roots.as_bytes()).unwrap().is_without_roots());
}

#[test]
fn the_result_of_a_tool_is_not_held_unless_a_list_may_follow_in_its_batch() {
    let start = format!(r#"{{"result":{{"content":["{}"#, "x".repeat(RESULT_HELD_BYTES_MAX));
    let mut sieve = Sieve::new(Framing::Lines);
    let mut pass = |text: &str| push(&mut sieve, &mut Listeners::default(), text, true);
    assert_eq!(pass(&start), start);
    assert_eq!(pass(&format!("\"]}}}}\n{LIST}\n")), format!("\"]}}}}\n{FILTERED}\n"));
    assert_eq!(pass(&format!("[{start}")), "");
    assert!(pass(&format!("\"]}}}},{LIST}]\n")).contains(FILTERED));
}

#[test]
fn a_server_offers_only_what_the_caller_may_use() {
    let tasks = "io.modelcontextprotocol/tasks";
    let all = json!({ "tools": {}, "prompts": {}, "extensions": { tasks: {}, "other": {} } });
    let usable = json!({ "tools": { "listChanged": true }, "extensions": { tasks: {} } });
    for (result, expected) in [
        (
            json!({ "capabilities": all, "ttlMs": 9 }),
            json!({ "capabilities": usable, "ttlMs": 0, "cacheScope": "private" }),
        ),
        (
            json!({ "tasks": [{ "taskId": "own" }, { "taskId": "other" }, { "id": "own" }] }),
            json!({ "tasks": [{ "taskId": "own" }] }),
        ),
    ] {
        let passed = sift(Framing::Json, &json!({ "id": 1, "result": result }).to_string(), 7);
        assert_eq!(serde_json::from_str::<Value>(&passed).unwrap()["result"], expected);
    }
    assert_eq!(sift(Framing::Lines, "{\"method\":\"notifications/resources/updated\"}\n", 7), "");
}

#[test]
fn a_subscription_hears_of_changes_from_its_acknowledgement_to_its_end() {
    let filter = json!({ "toolsListChanged": true, "taskIds": ["own", "b"], "other": true });
    let params = json!({ "notifications": filter, "Notifications": filter });
    let text = json!({ "id": 7, "method": "subscriptions/listen", "params": params }).to_string();
    let request = parse(&text);
    let narrowed = offers::narrowed_subscription(&request, &OnlySearch);
    assert!(
        narrowed.ends_with(r#"{"notifications":{"toolsListChanged":true,"taskIds":["own"]}}}"#)
    );
    let params = json!({ "_meta": { "io.modelcontextprotocol/subscriptionId": 7 } });
    for declined in [
        json!({ "method": "notifications/subscriptions/acknowledged", "params": params }),
        json!({ "id": 7, "error": { "code": -32_601 } }),
    ] {
        let listeners = &mut Listeners::default();
        listeners.on_input(&request.seen);
        listeners.on_change();
        assert_eq!(listeners.poll_notification(), None);
        let ours = push(&mut Sieve::new(Framing::Lines), listeners, &format!("{declined}\n"), true);
        assert!(parse(&ours).seen.follows_tools, "{ours}");
        assert!(listeners.poll_notification().unwrap().contains(&params.to_string()));
        let cancel = r#"{"method":"notifications/cancelled","params":{"requestId":7}}"#;
        listeners.on_input(&parse(cancel).seen);
        listeners.on_change();
        assert_eq!(listeners.poll_notification(), None);
    }
}

#[test]
fn signing_in_covers_only_metadata_and_the_servers_own_endpoints() {
    let mut sign_in = SignIn::default();
    let issuer = json!({
        "issuer": "http://localhost:1",
        "token_endpoint": "http://localhost:1/@a/mcp/token",
        "registration_endpoint": "http://localhost:2/register",
        "authorization_endpoint": "http://localhost:1/index.php?page=login",
    });
    assert!(sign_in.on_metadata(br#"{"resource":"http://localhost:1/mcp"}"#));
    assert!(sign_in.on_metadata(issuer.to_string().as_bytes()));
    assert!(!sign_in.on_metadata(b"[]"));
    for (method, path, expected) in [
        (Method::GET, "/.well-known/oauth-protected-resource/@tag:a/mcp", true),
        (Method::GET, "/.well-known/oauth-protected-resource/../../admin", false),
        (Method::GET, "/.well-known/oauth-protected-resource/%2e%2e", false),
        (Method::GET, "/.well-known/oauth-protected-resource?page=admin", false),
        (Method::POST, "/.well-known/oauth-protected-resource", false),
        (Method::POST, "/token", true),
        (Method::GET, "/token", false),
        (Method::POST, "/token/a", false),
        (Method::POST, "/register", false),
        (Method::GET, "/index.php", false),
    ] {
        assert_eq!(sign_in.step(&method, &path.parse().unwrap()).is_some(), expected, "{path}");
    }
}
