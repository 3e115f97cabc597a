use std::assert_matches;

use homing_mcp::wire::LISTEN;
use serde_json::Value;
use tokio::sync::mpsc::channel;

use super::*;

const START: Mono = Mono(0);
const SUBSCRIPTION_ID: &str = "io.modelcontextprotocol/subscriptionId";
const LOG_LEVEL: &str = "io.modelcontextprotocol/logLevel";
const LOG: &str = "notifications/message";
const PROGRESS_TOKEN: &str = "progressToken";

fn route(number: u64) -> Route {
    Route { number, output: channel(1).0, has_events: true }
}

/// Posts a request with ID 1 and progress token "t", and returns what the server receives.
fn post(routes: &mut Routes, number: u64, method: &str) -> Result<Value, ApiError> {
    let params = json!({ "_meta": { PROGRESS_TOKEN: "t" } });
    let mut request = Message::new(&json!({ "id": 1, "method": method, "params": params }));
    routes.on_input(&route(number), &mut request)?;
    Ok(serde_json::from_str(&request.line).unwrap())
}

/// Returns the number of the response that gets a server's message, and the message as sent.
fn output(routes: &mut Routes, value: Value) -> Option<(u64, Value)> {
    match routes.on_output(Message::new(&value))? {
        Delivery::Client(to, message) => {
            Some((to.number, serde_json::from_str(&message.line).unwrap()))
        }
        Delivery::Server(reply) => panic!("{reply:?}"),
    }
}

#[test]
fn stateless_clients_that_use_the_same_id_and_token_get_their_own_messages() {
    let mut routes = Routes::new(START, true);
    let sent = [(1, "tools/call"), (2, "tools/call"), (3, LISTEN)];
    let sent = sent.map(|(number, method)| post(&mut routes, number, method).unwrap());
    let progress = |token: &Value| json!({ "method": "notifications/progress", "params": { PROGRESS_TOKEN: token } });
    let event =
        |id: &Value| json!({ "method": "n", "params": { "_meta": { SUBSCRIPTION_ID: id } } });
    let response = |id: &Value| json!({ "id": id, "result": {} });

    let token = &sent[1]["params"]["_meta"][PROGRESS_TOKEN];
    assert_eq!(output(&mut routes, progress(token)), Some((2, progress(&json!("t")))));
    assert_eq!(output(&mut routes, event(&sent[2]["id"])), Some((3, event(&json!(1)))));
    assert_eq!(output(&mut routes, response(&sent[1]["id"])), Some((2, response(&json!(1)))));
    assert_eq!(routes.release(START, 1)[0].to_value()["params"]["requestId"], sent[0]["id"]);
    assert!(routes.release(START, 2).is_empty(), "an answered request is not cancelled");
    let request = Message::new(&json!({ "id": 1, "method": "roots/list" }));
    assert_matches!(routes.on_output(request), Some(Delivery::Server(_)));
}

#[test]
fn a_session_keeps_the_latest_notifications_until_a_stream_opens() {
    let mut routes = Routes::new(START, false);
    for n in 0..=BACKLOG_MAX {
        assert_eq!(output(&mut routes, json!({ "method": "changed", "params": n })), None);
    }
    let (sender, mut events) = channel(BACKLOG_MAX);
    routes.listen(Route { output: sender, ..route(1) }).unwrap();
    assert_eq!(
        (events.len(), &events.try_recv().unwrap().to_value()["params"]),
        (BACKLOG_MAX, &json!(1))
    );

    post(&mut routes, 2, "tools/call").unwrap();
    assert_eq!(post(&mut routes, 3, "ping").unwrap_err().code, Code::Usage);
    assert_eq!(output(&mut routes, json!({ "method": "changed" })).unwrap().0, 1);
    assert_eq!(output(&mut routes, json!({ "id": 1, "method": "roots/list" })).unwrap().0, 2);
    assert!(routes.release(START, 2).is_empty(), "a disconnection is not a cancellation");
}

#[test]
fn a_session_waits_a_day_only_for_a_client_that_was_cut_off() {
    for was_linked in [false, true] {
        let mut routes = Routes::new(START, false);
        routes.listen(route(1)).unwrap();
        routes.note_link(was_linked);
        routes.release(START, 1);
        routes.note_link(false);
        assert_eq!(routes.is_expired(START.after(SESSION_IDLE_MAX)), was_linked);
        assert!(routes.is_expired(START.after(WORK_IDLE_MAX)));
        assert!(routes.claim(START).is_some(), "it gives way at the limit");
    }
}

#[test]
fn a_session_expires_only_after_its_last_response_has_ended() {
    let mut routes = Routes::new(START, false);
    routes.listen(route(1)).unwrap();
    let later = START.after(2 * SESSION_IDLE_MAX);
    assert!(!routes.is_expired(later));
    routes.release(later, 1);
    assert!(!routes.is_expired(later.after(SESSION_IDLE_MAX / 2)));
    assert!(routes.is_expired(later.after(SESSION_IDLE_MAX)));
}

#[test]
fn pending_requests_are_limited() {
    let mut routes = Routes::new(START, true);
    let accepted = (0..2 * PENDING_MAX).filter(|_| post(&mut routes, 1, "ping").is_ok()).count();
    assert_eq!(accepted, PENDING_MAX);
    assert_eq!(routes.listen(route(2)).unwrap_err().code, Code::LimitReached);
}

#[test]
fn a_stateless_client_gets_no_notification_that_could_be_for_another() {
    let mut routes = Routes::new(START, true);
    let ask = |routes: &mut Routes, number, level: &str| {
        let params = json!({ "_meta": { LOG_LEVEL: level } });
        let mut request = Message::new(&json!({ "id": 1, "method": "m", "params": params }));
        routes.on_input(&route(number), &mut request).unwrap();
    };
    let receiver = |routes: &mut Routes, method: &str, level: &str| {
        output(routes, json!({ "method": method, "params": { "level": level } })).map(|to| to.0)
    };
    post(&mut routes, 1, "tools/call").unwrap();
    assert_eq!(receiver(&mut routes, LOG, "error"), None);
    assert_eq!(receiver(&mut routes, "notifications/resources/updated", ""), None);
    assert_eq!(receiver(&mut routes, "notifications/custom", ""), Some(1));

    ask(&mut routes, 2, "info");
    ask(&mut routes, 3, "error");
    assert_eq!(receiver(&mut routes, LOG, "info"), Some(2));
    assert_eq!(receiver(&mut routes, LOG, "error"), None);
    assert_eq!(receiver(&mut routes, "notifications/custom", ""), None);

    routes.release(START, 2);
    assert_eq!(receiver(&mut routes, LOG, "error"), None, "the cancelled call may still log");
    routes.forget_abandoned(START.after(AFTERMATH_MAX));
    assert_eq!(receiver(&mut routes, LOG, "error"), Some(3));
}

#[test]
fn a_process_outlives_its_tasks_and_questions() {
    let later = START.after(SESSION_IDLE_MAX);
    let task = |status: &str| json!({ "taskId": "t", "status": status });
    let state = json!({ "requestState": "s" });
    for (begun, method, end) in
        [(task("working"), "tasks/get", task("completed")), (state, "tools/call", json!({}))]
    {
        let mut routes = Routes::new(START, true);
        post(&mut routes, 1, "tools/call").unwrap();
        assert_eq!(routes.claim(later), None);
        output(&mut routes, json!({ "id": 1, "result": begun }));
        assert!(!routes.is_expired(later) && routes.is_expired(START.after(WORK_IDLE_MAX)));
        assert_eq!((routes.claim(START), routes.claim(later)), (None, Some((true, START))));

        let mut next = Message::new(&json!({ "id": 1, "method": method, "params": begun }));
        routes.on_input(&route(2), &mut next).unwrap();
        output(&mut routes, json!({ "id": 2, "result": end }));
        assert!(routes.is_expired(later) && routes.claim(START).is_some());
    }
}
