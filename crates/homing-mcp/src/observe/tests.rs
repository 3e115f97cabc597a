use serde_json::{Value, json};

use super::*;
use crate::methods::Effect;
use crate::wire::CALL_TOOL;

fn observe(framing: Framing, text: &[u8], piece_bytes: usize) -> Vec<Seen> {
    let (mut observer, mut all) = (Observer::new(framing), Vec::new());
    for piece in text.chunks(piece_bytes) {
        observer.push(piece, |seen| all.push(Seen { bytes: 0, ..seen }));
        assert!(observer.scanner.text.len() <= TEXT_BYTES_MAX);
        assert!(observer.scanner.objects.len() <= 5);
    }
    all
}

/// A seeded generator (xorshift).
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 8) as usize % limit
    }

    fn value(&mut self, depth: usize) -> Value {
        let texts = ["tools/call", "a \"}\\", "é😀\n", "search", "{[,:"];
        match self.below(if depth == 0 { 3 } else { 7 }) {
            0 => texts[self.below(texts.len())].into(),
            1 => (self.below(9) as i64 - 4).into(),
            2 => [json!(true), json!(false), Value::Null][self.below(3)].clone(),
            3 => (0..self.below(3)).map(|_| self.value(depth - 1)).collect(),
            _ => self.object(depth - 1),
        }
    }

    fn object(&mut self, depth: usize) -> Value {
        let keys = "id method params name _meta traceparent result isError error code";
        let mut members = serde_json::Map::new();
        for key in keys.split(' ') {
            if self.below(2) == 0 {
                members.insert(key.to_owned(), self.value(depth));
            }
        }
        Value::Object(members)
    }
}

#[test]
fn the_observer_agrees_with_serde_json_in_every_framing_and_split() {
    let mut dice = Dice(33);
    for _ in 0..300 {
        let mut messages = [dice.object(2), dice.object(2)];
        messages[0]["method"] = CALL_TOOL.into();
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let expected = messages.each_ref().map(|message| Seen {
            id: message.get("id").filter(|i| i.is_string() || i.is_number()).map(Value::to_string),
            method: text(&message["method"]),
            tool: text(&message["params"]["name"]).filter(|_| message["method"] == CALL_TOOL),
            traceparent: text(&message["params"]["_meta"]["traceparent"]),
            error_code: message["error"]["code"].as_i64(),
            is_error: message["result"]["isError"] == true,
            ..Seen::default()
        });
        let [first, second] = &messages;
        let folded = format!("{first:#}").replace('\n', "\r\ndata: ");
        for (framing, text) in [
            (Framing::Json, format!("{:#}", json!(messages))),
            (Framing::Lines, format!("a log line {{\n{first}\r\n{{\"cut\n[{second}]\n")),
            (Framing::Events, format!(": {{\n\nid: 1\ndata: {folded}\r\n\r\ndata:{second}\r\r")),
        ] {
            let seen = observe(framing, text.as_bytes(), 1 + dice.below(40));
            let seen: Vec<_> = seen.into_iter().map(|seen| Seen { task: None, ..seen }).collect();
            assert_eq!(seen, expected, "{text}");
            let mut damaged = text.into_bytes();
            let at = dice.below(damaged.len());
            damaged[at] = b"\"\\{}[],\xff"[dice.below(8)];
            assert_eq!(observe(framing, &damaged, 1), observe(framing, &damaged, usize::MAX));
        }
    }
}

#[test]
fn a_large_message_is_measured_and_not_kept() {
    let params = json!({ "arguments": { "name": "x".repeat(99_000) }, "name": "n".repeat(9_000) });
    let text = json!({ "id": 1, "method": CALL_TOOL, "params": params }).to_string();
    let mut all = Vec::new();
    Observer::new(Framing::Json).push(text.as_bytes(), |seen| all.push((seen.bytes, seen.tool)));
    assert_eq!(all, [(text.len() as u64, Some("n".repeat(TEXT_BYTES_MAX)))]);
}

#[test]
fn tasks_and_refusals_are_found() {
    let one = |text: &str| observe(Framing::Json, text.as_bytes(), 3).remove(0);
    for (text, is_call, task) in [
        (r#"{"method":"SendMessage","params":{"message":{"taskId":"t"}}}"#, true, Some("t")),
        (r#"{"method":"message\/send","params":{"message":{"taskId":""}}}"#, true, None),
        (r#"{"method":"tasks/get","params":{"id":"t"}}"#, true, Some("t")),
        (r#"{"method":"tasks/get","params":{"taskId":"of MCP"}}"#, false, Some("of MCP")),
        (r#"{"id":1,"result":{"task":{"id":"t","history":[{"id":"no"}]}}}"#, false, Some("t")),
        (r#"{"statusUpdate":{"taskId":"t"}}"#, false, Some("t")),
    ] {
        let seen = one(text);
        assert_eq!((seen.is_task_call(), seen.task.as_deref()), (is_call, task), "{text}");
    }
    let refused = one(r#"{"error":{"code":-1,"data":{"homing":{"code":"c","rule":"r"}}},"id":2}"#);
    assert_eq!(refused.refusal, Some(Refusal { code: "c".into(), rule: "r".into() }));
    assert_eq!((refused.response_id(), refused.error_code), (Some("2"), Some(-1)));

    let rest = |method, path| Seen::of_rest(method, path, &HeaderMap::new()).map(|seen| seen.task);
    assert_eq!(rest("POST", "/v1/message%3Asend"), Some(None));
    assert_eq!(rest("POST", "/tasks/t%201:cancel"), Some(Some("t 1".into())));
    assert_eq!(rest("GET", "/tasks/1"), None);
}

fn seen_in(message: &Value) -> Seen {
    observe(Framing::Json, message.to_string().as_bytes(), 3).remove(0)
}

#[test]
fn the_state_of_a_task_is_found_in_every_version() {
    let status = |state| json!({ "state": state, "message": { "taskId": "no" } });
    let task = |state| json!({ "id": "t", "contextId": "c", "status": status(state) });
    let update = json!({ "taskId": "t", "status": status("TASK_STATE_REJECTED") });
    let of_mcp = |status| json!({ "taskId": "t", "status": status });
    for (message, state) in [
        (json!({ "id": 1, "result": { "task": of_mcp("working") } }), TaskState::Working),
        (json!({ "id": 1, "result": of_mcp("input_required") }), TaskState::Waiting),
        (json!({ "method": "notifications/tasks", "params": of_mcp("failed") }), TaskState::Failed),
        (json!({ "id": 1, "result": task("canceled") }), TaskState::Cancelled),
        (json!({ "id": 1, "result": { "statusUpdate": update } }), TaskState::Failed),
        (json!({ "task": task("TASK_STATE_AUTH_REQUIRED") }), TaskState::Waiting),
        (task("TASK_STATE_COMPLETED"), TaskState::Completed),
    ] {
        let seen = seen_in(&message);
        assert_eq!((seen.task.as_deref(), seen.state), (Some("t"), Some(state)), "{message}");
    }
    let order = seen_in(&json!({ "id": 1, "result": { "id": "order", "status": "failed" } }));
    assert_eq!((order.task, order.state), (None, None));
}

#[test]
fn a_request_state_has_one_handle_however_it_is_spelled() {
    let long = "x".repeat(5_000);
    let asked = format!(r#"{{"id":1,"result":{{"requestState":"{long}\u003d\/\u00e9\n"}}}}"#);
    let asked = observe(Framing::Json, asked.as_bytes(), 1).remove(0);
    for (end, is_same) in [("=/é\n", true), ("=/én", false), ("+/é\n", false)] {
        let params = json!({ "name": "a", "requestState": format!("{long}{end}") });
        let answer = seen_in(&json!({ "id": 2, "method": CALL_TOOL, "params": params }));
        assert_eq!(answer.effect(), Effect::Continues);
        assert_eq!(answer.handles().eq(asked.handles()), is_same, "{end}");
    }
}

#[test]
fn only_what_the_table_ties_to_a_method_makes_it_continue() {
    for (method, params, effect) in [
        (CALL_TOOL, json!({ "taskId": "t", "requestState": null }), Effect::Starts),
        ("tools/list", json!({ "requestState": "s" }), Effect::Reads),
        ("SendMessage", json!({ "message": { "contextId": "c" } }), Effect::Starts),
        ("SendMessage", json!({ "message": { "taskId": "t" } }), Effect::Continues),
        ("acme/run", json!({ "taskId": "t" }), Effect::Starts),
    ] {
        let seen = seen_in(&json!({ "id": 1, "method": method, "params": params }));
        assert_eq!(seen.effect(), effect, "{method} {params}");
    }
}
