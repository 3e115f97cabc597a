//! Messages to members that are reclaimed, and to a tag.

use super::*;
use crate::flow::messages::{receive, texts};

const POLICY: &str = "default = \"allow\"\n";

#[test]
fn an_unread_message_and_file_reach_a_successor_that_has_only_the_key() {
    let fleet = Fleet::new();
    set_policy(&fleet.admin, POLICY);
    let token = invite(&fleet.admin, &["--tag", "worker"]);
    let mut worker = member("worker-1", &token);
    ping(&fleet.admin, "worker-1.research");
    let file = write(&fleet.admin, "report.txt", "the report");
    let sent = [&["the job"][..], &["--file", &file]].map(|body| {
        let send = ["send", "worker-1.research", "--wait", "--timeout", "2m"];
        fleet.admin.json(&[&send[..], body].concat())["id"].take()
    });
    assert_eq!(fleet.admin.json(&["outbox"])["messages"], Value::Array(vec![]));

    worker.kill();
    let mut successor = worker.with_same_key();
    successor.start(&[&["--hostname", "worker-1", "--join", &token], &LOOPBACK[..]].concat());
    let received = receive(&successor, 2);
    assert_eq!([&received[0]["id"], &received[1]["id"]], [&sent[0], &sent[1]]);
    let path = text(&received[1]["file"]["path"]);
    assert_eq!(std::fs::read_to_string(path).unwrap(), "the report");
}

#[test]
fn kept_events_wait_for_a_successor_that_has_only_the_key() {
    let Fleet { admin, .. } = &Fleet::new();
    let token = invite(admin, &[]);
    let mut worker = member("worker", &token);
    let keep = serde_json::json!({"topic": "builds", "keep": true});
    worker.request("/v1/topics/keep", Some(&keep)).unwrap();
    admin.until_ok(&["send", "worker", "hello", "--wait"]);
    admin.until_json(&["topic", "list"], |it| it["subscribers"][0].is_object());
    worker.kill();
    admin.json(&["topic", "pub", "builds", "green"]);

    let mut successor = worker.with_same_key();
    successor.start(&[&["--hostname", "worker", "--join", &token], &LOOPBACK[..]].concat());
    admin.until_json(&["outbox"], |it| it["messages"][0]["why"] == "not_subscribed");
    let event = successor.json(&["topic", "sub", "builds", "--keep", "-c", "1", "--timeout", "1m"]);
    assert_eq!(event["text"], "green");
}

#[test]
fn a_message_to_a_tag_goes_to_the_one_member_that_the_result_names() {
    let fleet = Fleet::new();
    set_policy(&fleet.admin, POLICY);
    let token = invite(&fleet.admin, &["--tag", "worker"]);
    let nobody = fleet.admin.failure(&["send", "tag:worker", "too early"]);
    assert!(nobody["hint"].is_string(), "{nobody}");
    assert_eq!(fleet.admin.json(&["outbox"])["messages"], Value::Array(vec![]));

    let workers = [member("worker-1", &token), member("worker-2", &token)];
    ping(&fleet.admin, "worker-1.research");
    ping(&fleet.admin, "worker-2.research");
    let ids = workers.each_ref().map(Home::node_id);
    let mut jobs = [Vec::new(), Vec::new()];
    until("each worker has got a job", || {
        let job = format!("job {}", jobs[0].len() + jobs[1].len());
        let sent = fleet.admin.until_ok(&["send", "tag:worker", &job, "--wait", "--timeout", "2m"]);
        jobs[ids.iter().position(|id| sent["to"]["node_id"] == *id).unwrap()].push(job);
        jobs.iter().all(|own| !own.is_empty())
    });
    for (worker, own) in workers.iter().zip(&jobs) {
        assert_eq!(texts(&receive(worker, own.len())), *own);
        assert_eq!(worker.run(&["recv", "--json"]).stdout, "");
    }
}
