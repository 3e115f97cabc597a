//! Whatever is about to end is announced, with a command that prevents it.

use std::fs::{File, read_to_string};

use homing_testing::until;

use super::clock::Clock;
use super::{
    Fleet, LOOPBACK, invite, ping, set_policy, text, until_confirmed, until_members,
    until_no_warning, until_state,
};
use crate::support::{Home, Running, agent, relay_in};

fn start(home: &mut Home, flags: &[&str]) {
    home.start(&[flags, &LOOPBACK].concat());
}

/// Waits for a warning in `status`, `doctor` and the log, and returns its text.
#[track_caller]
fn until_warned(home: &Home, code: &str) -> String {
    let item = until(code, || {
        let status = home.json(&["status"]);
        let found = status["health"].as_array().unwrap().iter().find(|item| item["code"] == code);
        found.cloned().ok_or(status)
    });
    let title = text(&item["title"]);
    until("doctor reports it", || home.run(&["doctor"]).stdout.contains(code));
    until("it is logged", || read_to_string(home.path("run.log")).unwrap().contains(&title));
    text(&item["text"])
}

/// Runs the `fleet extend` command in a warning's text.
fn extend(admin: &Home, warning: &str) {
    let command = &warning[warning.find("fleet extend").unwrap()..];
    let words: Vec<_> = command.split(';').next().unwrap().split(' ').collect();
    admin.json(&words);
}

#[test]
fn the_key_holder_and_the_members_are_warned_before_and_after_an_invitation_ends() {
    let Some(mut clock) = Clock::new("warnings about an invitation") else { return };
    let (_relay, url) = relay_in(clock.home());
    let (mut admin, mut worker) = (clock.home(), clock.home());
    start(&mut admin, &["--hostname", "laptop", "--relay", &url]);
    admin.json(&["fleet", "create", "research"]);
    start(
        &mut worker,
        &["--hostname", "worker", "--join", &invite(&admin, &["--expires", "100d"])],
    );
    until_members(&admin, 2);
    ping(&worker, "laptop.research");
    until_no_warning(&admin);
    set_policy(&admin, "default = 'allow'\n[[rule]]\nfrom = '*'\nto = '*'\nservices = ['tun']");
    for home in [&admin, &worker] {
        let log = || read_to_string(home.path("run.log")).unwrap();
        until("the policy is logged", || log().contains("fleet research: policy version 2"));
    }
    let mut listen = admin.command(&["events", "--json"]);
    let _events =
        Running(listen.stdout(File::create(admin.path("events")).unwrap()).spawn().unwrap());
    let has_event =
        |kind: &str| read_to_string(admin.path("events")).unwrap().contains(&format!("\"{kind}\""));
    until("the subscription is open", || {
        invite(&admin, &[]);
        has_event("fleet_invitation_created")
    });

    clock.suspend_until(100 - 32);
    assert!(until_warned(&admin, "fleet_members_ending").contains("1 member"));
    until("the warning is an event", || has_event("fleet_warning"));
    assert!(
        admin.run(&["metrics"]).stdout.contains("\nhoming_fleet_members_end_timestamp_seconds{")
    );
    let own_end = "\nhoming_fleet_membership_end_timestamp_seconds{";
    assert!(worker.run(&["metrics"]).stdout.contains(own_end));
    until_no_warning(&worker);

    clock.suspend_until(90);
    assert!(until_warned(&worker, "fleet_invitation_expiring").contains("fleet extend"));

    clock.suspend_until(101);
    assert!(until_warned(&admin, "fleet_members_ended").contains("fleet extend"));
    let advice = until_warned(&worker, "fleet_membership_ended");
    extend(&admin, &advice);
    until_state(&worker, "member");
    extend(&admin, &advice.replace("--expires", "--window"));
    until_confirmed(&worker);
    until_no_warning(&worker);
    until_no_warning(&admin);
    until("the end of the warning is an event", || has_event("fleet_warning_cleared"));
    assert!(!worker.run(&["metrics"]).stdout.contains(own_end));
}

#[test]
fn a_join_says_so_if_nobody_confirms_it() {
    let mut fleet = Fleet::new();
    let token = invite(&fleet.admin, &[]);
    let is_warned = |name: &str| {
        let joined = agent(name, &fleet.url).run(&["fleet", "join", &token]);
        assert_eq!(joined.code, 0, "{}", joined.stderr);
        joined.stderr.contains("nobody has confirmed this member")
    };

    // A signer that is slow on a busy machine counts as absent.
    let mut names = (0..).map(|number| format!("early-{number}"));
    until("a join is confirmed in time", || !is_warned(&names.next().unwrap()));
    fleet.admin.kill();
    assert!(is_warned("late"));
}

#[test]
fn an_unconfirmed_member_warns_until_a_key_holder_comes_online() {
    let Some(mut clock) = Clock::new("warnings about a confirmation") else { return };
    let (_relay, url) = relay_in(clock.home());
    let (mut admin, mut worker) = (clock.home(), clock.home());
    let flags = ["--hostname", "laptop", "--relay", &url];
    start(&mut admin, &flags);
    admin.json(&["fleet", "create", "research"]);
    let token = invite(&admin, &[]);
    admin.kill();
    start(&mut worker, &["--hostname", "worker", "--join", &token]);
    until_state(&worker, "member");

    clock.suspend_until(2);
    assert!(until_warned(&worker, "fleet_unconfirmed").contains("ends at"));
    start(&mut admin, &flags);
    until_confirmed(&worker);
    until_no_warning(&worker);
}
