//! Compares the readers of JSON-RPC with `serde_json`, on the same bytes.

use std::hash::{BuildHasher, RandomState};

use homing_mcp::message::{self, Part};
use homing_mcp::observe::roots::RootsFilter;
use homing_mcp::observe::{Framing, Observer, Seen, TEXT_BYTES_MAX};
use homing_mcp::rules::sieve::RESULT_HELD_BYTES_MAX;
use homing_mcp::scan::replace_lone_surrogates;
use homing_mcp::tasks::{Abridger, Asked, Caller, Format, Kind, Output, Owner, Piece, Screen};
use homing_node::fuzzing;
use serde_json::Value;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[
    ("json_scan", json_scan),
    ("mcp_abridge", mcp_abridge),
    ("mcp_observe", mcp_observe),
    ("mcp_roots", mcp_roots),
    ("mcp_sieve", mcp_sieve),
    ("mcp_strict", mcp_strict),
    ("mcp_tasks", mcp_tasks),
];

const FRAMINGS: [Framing; 3] = [Framing::Json, Framing::Lines, Framing::Events];
const CONTENT_KEYS: [&str; 3] = ["content", "contents", "structuredContent"];
/// With its feature `raw_value`, `serde_json` reads the string under this key as JSON.
const RAW_VALUE_KEY: &str = "$serde_json::private::RawValue";

/// Checks that the filter keeps the length, and that `serde_json` finds no roots in its output,
/// however that is split into messages.
pub fn mcp_roots(data: &[u8]) {
    for piece_bytes in [1, usize::MAX] {
        let mut filter = RootsFilter::of_stdio(true);
        let pieces = data.chunks(piece_bytes).map(|piece| filter.push(piece.to_vec()));
        let Ok(pieces) = pieces.collect::<Result<Vec<_>, _>>() else { return };
        let Ok(rest) = filter.finish(&mut drop) else { return };
        let output = [pieces.concat(), rest].concat();
        assert_eq!(output.len(), data.len());
        for breaks in ["", "\n", "\r\n"] {
            let lines = output.split(|byte| breaks.as_bytes().contains(byte));
            for value in lines.filter_map(|line| serde_json::from_slice::<Value>(line).ok()) {
                for message in value.as_array().into_iter().flatten().chain([&value]) {
                    assert_no_roots(message);
                }
            }
        }
    }
}

fn assert_no_roots(message: &Value) {
    let params = &message["params"];
    assert!(params["capabilities"]["roots"].is_null());
    assert!(params["_meta"]["io.modelcontextprotocol/clientCapabilities"]["roots"].is_null());
    let responses = params["inputResponses"].as_object().into_iter().flat_map(|all| all.values());
    for result in responses.chain([&message["result"]]) {
        assert!(result["roots"][0].is_null());
    }
}

/// Checks that the repair of surrogates and the parser of frames keep every value.
pub fn json_scan(data: &[u8]) {
    let repaired = replace_lone_surrogates(&String::from_utf8_lossy(data));
    assert_eq!(replace_lone_surrogates(&repaired), repaired);
    let whole_messages = message::Frame::parse(data).messages;
    let Some(value) = parse(data) else { return };
    assert_eq!(repaired.as_bytes(), data);
    assert_eq!(whole_messages.len(), messages(&value).len());
    for (mut message, mut expected) in whole_messages.into_iter().zip(messages(&value).to_vec()) {
        message.replace(Part::Id, "7");
        if let Some(id) = expected.get_mut("id") {
            *id = 7.into();
        }
        assert_eq!(message.to_value(), expected);
    }
}

/// Checks that what is observed is bounded, does not depend on how the bytes are split, and is what
/// the messages say.
pub fn mcp_observe(data: &[u8]) {
    for framing in FRAMINGS {
        let whole = observe(framing, data, usize::MAX);
        assert_eq!(observe(framing, data, 1), whole);
        assert!(whole.iter().map(|seen| seen.bytes).sum::<u64>() <= data.len() as u64);
        let texts = whole.iter().flat_map(|seen| [&seen.method, &seen.tool, &seen.task]);
        assert!(texts.flatten().all(|text| text.chars().count() <= TEXT_BYTES_MAX));
    }
    let Some(body) = parse(data).filter(|_| data.len() <= TEXT_BYTES_MAX) else { return };
    // A repeated key has no right reading.
    if strings(data).count() != strings(body.to_string().as_bytes()).count() {
        return;
    }
    // The observer spends no time on an array that turns out not to be a batch.
    let expected: Vec<_> = messages(&body).iter().take_while(|item| item.is_object()).collect();
    for framing in FRAMINGS {
        let all = observe(framing, &framed(framing, data), usize::MAX);
        assert_eq!(all.len(), expected.len());
        for (seen, message) in all.iter().zip(&expected) {
            let text = |path| message.pointer(path)?.as_str().filter(|text| !text.is_empty());
            let id = message.get("id").filter(|id| id.is_string() || id.is_number());
            assert_eq!(seen.id, id.map(Value::to_string));
            assert_eq!(seen.method.as_deref(), text("/method"));
            assert_eq!(seen.tool.as_deref(), tool(message).filter(|name| !name.is_empty()));
            assert_eq!(seen.traceparent.as_deref(), text("/params/_meta/traceparent"));
            assert_eq!(seen.error_code, message["error"]["code"].as_i64());
            assert_eq!(seen.is_error, message["result"]["isError"] == true);
        }
    }
}

/// A caller to whom only the ID `theirs` is closed.
struct Guest;

impl Caller for Guest {
    fn owner(&self, _: Kind, id: &str) -> Owner {
        if id == "theirs" { Owner::Another } else { Owner::Caller }
    }

    fn substitute(&self, _: Kind, _: &str) -> String {
        "none".to_owned()
    }

    fn claim(&self, _: Kind, _: &str, _: Option<&Asked>) {}

    fn seal(&self, cursor: &str) -> String {
        cursor.to_owned()
    }

    fn unseal(&self, _: &str) -> Option<String> {
        None
    }
}

/// Checks that a screened body is valid and has nothing left to replace, and that no URL or
/// response causes a panic.
pub fn mcp_tasks(data: &[u8]) {
    let json = |body: &[u8]| Screen::new(&Guest, &mut Asked::default()).json(body);
    if let Ok(Some(screened)) = json(data) {
        assert_eq!(json(&screened), Ok(None));
    }
    let path = "/lf.a2a.v1.A2AService/SendMessage";
    let grpc = |body: &[u8]| Screen::new(&Guest, &mut Asked::default()).grpc(path, body);
    if let Ok(Some(screened)) = grpc(data) {
        assert_eq!(grpc(&screened), Ok(None));
    }
    let text = String::from_utf8_lossy(data);
    Screen::new(&Guest, &mut Asked::default()).url(&text, Some(&text));
    for format in [Format::Json, Format::Events, Format::Grpc, Format::GrpcTask] {
        for lists in [false, true] {
            let mut output = Output::new(format, Asked { lists, ..Asked::default() });
            let pushed = output.push(data.to_vec().into(), &Guest, &mut drop);
            pushed.and_then(|_| output.finish(&Guest)).ok();
        }
    }
}

/// Checks that an abridged body is restored, and screened like the whole one or refused. Each `@`
/// stands for a run that makes a string long.
pub fn mcp_abridge(data: &[u8]) {
    let body = data.splitn(8, |byte| *byte == b'@').collect::<Vec<_>>().join(&[b'-'; 4_090][..]);
    let json = |body: &[u8]| Screen::new(&Guest, &mut Asked::default()).json(body);
    for size in [7, usize::MAX] {
        // A fuzzer could learn a nonce that does not depend on its input.
        let mut abridger = Abridger::new(RandomState::new().hash_one(data).into());
        let aside: Result<Vec<_>, _> = body.chunks(size).map(|it| abridger.push(it)).collect();
        let (Ok(aside), Ok(text)) = (aside, abridger.finish()) else {
            return assert!(json(&body).is_err());
        };
        let aside = aside.concat();
        let restored = |text: &[u8]| -> Vec<u8> {
            let bytes = |piece| match piece {
                Piece::Text(range) => &text[range],
                Piece::Aside(range) => &aside[range.start as usize..range.end as usize],
            };
            abridger.restore(text).into_iter().flat_map(bytes).copied().collect()
        };
        assert_eq!(restored(&text), body);
        if let Ok(screened) = json(&text) {
            assert_eq!(Ok(screened.as_deref().map(restored)), json(&body));
        }
    }
}

/// Checks that output without a rule keeps its bytes, that filtering does not depend on how they
/// are split, and that a list loses its forbidden tool and nothing else.
pub fn mcp_sieve(data: &[u8]) {
    let sift = |framing, data: &[u8], size| fuzzing::sift(framing, data, size, Some("delete"));
    for framing in FRAMINGS {
        assert_eq!(fuzzing::sift(framing, data, 1, None), data);
        // The server is trusted not to put a list behind the content of a tool's long result.
        let is_content = |text| CONTENT_KEYS.iter().any(|key| reads_as(text, key));
        if data.len() > RESULT_HELD_BYTES_MAX && strings(data).any(is_content) {
            return;
        }
        assert_eq!(sift(framing, data, 1), sift(framing, data, usize::MAX));
    }
    // The server is trusted not to disguise its list with escapes.
    if strings(data).any(|text| text != b"\"tools\"" && reads_as(text, "tools")) {
        return;
    }
    let passed = parse(&sift(Framing::Json, data, usize::MAX)).unwrap_or_default();
    let lists = messages(&passed).iter().filter_map(|item| item["result"]["tools"].as_array());
    assert!(lists.flatten().all(|tool| tool["name"] != "delete"));
    let Some(sent) = parse(data) else { return };
    // A tool with two names is dropped too.
    if strings(data).count() == strings(sent.to_string().as_bytes()).count() {
        assert!(messages(&passed).iter().map(allowed).eq(messages(&sent).iter().map(allowed)));
    }
    for framing in [Framing::Lines, Framing::Events] {
        let unit = sift(framing, &framed(framing, data), usize::MAX);
        let lines = unit.split(|byte| *byte == b'\n');
        let json: Vec<_> = lines.map(|line| line.trim_prefix(b"data:")).collect();
        assert_eq!(parse(&json.concat()).as_ref(), Some(&passed));
    }
}

/// Checks that a server finds the judged methods and tools in a body that is accepted, and no call
/// in one that passes as other data.
pub fn mcp_strict(data: &[u8]) {
    let judged = fuzzing::judge(data);
    if fuzzing::is_other_data(data) {
        assert!(judged.iter().flatten().all(|(method, _)| method.is_none()));
        // A server may read one value after another, and ignore what follows them.
        let bodies = serde_json::Deserializer::from_slice(data).into_iter::<Value>();
        for body in bodies.map_while(Result::ok) {
            assert!(messages(&body).iter().all(|message| tool(message).is_none()));
            // A derived struct also takes its fields from an array, by position.
            assert!(body.as_array().into_iter().flatten().all(|field| field != "tools/call"));
        }
    }
    // Arguments may be deeper, and numbers larger, than a `Value` allows.
    let (Some(judged), Ok(body)) = (judged, serde_json::from_slice(data)) else { return };
    assert_eq!(messages(&body).len(), judged.len());
    for (message, (method, name)) in messages(&body).iter().zip(judged) {
        assert_eq!(message["method"].as_str(), method.as_deref());
        assert_eq!(tool(message), name.as_deref());
    }
}

/// Parses JSON that `serde_json` reads as every other parser does.
fn parse(data: &[u8]) -> Option<Value> {
    let value = serde_json::from_slice(data).ok()?;
    (!strings(data).any(|text| reads_as(text, RAW_VALUE_KEY))).then_some(value)
}

/// Lists the strings of a JSON text as they are written, with their quotes.
fn strings(mut json: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let start = json.iter().position(|byte| *byte == b'"')?;
        let mut end = start + 1;
        while *json.get(end)? != b'"' {
            end += if json[end] == b'\\' { 2 } else { 1 };
        }
        json.split_off(..=end).map(|read| &read[start..])
    })
}

fn reads_as(string: &[u8], text: &str) -> bool {
    serde_json::from_slice::<String>(string).is_ok_and(|read| read == text)
}

fn messages(body: &Value) -> &[Value] {
    body.as_array().map_or(std::slice::from_ref(body), Vec::as_slice)
}

fn tool(message: &Value) -> Option<&str> {
    message["params"]["name"].as_str().filter(|_| message["method"] == "tools/call")
}

/// Returns a message without the parts that the sieve may change.
fn allowed(message: &Value) -> Value {
    let mut message = message.clone();
    if let Some(Value::Array(tools)) = message.pointer_mut("/result/tools") {
        tools.retain(|tool| tool["name"].as_str().is_some_and(|name| name != "delete"));
    }
    if let Some(Value::Object(tools)) = message.pointer_mut("/result/capabilities/tools") {
        tools.remove("listChanged");
    }
    if message["result"]["tools"].is_array() || message["result"]["capabilities"].is_object() {
        message["result"]["cacheScope"] = Value::Null;
        message["result"]["ttlMs"] = Value::Null;
    }
    message
}

/// Returns valid JSON as one body, line or event.
fn framed(framing: Framing, json: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(json);
    match framing {
        Framing::Json => json.to_vec(),
        Framing::Lines => format!("{}\n", text.replace('\n', " ")).into(),
        Framing::Events => format!("data:{}\n\n", text.replace(['\r', '\n'], "\r\ndata:")).into(),
    }
}

fn observe(framing: Framing, data: &[u8], piece_bytes: usize) -> Vec<Seen> {
    let mut observer = Observer::new(framing);
    let mut all = Vec::new();
    for piece in data.chunks(piece_bytes) {
        observer.push(piece, |seen| all.push(seen));
    }
    all
}
