//! Dozens of members that have never met make their first calls at the same moment.

use std::net::TcpListener;
use std::sync::Barrier;
use std::thread;

use homing_testing::web::{Client, Server};

use super::{Fleet, LOOPBACK, invite, text, until_members};
use crate::support::Home;

const WORKERS: usize = 48;

struct Member {
    home: Home,
    server: Server,
}

impl Member {
    fn start(name: &str, token: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let web = format!("web={}", listener.local_addr().unwrap());
        let server = Server::start(name, listener);
        let flags = ["--hostname", name, "--join", token, "--expose", &web];
        let mut home = Home::new();
        home.start(&[&flags[..], &LOOPBACK].concat());
        Self { home, server }
    }

    fn client(&self) -> Client {
        Client::of_gateway(text(&self.home.json(&["info"])["gateway"]["listen"]).parse().unwrap())
    }
}

#[test]
fn every_first_call_runs_once_when_all_call_one_and_one_calls_all() {
    let fleet = Fleet::new();
    let token = invite(&fleet.admin, &["--tag", "worker"]);
    let caller = Member::start("caller", &token);
    let model = Member::start("model", &token);
    let names: Vec<_> = (0..WORKERS).map(|index| format!("worker-{index:02}")).collect();
    let workers: Vec<_> = names.iter().map(|name| Member::start(name, &token)).collect();
    until_members(&fleet.admin, WORKERS + 3);
    let mut calls = Vec::new();
    for worker in &workers {
        calls.push((caller.client(), "caller", worker.server.name()));
        calls.push((worker.client(), worker.server.name(), "model"));
    }

    let start = &Barrier::new(calls.len());
    let failures: Vec<_> = thread::scope(|scope| {
        let mut threads = Vec::new();
        for (mut client, from, to) in calls {
            threads.push(scope.spawn(move || {
                start.wait();
                let answer = client.post(&format!("/@{to}.research/web/work"), from);
                (answer.as_deref() != Ok(to)).then(|| format!("{from} to {to}: {answer:?}"))
            }));
        }
        threads.into_iter().filter_map(|thread| thread.join().unwrap()).collect()
    });

    assert!(failures.is_empty(), "{} failed:\n{}", failures.len(), failures.join("\n"));
    let mut callers = model.server.processed();
    callers.sort();
    assert_eq!(callers, names);
    for worker in &workers {
        assert_eq!(worker.server.processed(), ["caller"], "{}", worker.server.name());
    }
}
