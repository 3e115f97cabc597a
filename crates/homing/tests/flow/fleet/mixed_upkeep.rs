//! The seeded upkeep history of `homing-fleet`, in a short version on real daemons.
//!
//! Every action happens twice, in an order that `HOMING_TEST_UPKEEP_SEED` chooses.

use std::hash::{DefaultHasher, Hash, Hasher};

use homing_testing::ReservedPort;
use serde_json::json;

use super::clock::{Clock, wake};
use super::upkeep::{boot, create, join, move_host, names, relay_at, until_own};
use super::{invite, ping, set_policy, until_confirmed, until_state};
use crate::support::Home;

#[derive(Clone, Copy, Debug, Hash)]
enum Action {
    Join,
    Move,
    Retag,
    ReplaceToken,
    SetPolicy,
    Rotate,
    Restore,
    RemoveInAnOutage,
    RemoveWithAFastClock,
    LetYearsPass,
}

const ACTIONS: [Action; 10] = [
    Action::Join,
    Action::Move,
    Action::Retag,
    Action::ReplaceToken,
    Action::SetPolicy,
    Action::Rotate,
    Action::Restore,
    Action::RemoveInAnOutage,
    Action::RemoveWithAFastClock,
    Action::LetYearsPass,
];

struct Host {
    name: String,
    tag: String,
    /// The token in its boot line.
    token: String,
    home: Home,
}

struct History {
    /// The step that is under way, which makes names unique.
    step: usize,
    day: i64,
    token: String,
    /// The port that the policy denies.
    port: Option<usize>,
    backup: String,
    hosts: Vec<Host>,
    removed: Option<Host>,
    server: Home,
    laptop: Home,
    relay: Option<Home>,
    relay_port: ReservedPort,
    drive: Home,
    clock: Clock,
    laptop_clock: Clock,
}

fn worker_token(laptop: &Home) -> String {
    invite(laptop, &["--tag", "worker", "--window", "3000d"])
}

impl History {
    fn begin() -> Option<Self> {
        let clock = Clock::new("a mixed history of upkeep")?;
        let laptop_clock = Clock::new("a laptop with its own clock")?;
        let relay_port = ReservedPort::any();
        let (relay, url) = relay_at(&relay_port, clock.home());
        let laptop = laptop_clock.home();
        create(&laptop, &url);
        laptop.json(&["fleet", "relay", "trust"]);
        let token = worker_token(&laptop);
        let mut history = Self {
            step: 0,
            day: 0,
            server: join(clock.home(), "server", &token),
            token,
            port: None,
            backup: String::new(),
            hosts: Vec::new(),
            removed: None,
            laptop,
            relay: Some(relay),
            relay_port,
            drive: Home::new(),
            clock,
            laptop_clock,
        };
        history.back_up();
        history.act(Action::Join);
        Some(history)
    }

    fn back_up(&mut self) {
        self.backup = self.drive.path(&format!("keys-{}", self.step)).display().to_string();
        self.laptop.json(&["key", "backup", &self.backup]);
    }

    fn new_host(&self) -> Host {
        let name = format!("host-{}", self.step);
        let home = join(self.clock.home(), &name, &self.token);
        Host { name, tag: "worker".to_owned(), token: self.token.clone(), home }
    }

    fn act(&mut self, action: Action) {
        match action {
            Action::Join => self.hosts.push(self.new_host()),
            Action::Move => {
                let Host { name, token, home, .. } = &mut self.hosts[0];
                *home = move_host(home, self.clock.home(), name, token);
            }
            Action::Retag => {
                let Host { name, tag, .. } = &mut self.hosts[0];
                *tag = format!("team-{}", self.step);
                self.laptop.json(&["fleet", "retag", name, tag]);
            }
            Action::ReplaceToken => {
                self.laptop.json(&["fleet", "close", &self.token]);
                self.token = worker_token(&self.laptop);
            }
            Action::SetPolicy => {
                let port = 1_000 + self.step;
                let rule = format!("action = 'deny'\nfrom = '*'\nto = '*'\nservices = [{port}]");
                set_policy(&self.laptop, &format!("default = 'allow'\n[[rule]]\n{rule}"));
                self.port = Some(port);
            }
            Action::Rotate => {
                self.laptop.json(&["fleet", "rotate", "--yes"]);
                self.back_up();
            }
            Action::Restore => {
                self.laptop = self.laptop_clock.home();
                self.laptop.json(&["key", "restore", &self.backup]);
            }
            Action::RemoveInAnOutage => self.remove_in_an_outage(),
            Action::RemoveWithAFastClock => {
                let host = self.new_host();
                self.laptop_clock.step_to(self.day + 30);
                self.laptop.json(&["fleet", "remove", &host.home.node_id(), "--offline"]);
                self.laptop_clock.step_to(self.day);
                self.laptop.json(&["fleet", "compact"]);
                self.removed = Some(host);
            }
            Action::LetYearsPass => {
                self.day += 800;
                self.clock.step_to(self.day);
                self.laptop_clock.step_to(self.day);
                let hosts = self.hosts.iter().map(|host| &host.home);
                self.relay.iter().chain([&self.server]).chain(hosts).for_each(wake);
            }
        }
    }

    /// Removes one host and moves another while the relay is down.
    fn remove_in_an_outage(&mut self) {
        let host = self.new_host();
        let relay = self.relay.take().unwrap();
        relay.json(&["down"]);
        let change = self.laptop.json(&["fleet", "remove", &host.home.node_id()]);
        assert_eq!(change["published"], false);
        let Host { name, token, home, .. } = &mut self.hosts[0];
        home.json(&["down"]);
        let next = self.clock.home();
        std::fs::copy(home.path("identity.json"), next.path("identity.json")).unwrap();
        boot(&next, name, token);
        *home = next;
        self.relay = Some(relay_at(&self.relay_port, relay).0);
        until_confirmed(home);
        self.laptop.json(&["fleet", "compact"]);
        self.removed = Some(host);
    }

    fn check(&mut self) {
        for Host { name, tag, home, .. } in &self.hosts {
            until_own(home, "tags", &json!([tag]));
            ping(&self.server, &format!("{name}.research"));
        }
        if let Some(removed) = self.removed.take() {
            until_state(&removed.home, "removed");
        }
        let mut expected: Vec<_> = self.hosts.iter().map(|host| host.name.as_str()).collect();
        expected.push("server");
        expected.sort_unstable();
        assert_eq!(names(&self.laptop), expected);
        if let Some(port) = self.port {
            self.server.until_json(&["fleet", "policy", "show"], |policy| {
                policy["rules"].to_string().contains(&port.to_string())
            });
        }
    }
}

#[test]
fn upkeep_in_any_order_locks_nobody_out_and_loses_no_change() {
    let Some(mut history) = History::begin() else { return };
    let seed = std::env::var("HOMING_TEST_UPKEEP_SEED").unwrap_or_else(|_| "1".to_owned());
    let mut actions: Vec<_> = ACTIONS.iter().chain(&ACTIONS).enumerate().collect();
    actions.sort_by_key(|entry| {
        let mut hasher = DefaultHasher::new();
        (&seed, entry).hash(&mut hasher);
        hasher.finish()
    });
    for (_, action) in actions {
        history.step += 1;
        println!("day {}: {action:?}", history.day);
        history.act(*action);
        history.check();
    }
}
