//! A fleet that was made with the README's commands runs for 400 days, and no host is touched.
//!
//! By default, three members visit a few of those days. `cargo xtask years` sets
//! `HOMING_TEST_FLEET_SIZE`, `HOMING_TEST_FLEET_DAYS` and the days per jump, `HOMING_TEST_FLEET_STEP`.
//! After a jump, each member calls the next `HOMING_TEST_FLEET_CALLS` others, so all pairs come up.

use std::time::Instant;

use homing_testing::until;
use serde_json::json;

use super::clock::{Clock, wake};
use super::{
    LOOPBACK, expose_echo, invite, open, ping, until_confirmed, until_members, until_no_warning,
    write,
};
use crate::support::{Home, relay_in};

/// The length of the default join window, and the time between the administrator's visits.
const MONTH: i64 = 30;
const SAMPLE_DAYS: [i64; 5] = [1, 30, 31, 210, 400];

fn variable(name: &str) -> Option<usize> {
    std::env::var(name).ok().map(|number| number.parse().unwrap())
}

fn up(home: &Home, flags: &[&str]) {
    home.json(&[&["up"], flags, &LOOPBACK].concat());
}

fn name(index: usize) -> String {
    format!("worker-{index}.research")
}

#[test]
fn members_outlive_their_token_and_the_token_admits_nobody_after_its_window() {
    let Some(mut clock) = Clock::new("a fleet over 400 days") else { return };
    let size = variable("HOMING_TEST_FLEET_SIZE").unwrap_or(3);
    let calls = variable("HOMING_TEST_FLEET_CALLS").unwrap_or(1);
    let step = variable("HOMING_TEST_FLEET_STEP").unwrap_or(1) as i64;
    let is_visited = |day: &i64| day % step == 0 || day % MONTH == 0;
    let days = variable("HOMING_TEST_FLEET_DAYS")
        .map_or(SAMPLE_DAYS.to_vec(), |last| (1..=last as i64).filter(is_visited).collect());
    assert!(size >= 2);

    let began = Instant::now();
    let (relay, url) = relay_in(clock.home());
    let admin = clock.home();
    up(&admin, &["--hostname", "laptop", "--relay", &url]);
    admin.json(&["fleet", "create", "research"]);
    let token = write(&admin, "token", &invite(&admin, &["--tag", "worker"]));
    let mut workers: Vec<_> = (0..size).map(|_| clock.home()).collect();
    for (index, worker) in workers.iter_mut().enumerate() {
        // On loopback every member counts as public, and would serve the DHT to all the others.
        worker.variables.push(("HOMING_DHT_SERVER", "never".into()));
        up(worker, &["--hostname", &format!("worker-{index}"), "--join", &token]);
        expose_echo(worker, &["echo"]);
    }
    workers.iter().for_each(until_confirmed);
    admin.json(&["down"]);

    for (round, &day) in days.iter().enumerate() {
        let is_visit = day % MONTH == 0;
        if is_visit {
            clock.suspend_until(day);
        } else {
            clock.step_to(day);
        }
        wake(&relay);
        call_around(day, &workers, round * calls..(round + 1) * calls);
        if is_visit {
            up(&admin, &[]);
            until_members(&admin, size + 1);
            until("the administrator's call works", || open(&admin, &name(round % size), "echo"));
            until_no_warning(&admin);
            let late = clock.home().failure(&[&["up", "--join", &token], &LOOPBACK[..]].concat());
            assert_eq!(late["code"], "invitation_invalid", "day {day}");
            admin.json(&["down"]);
            println!("day {day} after {:.0?}", began.elapsed());
        }
    }
    workers.iter().for_each(until_no_warning);
    println!("{size} members, {} jumps, in {:.0?}", days.len(), began.elapsed());
}

/// Lets all members call at the same time; the `turns` select whom.
fn call_around(day: i64, workers: &[Home], turns: std::ops::Range<usize>) {
    let size = workers.len();
    workers.iter().for_each(wake);
    std::thread::scope(|scope| {
        for (from, worker) in workers.iter().enumerate() {
            let peers = turns.clone().map(move |turn| name((from + 1 + turn % (size - 1)) % size));
            scope.spawn(move || {
                for to in peers {
                    let what = format!("worker-{from} calls {to} on day {day}");
                    until(&what, || open(worker, &to, "echo"));
                }
            });
        }
    });
}

#[test]
fn a_boot_script_with_the_first_token_still_works_after_the_window() {
    let Some(mut clock) = Clock::new("a token after its window") else { return };
    let (_relay, url) = relay_in(clock.home());
    let (admin, worker) = (clock.home(), clock.home());
    up(&admin, &["--hostname", "laptop", "--relay", &url]);
    admin.json(&["fleet", "create", "research"]);
    let token = invite(&admin, &["--tag", "worker"]);
    let boot = |home: &Home, verb| {
        let flags = [verb, "--hostname", "worker", "--join", &token];
        let started = home.json(&[&flags[..], &LOOPBACK].concat());
        assert_eq!(started["fleet"]["membership"]["tags"], json!(["worker"]));
    };
    boot(&worker, "up");
    until_confirmed(&worker);

    clock.suspend_until(2 * MONTH);
    boot(&worker, "up");
    boot(&worker, "restart");
    worker.json(&["down"]);
    boot(&worker, "up");
    ping(&admin, "worker.research");

    println!("a new host with only the key and the token gets the membership back");
    worker.json(&["down"]);
    let successor = clock.home();
    std::fs::copy(worker.path("identity.json"), successor.path("identity.json")).unwrap();
    successor
        .until_ok(&[&["up", "--hostname", "worker", "--join", &token], &LOOPBACK[..]].concat());
    ping(&successor, "laptop.research");
}
