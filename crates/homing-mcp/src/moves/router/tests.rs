use serde_json::{Value, json};

use super::*;

fn request(id: u32, method: &str, params: Value) -> Message {
    Message::new(&json!({ "id": id, "method": method, "params": params }))
}

fn call(id: u32, method: &str) -> Message {
    request(id, method, json!({}))
}

fn answer(router: &mut Router, leg: u32, id: u32, result: Value) {
    router.handle_output(leg, Message::new(&json!({ "id": id, "result": result }))).unwrap();
}

fn broken() -> ApiError {
    ApiError::new(Code::StreamBroken, "gone")
}

/// Lists the outputs as `RECEIVER:ID`, with `!` for an error.
fn outputs(router: &mut Router) -> String {
    let id = |message: Message| {
        let mark = if message.has(Part::Error) { "!" } else { "" };
        format!("{}{mark}", message.to_value()["id"])
    };
    let texts = std::iter::from_fn(|| router.poll_output()).map(|output| match output {
        Output::Client(message) => format!("client:{}", id(message)),
        Output::Server(leg, outgoing) => format!("{leg}:{}", id(outgoing.message)),
        Output::Close(leg) => format!("{leg}:close"),
    });
    texts.collect::<Vec<_>>().join(" ")
}

/// Returns a router whose first leg has got these requests, with IDs from 0.
fn after(methods: &[&str]) -> Router {
    let mut router = Router::new(true);
    router.handle_opened(false);
    for (id, method) in (0..).zip(methods) {
        router.handle_input(call(id, method));
    }
    outputs(&mut router);
    router
}

#[test]
fn new_calls_move_while_a_running_call_and_its_question_stay() {
    let mut router = after(&["initialize", "tools/call"]);
    answer(&mut router, 0, 0, json!({}));
    router.handle_left(0);
    router.handle_input(call(2, "tools/call"));
    router.handle_opened(false);
    assert_eq!(outputs(&mut router), "client:0 1:0");
    answer(&mut router, 1, 0, json!({}));
    assert_eq!(outputs(&mut router), "1:2");
    for leg in [0, 1] {
        router.handle_output(leg, call(7, "elicitation/create")).unwrap();
    }
    assert_eq!(outputs(&mut router), r#"client:7 client:"homing-1-7""#);
    for id in [json!("homing-1-7"), json!(7)] {
        router.handle_input(Message::new(&json!({ "id": id, "result": {} })));
    }
    answer(&mut router, 0, 1, json!({}));
    assert_eq!(outputs(&mut router), "1:7 0:7 client:1 0:close");
}

#[test]
fn polls_and_answers_pass_the_calls_that_wait_for_a_successor() {
    let mut router = after(&["tools/call", "tools/call"]);
    answer(&mut router, 0, 0, json!({ "taskId": "t" }));
    answer(&mut router, 0, 1, json!({ "requestState": "s" }));
    router.handle_left(0);
    router.handle_input(call(2, "tools/call"));
    router.handle_input(request(3, "tasks/get", json!({ "taskId": "t" })));
    router.handle_input(request(4, "tools/call", json!({ "requestState": "s" })));
    assert_eq!(outputs(&mut router), "client:0 client:1 0:3 0:4");
    router.handle_input(Message::cancellation("2"));
    assert_eq!(router.waiting(), 0);
}

#[test]
fn only_what_starts_no_work_is_repeated_after_a_break() {
    let mut router = after(&["tools/call", "tools/list", "unknown", "subscriptions/listen"]);
    let acknowledgement = Message::new(&json!({
        "method": "notifications/subscriptions/acknowledged",
        "params": { "_meta": { "io.modelcontextprotocol/subscriptionId": 3 } },
    }));
    router.handle_output(0, acknowledgement.clone()).unwrap();
    router.handle_ended(0, &broken());
    router.handle_opened(false);
    assert_eq!(outputs(&mut router), "client:null client:0! client:2! 0:close 1:3 1:1");
    router.handle_output(1, acknowledgement).unwrap();
    assert_eq!(outputs(&mut router), "");
}

#[test]
fn an_unanswered_handshake_is_sent_again_in_order_and_answered_once() {
    let mut router = after(&["initialize"]);
    router.handle_input(Message::new(&json!({ "method": "notifications/initialized" })));
    router.handle_input(call(1, "tools/call"));
    outputs(&mut router);
    router.handle_unread(0, call(1, "tools/call"), &broken());
    router.handle_ended(0, &broken());
    router.handle_opened(false);
    assert_eq!(outputs(&mut router), "0:close 1:0 1:null 1:1");
    answer(&mut router, 1, 0, json!({}));
    assert_eq!(outputs(&mut router), "client:0");
}

#[test]
fn a_request_that_no_server_reads_fails_in_the_end() {
    let mut router = after(&["tools/call"]);
    for send in 1..=SENDS_MAX {
        router.handle_unread(0, call(0, "tools/call"), &broken());
        assert_eq!(outputs(&mut router), if send < SENDS_MAX { "0:0" } else { "client:0!" });
    }
}
