//! An MCP client by URL keeps its session and its work while hosts drain, restart and crash.

use std::net::TcpStream;
use std::process::{Command, Stdio};

use homing_testing::{ReservedPort, until};
use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, member, text};
use crate::flow::mcp_bridge::{Client, Response, call, request};
use crate::flow::python::script;
use crate::support::{Home, Running};

const TAG: &str = "tag:worker";
const ONE: &str = "one.research";

/// A member, and the `mcp_replica.py` that it exposes.
struct Worker {
    name: &'static str,
    home: Home,
    port: ReservedPort,
    server: Option<Running>,
}

impl Worker {
    fn new(fleet: &Fleet, name: &'static str, flags: &[&str]) -> Self {
        let home = member(name, &invite(&fleet.admin, &["--tag", "worker"]));
        let mut worker = Self { name, home, port: ReservedPort::any(), server: None };
        worker.start_server();
        let address = worker.port.address().to_string();
        worker.home.json(&[&["expose", &address, "--name", "notes", "--http"], flags].concat());
        let any = client(fleet, TAG);
        until("the member serves", || tool(&any, "state")["name"] == name);
        worker
    }

    fn start_server(&mut self) {
        self.server = None;
        let mut python = Command::new("python3");
        python.arg("-IS").arg(script("mcp_replica.py")).stderr(Stdio::null());
        python.args([self.name, &self.port.address().port().to_string()]);
        self.server = Some(Running(python.spawn().unwrap()));
        until("the server listens", || TcpStream::connect(self.port.address()).is_ok());
    }

    /// Begins a drain, and waits until new work goes elsewhere.
    fn drain(&self, fleet: &Fleet) -> Running {
        let mut drain = self.home.command(&["drain", "--grace", "10m"]);
        let running = Running(drain.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
        let any = client(fleet, TAG);
        until("the drain begins", || (0..8).all(|_| tool(&any, "state")["name"] != self.name));
        running
    }
}

fn restart(home: &mut Home) {
    home.json(&["down", "--grace", "0"]);
    home.start(&LOOPBACK);
}

fn client(fleet: &Fleet, peer: &str) -> Client {
    Client::to(&fleet.admin, peer, "notes").with("authorization", "valid")
}

fn session(fleet: &Fleet, peer: &str) -> Client {
    let session = client(fleet, peer).open_session();
    session.post(&json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
    session
}

fn ask(client: &Client, method: &str, params: Value) -> Value {
    client.post(&request(1, method, params)).last().unwrap_or_default()["result"].take()
}

fn tool(client: &Client, name: &str) -> Value {
    ask(client, "tools/call", json!({ "name": name }))
}

fn heard(feed: &mut Response) -> String {
    text(&feed.next().unwrap()["params"]["data"])
}

#[test]
fn new_calls_leave_a_draining_member_and_running_work_stays() {
    let fleet = Fleet::new();
    let one = Worker::new(&fleet, "one", &[]);
    let session = session(&fleet, TAG);
    ask(&session, "logging/setLevel", json!({ "level": "debug" }));
    let before = tool(&session, "state");
    let task = tool(&session, "task")["task"].take();
    let mut feed = session.send("GET", "");
    assert_eq!(heard(&mut feed), "one listens");
    let mut old_call = session.post(&call(2, "ask"));
    let old_question = old_call.next().unwrap();
    let _two = Worker::new(&fleet, "two", &[]);
    let _drain = one.drain(&fleet);

    assert_eq!(session.with("authorization", "expired").post(&call(3, "state")).status, 401);
    let states = std::thread::scope(|scope| {
        [(); 6].map(|()| scope.spawn(|| tool(&session, "state"))).map(|it| it.join().unwrap())
    });
    assert!(states.iter().all(|state| *state == states[0]), "{states:?}");
    assert_eq!(states[0]["told"], before["told"]);
    tool(&session, "tell");
    assert_eq!([heard(&mut feed), heard(&mut feed)], ["two listens", "two tells"]);
    assert_eq!(ask(&session, "tasks/get", task), json!({ "name": "one", "found": true }));

    let mut new_call = session.post(&call(4, "ask"));
    assert_eq!(new_call.session, Some(text(&before["session"])));
    let new_question = new_call.next().unwrap();
    for (name, mut call, question) in
        [("one", old_call, old_question), ("two", new_call, new_question)]
    {
        assert_eq!(session.post(&json!({ "id": question["id"], "result": name })).status, 202);
        let expected = json!({ "name": name, "reply": { "id": 0, "result": name } });
        assert_eq!(call.next().unwrap()["result"], expected);
    }
    assert_eq!(session.send("DELETE", "").status, 200);
    assert_eq!(session.post(&call(5, "state")).status, 404);
}

#[test]
fn a_session_outlasts_its_daemon_and_its_server_and_no_call_runs_twice() {
    let fleet = Fleet::new();
    let mut one = Worker::new(&fleet, "one", &[]);
    for peer in [ONE, TAG] {
        let ended = session(&fleet, peer);
        tool(&ended, "end");
        assert_eq!(ended.post(&call(2, "state")).status, 404);
        let idle = session(&fleet, peer);
        let session = session(&fleet, peer);
        let before = tool(&session, "state");
        let mut feed = session.send("GET", "");
        assert_eq!(heard(&mut feed), "one listens");
        let mut cut = session.post(&call(3, "hang"));
        cut.next().unwrap();

        restart(&mut one.home);
        assert_eq!(cut.next().unwrap()["error"]["data"]["code"], "stream_broken");
        assert_eq!(heard(&mut feed), "one listens");
        let after = tool(&session, "state");
        assert!(after["session"] == before["session"] && after["hangs"] == 1, "{after}");
        assert_eq!(tool(&idle, "state")["name"], "one");

        let error = session.post(&call(4, "crash")).next().unwrap();
        assert!(error["id"] == 4 && error["error"]["data"]["code"] == "stream_broken", "{error}");
        one.start_server();
        assert_eq!(heard(&mut feed), "one listens");
        assert_eq!(tool(&session, "state")["told"], before["told"]);
        assert_eq!(tool(&idle, "state")["told"], before["told"]);
        assert_eq!(ended.post(&call(5, "state")).status, 404);
    }
}

#[test]
fn subscriptions_follow_a_crash_and_do_not_hold_the_callers_stop() {
    let fleet = Fleet::new();
    let mut one = Worker::new(&fleet, "one", &[]);
    let session = session(&fleet, TAG);
    let mut stateless = client(&fleet, TAG).post(&request(1, "subscriptions/listen", json!({})));
    stateless.next().unwrap();
    let mut feeds = [stateless, session.send("GET", "")];
    assert_eq!(feeds.each_mut().map(heard), ["one listens"; 2]);
    let _two = Worker::new(&fleet, "two", &[]);
    one.home.kill();
    assert_eq!(feeds.each_mut().map(heard), ["two listens"; 2]);
    assert_eq!(tool(&session, "state")["name"], "two");
    let mut down = Running(
        fleet
            .admin
            .command(&["down", "--grace", "10m"])
            .stderr(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    );
    until("the caller stops", || down.0.try_wait().unwrap());
}

#[test]
fn work_is_found_after_the_callers_restart_and_at_a_draining_host() {
    let mut fleet = Fleet::new();
    let one = Worker::new(&fleet, "one", &[]);
    let any = client(&fleet, TAG);
    let id = any.initialize().session.unwrap();
    let task = tool(&any, "task");
    let a2a = ask(&any, "message/send", json!({}));
    let mut questions = [(); 4].map(|()| tool(&any, "question")).into_iter();
    let _two = Worker::new(&fleet, "two", &[]);
    let found = json!({ "name": "one", "found": true });
    let mut check = |client: &Client| {
        for _ in 0..2 {
            assert_eq!(ask(client, "tasks/get", json!({ "taskId": task["taskId"] })), found);
            assert_eq!(ask(client, "tasks/get", json!({ "id": a2a["id"] })), found);
        }
        let state = questions.next().unwrap()["requestState"].take();
        let answer = json!({ "name": "question", "requestState": state });
        assert_eq!(ask(client, "tools/call", answer), found);
    };
    check(&any);

    restart(&mut fleet.admin);
    let any = client(&fleet, TAG);
    for name in ["one", "two"] {
        until("the member is known", || tool(&any, "state")["name"] == name);
    }
    check(&any);
    for _ in 0..2 {
        assert_eq!(tool(&any.with("mcp-session-id", &id), "state")["session"], id);
        let message = json!({ "message": { "contextId": a2a["contextId"] } });
        assert_eq!(ask(&any, "message/send", message), found);
    }
    assert_eq!(ask(&any, "tasks/get", json!({ "taskId": "other" }))["found"], false);

    tool(&client(&fleet, ONE), "state");
    let _drain = one.drain(&fleet);
    check(&any);
    check(&client(&fleet, ONE));
}

#[test]
fn a_sticky_service_reports_a_lost_session() {
    let fleet = Fleet::new();
    let mut one = Worker::new(&fleet, "one", &["--sticky"]);
    let sessions = [ONE, TAG].map(|peer| session(&fleet, peer));
    one.start_server();
    assert_eq!(sessions.map(|session| session.post(&call(2, "state")).status), [404; 2]);
}

mod timed {
    use nix::sys::signal::Signal;

    use super::*;
    use crate::flow::stream_failures::signal;

    #[test]
    fn a_poll_waits_for_a_member_that_has_only_paused() {
        let fleet = Fleet::new();
        let one = Worker::new(&fleet, "one", &[]);
        let any = client(&fleet, TAG);
        let task = json!({ "taskId": tool(&any, "task")["taskId"] });
        let _two = Worker::new(&fleet, "two", &[]);
        signal(&one.home, Signal::SIGSTOP);
        fleet.admin.until_json(&["status", ONE], |it| it["peers"][0]["presence"] == "offline");
        let polled = std::thread::scope(|scope| {
            let poll = scope.spawn(|| ask(&any, "tasks/get", task));
            std::thread::sleep(std::time::Duration::from_millis(300));
            signal(&one.home, Signal::SIGCONT);
            poll.join().unwrap()
        });
        assert_eq!(polled, json!({ "name": "one", "found": true }));
    }

    #[test]
    fn a_call_with_numbered_events_gets_its_result_after_its_daemon_restarts() {
        let fleet = Fleet::new();
        let mut one = Worker::new(&fleet, "one", &[]);
        let mut running = session(&fleet, ONE).post(&call(7, "resumable"));
        running.next().unwrap();
        restart(&mut one.home);
        assert_eq!(running.next().unwrap()["result"]["name"], "one");
    }
}
