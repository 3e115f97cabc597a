//! Three replicas behind one tag, under steady load through the caller's gateway.

use std::net::{SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use homing_testing::load::{Call, Load, describe, failures, repeated, share_percent};
use homing_testing::web::{Client, Server};
use homing_testing::{ReservedPort, until};
use serde_json::{Value, json};

use super::{Fleet, LOOPBACK, invite, text};
use crate::support::Home;

const PATH: &str = "/@tag:worker/web/work";
const NAMES: [&str; 3] = ["worker-0", "worker-1", "worker-2"];
/// Six callers at this interval make 200 requests a second, if the machine keeps up.
const CALLERS: usize = 6;
const INTERVAL: Duration = Duration::from_millis(30);
/// The requests from which the shares of the replicas are counted.
const SAMPLE: usize = 900;

struct Replica {
    home: Home,
    server: Server,
    port: ReservedPort,
}

impl Replica {
    fn start(&mut self, token: &str) {
        let web = format!("web={}", self.port.address());
        let flags = ["--hostname", self.server.name(), "--join", token, "--expose", &web];
        self.home.start(&[&flags[..], &LOOPBACK].concat());
    }
}

/// A fleet whose administrator calls three workers.
struct Service {
    replicas: Vec<Replica>,
    token: String,
    gateway: SocketAddr,
    fleet: Fleet,
}

impl Service {
    fn start() -> Self {
        let fleet = Fleet::new();
        let token = invite(&fleet.admin, &["--tag", "worker"]);
        let mut replicas = Vec::new();
        for name in NAMES {
            let port = ReservedPort::any();
            let mut replica = Replica { home: Home::new(), server: serve(name, &port), port };
            replica.start(&token);
            replicas.push(replica);
        }
        // A relayed replica would get less than its share.
        for name in NAMES {
            fleet.admin.until_ok(&[
                "wait",
                "direct",
                &format!("{name}.research"),
                "--timeout",
                "10s",
            ]);
        }
        let gateway = text(&fleet.admin.json(&["info"])["gateway"]["listen"]).parse().unwrap();
        let service = Self { replicas, token, gateway, fleet };
        service.until_health(["ready"; 3]);
        let mut client = Client::of_gateway(gateway);
        for name in NAMES {
            until(&format!("{name} gets a request"), || client.get(PATH).as_deref() == Ok(name));
        }
        service
    }

    /// Starts the callers, of which half send GET and half POST.
    fn load(&self, phase: &str) -> Load {
        let mut load = Load::every(INTERVAL);
        for index in 0..CALLERS / 2 {
            let mut client = Client::of_gateway(self.gateway);
            load.add(&format!("{phase}-get-{index}"), move |_| client.get(PATH));
            let mut client = Client::of_gateway(self.gateway);
            load.add(&format!("{phase}-post-{index}"), move |id| client.post(PATH, id));
        }
        until_all_are_answered(&load);
        load
    }

    /// Waits until `homing services` shows the replicas in this state, and returns the service.
    #[track_caller]
    fn until_health(&self, wanted: [&str; 3]) -> Value {
        let web = |list: &Value| {
            let mut services = list["services"].as_array().unwrap().iter();
            services.find(|service| service["service"] == "web").cloned().unwrap_or_default()
        };
        web(&self.fleet.admin.until_json(&["services"], |list| {
            let service = web(list);
            let health = |name: &str| {
                let mut replicas = service["replicas"].as_array().into_iter().flatten();
                let replica = replicas.find(|replica| replica["name"].to_string().contains(name));
                replica.and_then(|replica| replica["health"].as_str())
            };
            NAMES.map(health) == wanted.map(Some)
        }))
    }

    fn processed(&self) -> Vec<String> {
        self.replicas.iter().flat_map(|replica| replica.server.processed()).collect()
    }
}

fn serve(name: &str, port: &ReservedPort) -> Server {
    Server::start(name, TcpListener::bind(port.address()).unwrap())
}

/// Waits until every caller has an answer to a new request.
#[track_caller]
fn until_all_are_answered(load: &Load) {
    let now = Instant::now();
    until("every caller gets an answer", || {
        load.each_has(|call| call.began > now && call.outcome.is_ok())
    });
}

#[track_caller]
fn finish_without_failure(load: Load) -> Vec<Call> {
    let calls = load.finish();
    let failed = failures(&calls);
    assert!(
        failed.is_empty(),
        "{} of {} failed:\n{}",
        failed.len(),
        calls.len(),
        describe(&failed)
    );
    calls
}

#[test]
fn a_killed_replica_fails_only_the_requests_that_were_sent_to_it() {
    let mut service = Service::start();
    let load = service.load("kill");
    let killed = Instant::now();
    service.replicas[0].home.kill();
    assert_eq!(service.until_health(["offline", "ready", "ready"])["ready"], 2);
    until_all_are_answered(&load);

    let calls = load.finish();
    let failed = failures(&calls);
    assert!(failed.len() <= CALLERS, "{} failed:\n{}", failed.len(), describe(&failed));
    for call in failed {
        assert!(call.ended > killed, "before the kill, {call}");
        let has_seen = |replica: &Replica| replica.server.processed().contains(&call.id);
        assert!(!service.replicas[1..].iter().any(has_seen), "at a living replica, {call}");
    }
    assert_eq!(repeated(service.processed()), [""; 0]);
}

#[test]
fn a_replica_whose_target_is_down_is_skipped_until_it_is_back() {
    let mut service = Service::start();
    service.replicas[0].server.stop();
    let load = service.load("down");
    let shown = service.until_health(["target_down", "ready", "ready"]);
    assert_eq!((&shown["fleet"], &shown["tags"]), (&json!("research"), &json!(["worker"])));
    assert_eq!(shown["ready"], 2);
    until_all_are_answered(&load);

    let back = Instant::now();
    service.replicas[0].server = serve(NAMES[0], &service.replicas[0].port);
    until("the replica gets requests again", || load.has_reached(NAMES[0], back));
    assert_eq!(service.until_health(["ready"; 3])["ready"], 3);
    finish_without_failure(load);
}

/// A replica that a busy machine slows down gets fewer requests.
mod timed {
    use super::*;

    #[test]
    fn replicas_share_the_load_and_a_rolling_restart_fails_no_request() {
        let mut service = Service::start();
        let load = service.load("steady");
        until("enough requests are answered", || load.count() >= SAMPLE);
        let calls = finish_without_failure(load);
        let shares = NAMES.map(|name| share_percent(&calls, name));
        assert!(shares.iter().all(|share| (25.0..=42.0).contains(share)), "{shares:?}");

        let load = service.load("rolling");
        for replica in &mut service.replicas {
            replica.home.json(&["down"]);
            replica.home.kill();
            let stopped = Instant::now();
            replica.start(&service.token);
            until("the restarted replica gets requests", || {
                load.has_reached(replica.server.name(), stopped)
            });
        }
        finish_without_failure(load);
        assert_eq!(repeated(service.processed()), [""; 0]);
    }
}
