//! Plays conversations to a ledger.

use serde_json::{Value, json};

use super::Weight::{Awaited, Idle, Unattended};
use super::limits::HELD_MAX;
use super::*;
use crate::observe::{Framing, Observer};

#[derive(Default)]
struct Host {
    ledger: Ledger<u8>,
    now: Duration,
    caller: u8,
    session: Option<u64>,
}

fn seen(message: &Value) -> Seen {
    let mut found = None;
    Observer::new(Framing::Json).push(message.to_string().as_bytes(), |seen| found = Some(seen));
    found.unwrap()
}

fn request(method: &str, params: &Value) -> Seen {
    seen(&json!({"id": 1, "method": method, "params": params}))
}

impl Host {
    fn open(&mut self, resumes: bool) -> ChannelId {
        let channel = Channel { caller: self.caller, session: self.session, ..Channel::default() };
        self.ledger.open(channel, resumes.then_some(self.now))
    }

    fn send(&mut self, method: &str, params: &Value) -> ChannelId {
        let channel = self.open(false);
        self.ledger.on_request(self.now, channel, &request(method, params));
        channel
    }

    fn answer(&mut self, channel: ChannelId, result: &Value) {
        self.ledger.on_response(self.now, channel, &seen(&json!({"id": 1, "result": result})));
    }

    fn call(&mut self, method: &str, params: &Value, result: &Value) {
        let channel = self.send(method, params);
        self.answer(channel, result);
        self.ledger.close(self.now, channel);
    }

    fn start(&mut self, task: &str) {
        let result = json!({"task": {"taskId": task, "status": "working"}});
        self.call("tools/call", &json!({"name": "report"}), &result);
    }

    fn poll(&mut self, task: &str, status: &str) {
        let result = json!({"taskId": task, "status": status});
        self.call("tasks/get", &json!({"taskId": task}), &result);
    }

    fn after(&mut self, seconds: u64) -> Vec<Weight> {
        self.now += Duration::from_secs(seconds);
        self.ledger.unfinished(self.now).iter().map(|item| item.weight).collect()
    }
}

#[test]
fn a_request_is_awaited_until_its_response_and_a_subscription_or_ping_never() {
    let mut host = Host::default();
    let call = host.send("tools/call", &json!({"name": "work"}));
    host.send("subscriptions/listen", &json!({}));
    host.send("ping", &json!({}));
    host.ledger.on_response(host.now, call, &request("elicitation/create", &json!({})));
    assert_eq!(host.after(9_999), [Awaited, Idle]);
    host.answer(call, &json!({}));
    assert_eq!(host.after(0), [Idle]);
}

#[test]
fn a_task_is_awaited_until_its_result_has_been_collected() {
    let mut host = Host::default();
    host.start("a");
    host.poll("a", "completed");
    assert_eq!(host.after(1), [Awaited]);
    host.call("tasks/result", &json!({"taskId": "a"}), &json!({"content": []}));
    host.poll("a", "completed");
    host.start("b");
    let with_result = json!({"taskId": "b", "status": "completed", "result": {"content": []}});
    host.call("tasks/get", &json!({"taskId": "b"}), &with_result);
    assert_eq!(host.after(0), []);
    assert!(host.ledger.holds(7, &Handle::Task("a".into())));
}

#[test]
fn a_task_that_nobody_attends_to_is_reported_but_not_awaited() {
    let mut host = Host::default();
    host.start("a");
    assert_eq!(host.after(30), [Unattended]);
    host.poll("a", "working");
    assert_eq!(host.after(30), [Awaited], "its client is only slow");
    host.poll("a", "input_required");
    assert_eq!(host.after(59), [Awaited]);
    host.poll("a", "input_required");
    assert_eq!(host.after(2), [Unattended]);
    host.call("tasks/update", &json!({"taskId": "a", "inputResponses": {}}), &json!({}));
    assert_eq!(host.after(1), [Awaited]);
    assert_eq!(host.after(100_000), []);
    let slow = json!({"taskId": "b", "status": "working", "pollIntervalMs": 20_000});
    host.call("tools/call", &json!({}), &slow);
    assert_eq!(host.after(30), [Awaited]);
}

#[test]
fn a_streamed_task_counts_once_and_outlasts_its_stream() {
    let mut host = Host::default();
    let task = |state| json!({"id": "a", "contextId": "c", "status": {"state": state}});
    let channel = host.send("message/stream", &json!({"message": {}}));
    host.answer(channel, &task("working"));
    assert_eq!(host.after(600), [Awaited]);
    host.ledger.close(host.now, channel);
    assert_eq!(host.after(1), [Awaited]);
    let next = request("message/send", &json!({"message": {"contextId": "c"}}));
    assert_eq!(host.ledger.admission(0, &next), Admission::Refused);
    host.call("tasks/get", &json!({"id": "a"}), &task("completed"));
    assert_eq!(host.after(0), []);
    assert!(host.ledger.holds(0, &Handle::Context("c".into())));
}

#[test]
fn a_question_admits_one_second_round() {
    let mut host = Host::default();
    let params = json!({"name": "ask", "requestState": "s", "inputResponses": {}});
    let second = request("tools/call", &params);
    assert_eq!(host.ledger.admission(0, &second), Admission::Refused);
    let question = json!({"resultType": "input_required", "requestState": "s"});
    host.call("tools/call", &json!({"name": "ask"}), &question);
    assert_eq!(host.after(1), [Awaited]);
    assert_eq!(host.ledger.admission(0, &second), Admission::Needed);
    assert!(host.ledger.answers_question(0, &second) && !host.ledger.answers_question(1, &second));
    host.call("tools/call", &params, &json!({}));
    assert_eq!(host.after(0), []);
    assert_eq!(host.ledger.admission(0, &second), Admission::Refused);
}

#[test]
fn a_call_in_a_session_can_be_resumed_or_cancelled_by_another_request() {
    let mut host = Host { session: Some(1), ..Host::default() };
    let call = host.send("tools/call", &json!({}));
    host.ledger.close(host.now, call);
    assert_eq!(host.after(1), [Awaited]);
    let resumed = host.open(true);
    assert_eq!(host.after(600), [Awaited]);
    host.answer(resumed, &json!({}));
    host.send("tools/call", &json!({}));
    host.send("notifications/cancelled", &json!({"requestId": 1}));
    host.start("a");
    assert_eq!(host.after(0), [Idle, Awaited]);
    host.ledger.end_session(0, 1);
    assert_eq!(host.after(0), [Idle]);
}

#[test]
fn a_caller_can_neither_take_nor_push_out_the_task_of_another() {
    let mut host = Host::default();
    host.start("a");
    host.caller = 1;
    host.poll("a", "working");
    host.poll("b", "working");
    assert_eq!(host.ledger.task_owner(1, "a"), TaskOwner::Another);
    assert_eq!(host.ledger.task_owner(1, "b"), TaskOwner::Unknown);
    for number in 0..HELD_MAX {
        host.start(&number.to_string());
    }
    assert!(host.after(0).len() <= HELD_MAX);
    assert_eq!(host.ledger.task_owner(0, "a"), TaskOwner::Caller { tool: Some("report".into()) });
}

#[test]
fn a_task_that_will_be_pushed_is_awaited_until_its_last_notification() {
    let task = |state: &str| json!({"id": "t", "contextId": "c", "status": {"state": state}});
    let hook = json!({"url": "http://hooks.planner.agent.internal/"});
    let update = json!({"taskId": "t", "status": {"state": "TASK_STATE_COMPLETED"}});
    for (method, key, last) in [
        ("SendMessage", "taskPushNotificationConfig", json!({"statusUpdate": update})),
        ("message/send", "pushNotificationConfig", task("completed")),
        ("tasks/pushNotificationConfig/set", "", json!({"task": task("failed")})),
    ] {
        let mut host = Host::default();
        if key.is_empty() {
            host.call("message/send", &json!({"configuration": {}}), &task("working"));
            assert_eq!(host.after(30), [Unattended]);
            host.call(method, &json!({"taskId": "t", "pushNotificationConfig": hook}), &hook);
        } else {
            host.call(method, &json!({"configuration": {key: hook}}), &task("working"));
        }
        host.ledger.on_push(host.now, &seen(&task("working")));
        assert_eq!(host.after(3_600), [Awaited], "{method}");
        host.ledger.on_push(host.now, &seen(&last));
        assert_eq!(host.after(1), [Awaited], "the notification is on its way");
        assert_eq!(host.after(2), []);
    }
}
