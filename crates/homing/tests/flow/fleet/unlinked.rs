//! The features that are older than fleets, between ordinary members that have never been linked.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use super::*;
use crate::flow::dns::dig;
use crate::flow::messages::{receive, texts};
use crate::support::Running;

/// A fleet with a token for the tag `planner` and one for `worker`.
struct Members {
    fleet: Fleet,
    planners: String,
    workers: String,
}

impl Members {
    fn new() -> Self {
        let fleet = Fleet::new();
        let [planners, workers] =
            ["planner", "worker"].map(|tag| invite(&fleet.admin, &["--tag", tag]));
        Self { fleet, planners, workers }
    }

    fn planner(&self, settings: &[&str]) -> Home {
        let mut home = Home::new();
        self.start_planner(&mut home, settings);
        home
    }

    fn start_planner(&self, home: &mut Home, settings: &[&str]) {
        let mut args = vec!["--hostname", "planner", "--join", &self.planners];
        args.extend(settings.iter().flat_map(|setting| ["--set", setting]));
        home.start(&[&args[..], &LOOPBACK].concat());
        until_state(home, "member");
    }

    /// Starts a worker with a new key, and waits until the fleet gives it the name.
    fn worker(&self, name: &str) -> Home {
        let home = member(name, &self.workers);
        let (full_name, id) = (format!("{name}.research"), home.node_id());
        self.fleet.admin.until_json(&["resolve", &full_name], |found| found["node_id"] == id);
        home
    }

    /// Starts and stops a worker.
    fn stopped_worker(&self, name: &str) -> Home {
        let home = self.worker(name);
        home.json(&["down"]);
        home
    }
}

/// Starts a command that follows messages, and returns the texts that it prints.
fn follow(home: &Home, args: &[&str]) -> (Running, impl Iterator<Item = String> + use<>) {
    let mut command = home.command(&[args, &["--json", "--timeout", "100s"]].concat());
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let body = |line: String| text(&serde_json::from_str::<Value>(&line).unwrap()["text"]);
    (Running(child), lines.map(Result::unwrap).map(body))
}

#[test]
fn a_message_for_a_tag_that_is_offline_goes_to_the_first_member_that_starts() {
    let members = Members::new();
    let _stopped = members.stopped_worker("worker-1");
    let planner = members.planner(&[]);
    assert_eq!(planner.json(&["send", "tag:worker", "job"])["state"], "waiting");
    assert_eq!(texts(&receive(&members.worker("worker-2"), 1)), ["job"]);
}

#[test]
fn waiting_messages_follow_a_name_to_its_next_holder_also_after_the_sender_was_away() {
    let members = Members::new();
    let _first = members.stopped_worker("worker");
    let mut planner = members.planner(&[]);
    planner.json(&["send", "worker", "one"]);
    planner.json(&["send", "worker.research", "two"]);
    let second = members.worker("worker");
    assert_eq!(texts(&receive(&second, 2)), ["one", "two"]);

    second.json(&["down"]);
    planner.json(&["send", &second.node_id(), "for this key"]);
    planner.json(&["send", "worker", "three"]);
    planner.kill();
    let third = members.worker("worker");
    members.start_planner(&mut planner, &[]);
    assert_eq!(texts(&receive(&third, 1)), ["three"]);
    let left = planner.until_json(&["outbox"], |list| list["messages"][1].is_null());
    assert_eq!(left["messages"][0]["to"]["node_id"], second.node_id());
}

#[test]
fn a_stop_delivers_what_it_can_and_says_what_is_left() {
    let members = Members::new();
    let (worker, _away) = (members.worker("worker"), members.stopped_worker("away"));
    let mut planner = members.planner(&[]);
    planner.json(&["send", "away", "later"]);
    let file = write(&planner, "result.txt", &"x".repeat(8 << 20));
    planner.json(&["send", "worker", "--file", &file]);
    let stopped = planner.json(&["down"]);
    assert_eq!(stopped["undelivered"], 1, "{stopped}");
    assert_eq!(stopped["undelivered_to"][0]["name"], "away");
    assert_eq!(receive(&worker, 1)[0]["file"]["size_bytes"], 8 << 20);

    planner.kill();
    members.start_planner(&mut planner, &[]);
    let output = said(&planner, &["down"]);
    assert!(output.contains("1 message stays undelivered in the outbox, for away"), "{output}");
}

#[test]
fn readers_of_one_sender_follow_its_name_and_need_no_gossip() {
    let members = Members::new();
    let mut worker = members.worker("worker");
    let planner = members.planner(&["gossip.enabled=false"]);
    let (_recv, mut messages) = follow(&planner, &["recv", "-f", "--from", "worker"]);
    let (_sub, mut events) = follow(&planner, &["topic", "sub", "builds", "--from", "worker"]);
    let mut exchange = |worker: &Home, body: &str| {
        worker.until_json(&["topic", "pub", "builds", body], |sent| sent["peers"] == 1);
        assert_eq!(events.next().unwrap(), body);
        worker.json(&["send", "planner", body]);
        assert_eq!(messages.next().unwrap(), body);
    };
    exchange(&worker, "first");
    worker.kill();
    exchange(&members.worker("worker"), "second");
}

#[test]
fn a_denied_subscription_names_the_policy() {
    let members = Members::new();
    set_policy(&members.fleet.admin, "default = \"deny\"\n");
    let (_worker, planner) = (members.worker("worker"), members.planner(&[]));
    let subscribe = ["topic", "sub", "builds", "--from", "worker", "--timeout", "1s"];
    let error = planner.until_error(&subscribe, "policy_denied");
    assert!(!error.to_string().contains("handshake"), "{error}");
}

#[test]
fn dns_finds_a_member_by_its_address_and_follows_its_name() {
    let members = Members::new();
    let settings = ["dns.listen=127.0.0.1:0"];
    let (mut worker, mut planner) = (members.worker("worker"), members.planner(&settings));
    let address = |home: &Home| text(&home.json(&["info"])["address"]);
    let ask = |home: &Home, question: &[&str]| {
        let server = text(&home.json(&["info"])["dns"]).parse().unwrap();
        dig(server, &[&["+short"], question].concat()).map(|answer| answer.trim().to_owned())
    };
    let first = address(&worker);
    if ask(&planner, &["SOA", "agent.internal"]).is_none() {
        return;
    }
    until("the name", || ask(&planner, &["-x", &first]).unwrap() == "worker.agent.internal.");

    ping(&planner, "worker");
    planner.kill();
    worker.kill();
    let successor = members.worker("worker");
    members.start_planner(&mut planner, &settings);
    let second = Some(address(&successor));
    until("the new holder", || ask(&planner, &["AAAA", "worker.agent.internal"]) == second);
}

#[test]
fn an_error_about_a_card_uses_the_members_name() {
    let members = Members::new();
    let worker = members.worker("worker");
    let card = worker.path("draft.json").display().to_string();
    worker.json(&["card", "init", &card]);
    worker.json(&["card", "publish", &card]);
    members.fleet.admin.until_ok(&["card", "show", "worker"]);
    worker.json(&["down"]);
    let error = members.planner(&[]).until_error(&["card", "show", "worker"], "peer_offline");
    assert!(text(&error["message"]).starts_with("worker "), "{error}");
}

#[test]
fn a_named_member_witnesses_the_log_whatever_the_policy_says_and_so_does_its_successor() {
    let members = Members::new();
    set_policy(&members.fleet.admin, "default = \"deny\"\n");
    let mut vault = members.worker("vault");
    let planner = members.planner(&["audit.witnesses=vault,planner"]);
    let until_cosigned_by = |witness: &Home| {
        let (id, proof) = (witness.node_id(), planner.path("proof.json").display().to_string());
        until("a cosignature", || {
            let is_written = planner.run(&["audit", "prove", "0", "--to", &proof]).code == 0;
            is_written && planner.json(&["verify", &proof])["cosigned"].to_string().contains(&id)
        });
    };
    until_cosigned_by(&vault);

    vault.kill();
    invite(&members.fleet.admin, &["--tag", "logged"]);
    until_health(&planner, "audit_witness_behind");
    until_cosigned_by(&members.worker("vault"));
    planner.until_json(&["status"], |status| {
        status["health"].as_array().unwrap().iter().all(|it| it["code"] != "audit_witness_behind")
    });
}
