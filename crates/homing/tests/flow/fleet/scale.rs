//! Many daemons join with one token, reach what the policy allows, and lose three members.
//!
//! `HOMING_TEST_FLEET_SIZE` sets the number of daemons and `HOMING_TEST_BINARY` the program. Run
//! with `--nocapture` to see the times.

use std::time::Instant;

use homing_testing::until;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::{
    Fleet, LOOPBACK, expose_echo, invite, member, open, set_policy, until_members, until_refused,
    wait_until_closed,
};
use crate::support::Home;

const SIZE_MIN: usize = 6;
const POLICY: &str =
    "default = 'deny'\n[[rule]]\nfrom = 'tag:worker'\nto = 'tag:worker'\nservices = ['echo']\n";

fn name(index: usize) -> String {
    format!("worker-{index}.research")
}

#[test]
fn a_fleet_joins_with_one_token_obeys_its_policy_and_drops_removed_members() {
    let size = std::env::var("HOMING_TEST_FLEET_SIZE").map_or(SIZE_MIN, |n| n.parse().unwrap());
    assert!(size >= SIZE_MIN);
    let fleet = Fleet::new();
    set_policy(&fleet.admin, POLICY);
    let token = invite(&fleet.admin, &["--tag", "worker", "--expires", "7d"]);
    let began = Instant::now();
    let mut workers: Vec<_> = (0..size).map(|i| member(&format!("worker-{i}"), &token)).collect();
    until_members(&fleet.admin, size + 1);
    println!("{size} daemons started and joined in {:.2?}", began.elapsed());
    workers.iter().for_each(|worker| expose_echo(worker, &["echo", "secret"]));

    check_all_pairs(&workers);
    until_refused(&fleet.admin, &name(0), "echo", "policy_denied");
    remove_three(&fleet.admin, &mut workers);

    until_members(&fleet.admin, size - 2);
    fleet.admin.until_json(&["audit", "log", "--kind", "fleet"], |log| {
        let entries = log["entries"].as_array().unwrap();
        let count = |event: &str| entries.iter().filter(|e| e["fact"]["event"] == event).count();
        count("admitted") > size && count("removed") == 3
    });
}

fn check_all_pairs(workers: &[Home]) {
    let (mut times, mut retries) = (Vec::new(), Vec::new());
    for (from, worker) in workers.iter().enumerate() {
        for to in (0..workers.len()).filter(|to| *to != from).map(name) {
            let began = Instant::now();
            until("the policy is applied", || {
                open(worker, &to, "echo").inspect_err(|error| retries.push(error.to_string()))
            });
            times.push(began.elapsed());
            assert!(open(worker, &to, "secret").is_err());
            until_refused(worker, &to, "secret", "policy_denied");
        }
    }
    times.sort();
    let (pairs, median, slowest) = (times.len(), times[times.len() / 2], times[times.len() - 1]);
    println!(
        "{pairs} pairs reached: median {median:.2?}, slowest {slowest:.2?}, retries {retries:?}"
    );
}

/// Removes workers 0 to 2, while worker 3 is stopped and worker 4 is suspended with open streams.
fn remove_three(admin: &Home, workers: &mut [Home]) {
    let removed: Vec<_> = workers[..3].iter().map(Home::node_id).collect();
    workers[3].kill();
    let streams_of = |worker: &Home| {
        [0, 1, 2].map(|to| until("the stream opens", || open(worker, &name(to), "echo")))
    };
    let mut streams: Vec<_> = workers[5..].iter().flat_map(streams_of).collect();
    streams.extend(
        workers[..3]
            .iter()
            .map(|worker| until("the stream opens", || open(worker, &name(5), "echo"))),
    );
    let suspended_streams = streams_of(&workers[4]);
    let suspended = Pid::from_raw(workers[4].json(&["info"])["pid"].as_i64().unwrap() as i32);
    kill(suspended, Signal::SIGSTOP).unwrap();

    let began = Instant::now();
    admin.until_ok(&["fleet", "remove", "worker-0", "worker-1.research", &removed[2]]);
    streams.iter().for_each(wait_until_closed);
    println!("{} streams closed {:.2?} after the command started", streams.len(), began.elapsed());

    let until_informed = |worker: &Home| {
        worker.until_json(&["fleet", "show"], |fleet| {
            fleet["removals"].as_array().unwrap().len() == 3
        });
    };
    let began = Instant::now();
    kill(suspended, Signal::SIGCONT).unwrap();
    suspended_streams.iter().for_each(wait_until_closed);
    until_informed(&workers[4]);
    println!("the suspended member had closed its streams {:.2?} after resuming", began.elapsed());

    let began = Instant::now();
    workers[3].start(&LOOPBACK);
    until_informed(&workers[3]);
    println!("the stopped member knew {:.2?} after its start", began.elapsed());
    assert!(open(&workers[3], &removed[0], "echo").is_err());
    until_refused(&workers[0], &name(3), "echo", "not_a_member");
    until("the stream opens", || open(&workers[3], &name(4), "echo"));
}
