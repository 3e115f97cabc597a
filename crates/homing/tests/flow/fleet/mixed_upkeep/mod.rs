//! The seeded upkeep history of `homing-fleet` on real daemons, with shares, keepers and two fleets.
//!
//! `draw` chooses the acts and this file performs them. After each one, `compare` checks that all
//! that the `model` allows works, and that nothing else does.
//!
//! `HOMING_TEST_UPKEEP_SEED` and `HOMING_TEST_UPKEEP_STEPS` choose another history.

mod compare;
mod draw;
mod model;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::process::Command;

use homing_testing::ReservedPort;

use self::compare::{Version, expose};
use self::draw::{Mix, draw, traps};
use self::model::{Act, Id, KEEPER_NAMES, Model, PATHS, Role, SERVER, SERVICES};
use super::clock::{Clock, wake};
use super::upkeep::{boot, create, relay_at};
use super::{LOOPBACK, invite, said, set_policy, text, until_confirmed};
use crate::support::{Home, relay_in};

/// Seeds with their numbers of steps. The last test says what they were chosen for.
const SHORT_HISTORY: (u64, usize) = (320_936, 22);
const LONG_HISTORY: (u64, usize) = (137, 60);

const EXIT_DENIED: i32 = 5;
const EXIT_CONFLICT: i32 = 8;

struct Host {
    home: Home,
    node_id: String,
    /// The name and token in its boot line. An outsider has no token.
    name: String,
    token: Option<String>,
}

/// Another owner's fleet `client`, with its own relay.
struct SecondFleet {
    visitor_token: String,
    relay: Home,
}

struct History {
    /// The seed, step and act that are under way, with which a failure begins.
    place: String,
    model: Model,
    hosts: BTreeMap<Id, Host>,
    versions: Vec<Version>,
    token: String,
    /// The port that the policy denies, which tells its versions apart.
    port: usize,
    /// The names that the administrator has taken out of the policy, when told who would gain.
    open_names: BTreeSet<String>,
    /// The node IDs of the strangers that have not been removed.
    strangers: Vec<String>,
    laptop_backups: usize,
    server_backup: Option<Home>,
    second_fleet: Option<SecondFleet>,
    laptop: Home,
    relay: Option<Home>,
    relay_url: String,
    relay_port: ReservedPort,
    drive: Home,
    clock: Clock,
    laptop_clock: Clock,
}

fn token_for(laptop: &Home, tag: &str) -> String {
    invite(laptop, &["--tag", tag, "--window", "3000d"])
}

fn stop(home: &Home) {
    home.json(&["down", "--grace", "0"]);
}

impl History {
    fn begin() -> Option<Self> {
        let clock = Clock::new("a mixed history of upkeep")?;
        let laptop_clock = Clock::new("a laptop with its own clock")?;
        let relay_port = ReservedPort::any();
        let (relay, relay_url) = relay_at(&relay_port, clock.home());
        let laptop = laptop_clock.home();
        create(&laptop, &relay_url);
        laptop.json(&["fleet", "relay", "trust"]);
        let mut history = Self {
            place: "the beginning".to_owned(),
            model: Model::new(),
            hosts: BTreeMap::new(),
            versions: Vec::new(),
            token: token_for(&laptop, "worker"),
            port: 1_000,
            open_names: BTreeSet::new(),
            strangers: Vec::new(),
            laptop_backups: 0,
            server_backup: None,
            second_fleet: None,
            laptop,
            relay: Some(relay),
            relay_url,
            relay_port,
            drive: Home::new(),
            clock,
            laptop_clock,
        };
        history.set_policy();
        history.back_up_laptop();
        for id in 0..history.model.agents.len() {
            history.add(id);
        }
        for ((id, service), share) in &history.model.shares {
            history.borrow(*id, &history.line(service, share.path, None), 0);
        }
        history.save_first_versions();
        Some(history)
    }

    fn home(&self, id: Id) -> &Home {
        &self.hosts[&id].home
    }

    fn set_policy(&mut self) {
        self.port += 1;
        // The tag keeps the list from becoming empty.
        let mut names = [&KEEPER_NAMES[..], &["tag:nobody"]].concat();
        names.retain(|name| !self.open_names.contains(*name));
        let policy = format!(
            "default = 'deny'\n\
             [[rule]]\naction = 'deny'\nfrom = '*'\nto = '*'\nservices = [{}]\n\
             [[rule]]\nfrom = '*'\nto = '*'\nservices = ['ping', 'content', 'who']\n\
             [[rule]]\nfrom = 'tag:worker'\nto = 'tag:trainer'\nservices = ['{}']\n\
             [[rule]]\nfrom = {names:?}\nto = 'tag:trainer'\nservices = ['{}']",
            self.port, SERVICES[0], SERVICES[1]
        );
        set_policy(&self.laptop, &policy);
    }

    fn laptop_backup(&self) -> String {
        self.drive.path(&format!("keys-{}", self.laptop_backups)).display().to_string()
    }

    fn back_up_laptop(&mut self) {
        self.laptop_backups += 1;
        self.laptop.json(&["key", "backup", &self.laptop_backup()]);
    }

    /// Starts an agent that the model has gained.
    fn add(&mut self, id: Id) {
        let agent = &self.model.agents[id];
        let token = match agent.role {
            Role::Host | Role::Removed => Some(self.token.clone()),
            Role::Server | Role::Keeper => Some(token_for(&self.laptop, &agent.tag)),
            Role::Outsider { .. } | Role::Stranger | Role::Partner => None,
        };
        let name = agent.name.clone();
        self.hosts
            .insert(id, Host { home: self.clock.home(), node_id: String::new(), name, token });
        self.boot(id);
        self.expose_all(id);
        let host = self.hosts.get_mut(&id).unwrap();
        host.node_id = host.home.node_id();
    }

    /// Runs an agent's boot script. Each start has a new port.
    fn boot(&self, id: Id) {
        let Host { home, name, token, .. } = &self.hosts[&id];
        if let Some(token) = token {
            boot(home, name, token);
            if self.relay.is_some() {
                until_confirmed(home);
            }
        } else {
            let mut line = [&["up", "--hostname", name], &LOOPBACK[..]].concat();
            if self.model.agents[id].role == (Role::Outsider { has_relay: true }) {
                line.extend(["--relay", &self.relay_url]);
            }
            home.json(&line);
        }
    }

    fn expose_all(&self, id: Id) {
        for service in if id == SERVER { &SERVICES[..] } else { &["who"] } {
            expose(self.home(id), id, service, &[]);
        }
    }

    /// Stops an agent, and boots it in another home.
    fn change_home(&mut self, id: Id, next: Home) {
        stop(self.home(id));
        self.hosts.get_mut(&id).unwrap().home = next;
        self.boot(id);
        if id == SERVER {
            self.join_second_fleet();
        }
    }

    fn move_with_only_the_key(&mut self, id: Id) {
        let next = self.clock.home();
        next.copy_key_of(self.home(id)).unwrap();
        self.change_home(id, next);
        self.expose_all(id);
    }

    /// Copies a home whose daemon has stopped.
    fn copy_of(&self, home: &Home) -> Home {
        let copy = self.clock.home();
        let done = Command::new("cp").arg("-a").arg(home.path(".")).arg(copy.dir()).status();
        assert!(done.unwrap().success());
        copy
    }

    fn pass_days(&mut self) {
        self.clock.step_to(self.model.day);
        self.laptop_clock.step_to(self.model.day);
        let second_relay = self.second_fleet.iter().map(|fleet| &fleet.relay);
        let hosts = self.hosts.values().map(|host| &host.home);
        for home in self.relay.iter().chain(second_relay).chain(hosts) {
            if home.path("homing.sock").exists() {
                wake(home);
            }
        }
    }

    fn line(&self, service: &str, path: &str, days: Option<i64>) -> String {
        let expires = days.map(|days| format!("--expires={days}d"));
        let mut command = vec!["share", service, "--path", path];
        command.extend(expires.as_deref());
        text(&self.home(SERVER).json(&command)["line"])
    }

    #[track_caller]
    fn borrow(&self, id: Id, line: &str, exit: i32) {
        let done = self.home(id).run(&["borrow", line]);
        assert_eq!(done.code, exit, "{}: {id} borrows: {done:?}", self.place);
    }

    fn step(&mut self, act: Act) {
        let is_second_line = matches!(act, Act::Lend { to, service, .. }
            if self.model.shares.contains_key(&(to, service)));
        let new = self.model.agents.len();
        let names: Vec<_> = self.model.agents.iter().map(|agent| agent.name.clone()).collect();
        if act == Act::SuccessorTakesName {
            self.take_name_back(KEEPER_NAMES[0]);
        }
        self.model.apply(act);
        // Dropping a host stops it, and only an outsider ever returns.
        let agents = &self.model.agents;
        self.hosts
            .retain(|id, _| agents[*id].is_on || matches!(agents[*id].role, Role::Outsider { .. }));
        if new < self.model.agents.len() {
            self.add(new);
        }
        match act {
            Act::Join | Act::SuccessorTakesName => {}
            Act::Move(id) => self.move_with_only_the_key(id),
            Act::Retag(id) => {
                let agent = &self.model.agents[id];
                self.laptop.json(&["fleet", "retag", &agent.name, &agent.tag]);
            }
            Act::ReplaceToken => {
                self.laptop.json(&["fleet", "close", &self.token]);
                self.token = token_for(&self.laptop, "worker");
            }
            Act::SetPolicy => self.set_policy(),
            Act::Rotate => {
                self.laptop.json(&["fleet", "rotate", "--yes"]);
                self.back_up_laptop();
            }
            Act::RestoreLaptop => {
                self.laptop = self.laptop_clock.home();
                self.laptop.json(&["key", "restore", &self.laptop_backup()]);
            }
            Act::RemoveInAnOutage(moving) => self.remove_in_an_outage(new, moving),
            Act::RemoveWithAFastClock => {
                self.laptop_clock.step_to(self.model.day + 30);
                self.laptop.json(&["fleet", "remove", &self.hosts[&new].node_id, "--offline"]);
                self.laptop_clock.step_to(self.model.day);
                self.laptop.json(&["fleet", "compact"]);
            }
            Act::LetYearsPass => self.pass_days(),
            Act::Lend { to, service, path, days } => {
                let exit = if is_second_line { EXIT_CONFLICT } else { 0 };
                self.borrow(to, &self.line(service, path, days), exit);
            }
            Act::EndShare(id, service) => {
                self.home(SERVER).json(&["share", "end", &self.hosts[&id].node_id, service]);
            }
            Act::RemoveAndExposeAgain(service) => self.remove_and_expose_again(service),
            Act::ReplaceService(service) => {
                expose(self.home(SERVER), SERVER, service, &["--replace"]);
            }
            Act::Admit(id) => {
                self.home(id).json(&["fleet", "join", &self.token]);
                until_confirmed(self.home(id));
                self.hosts.get_mut(&id).unwrap().token = Some(self.token.clone());
            }
            Act::Rename(id, name) => {
                self.free_name(
                    &names[id],
                    &["fleet", "rename", &self.hosts[&id].node_id.clone(), name],
                );
            }
            Act::Remove(id) => {
                self.free_name(
                    &names[id],
                    &[
                        "fleet",
                        "remove",
                        &self.hosts[&id].node_id.clone(),
                        "--keep-invitation",
                        "--yes",
                    ],
                );
            }
            Act::StrangerTakesName(_) => {
                self.home(new).run(&["fleet", "join", &token_for(&self.laptop, "guest")]);
                self.strangers.push(self.hosts[&new].node_id.clone());
            }
            Act::JoinSecondFleet => {
                self.create_second_fleet(new);
                self.join_second_fleet();
            }
            Act::BackUpServer => {
                stop(self.home(SERVER));
                self.server_backup = Some(self.copy_of(self.home(SERVER)));
                self.boot(SERVER);
            }
            Act::RestoreServer => {
                self.change_home(SERVER, self.copy_of(self.server_backup.as_ref().unwrap()));
            }
            Act::StayOffForAWeek(id) => {
                // The server gets a new port in any case. As behind a NAT, only its relay then
                // leads to it.
                stop(self.home(SERVER));
                if id != SERVER {
                    stop(self.home(id));
                    self.boot(SERVER);
                }
                self.pass_days();
                if id == SERVER {
                    self.boot(SERVER);
                }
            }
            Act::Return(id) => self.boot(id),
        }
        if matches!(act, Act::Move(SERVER) | Act::RestoreServer) {
            self.resume();
        }
    }

    /// Runs a command that frees a name. Either the name's rule never reaches a stranger, or the
    /// command says that it would, and the administrator follows its advice.
    fn free_name(&mut self, name: &str, command: &[&str]) {
        if said(&self.laptop, command).contains(&format!("names {name}, which is free")) {
            self.open_names.insert(name.to_owned());
            self.set_policy();
        }
    }

    /// Removes the strangers, of which one may hold an open name, and gives the name its rule again.
    fn take_name_back(&mut self, name: &str) {
        if self.open_names.remove(name) {
            for stranger in std::mem::take(&mut self.strangers) {
                self.laptop.json(&["fleet", "remove", &stranger, "--yes"]);
            }
            self.set_policy();
        }
    }

    /// Removes one host and moves another while the relay is down.
    fn remove_in_an_outage(&mut self, removed: Id, moving: Id) {
        let relay = self.relay.take().unwrap();
        relay.json(&["down"]);
        let change = self.laptop.json(&[
            "fleet",
            "remove",
            &self.hosts[&removed].node_id,
            "--keep-invitation",
        ]);
        assert_eq!(change["published"], false);
        self.move_with_only_the_key(moving);
        self.relay = Some(relay_at(&self.relay_port, relay).0);
        until_confirmed(self.home(moving));
        self.laptop.json(&["fleet", "compact"]);
    }

    /// Also tries a line that was printed for the earlier service.
    fn remove_and_expose_again(&self, service: &str) {
        let line = self.line(service, PATHS[0], None);
        self.home(SERVER).json(&["expose", "rm", service]);
        expose(self.home(SERVER), SERVER, service, &[]);
        self.compare_access();
        let outsider = self.model.all(Role::Outsider { has_relay: true })[0];
        if self.model.agents[outsider].is_on {
            self.borrow(outsider, &line, EXIT_DENIED);
        }
    }

    fn create_second_fleet(&mut self, partner: Id) {
        let (relay, url) = relay_in(self.clock.home());
        let owner = self.clock.home();
        owner.json(&["fleet", "create", "client", "--no-join"]);
        owner.json(&["fleet", "relay", "add", &url]);
        owner.json(&["fleet", "relay", "trust"]);
        let token = |tag| {
            text(&owner.json(&["fleet", "invite", "--tag", tag, "--window", "3000d"])["token"])
        };
        self.home(partner).json(&["fleet", "join", &token(&self.model.agents[partner].tag)]);
        self.second_fleet = Some(SecondFleet { visitor_token: token("visitor"), relay });
    }

    fn join_second_fleet(&self) {
        if let Some(fleet) = &self.second_fleet {
            self.home(SERVER).json(&["fleet", "join", &fleet.visitor_token, "--offer", "none"]);
        }
    }
}

fn run((seed, steps): (u64, usize), mix: Mix) {
    let setting = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let seed = setting("HOMING_TEST_UPKEEP_SEED").unwrap_or(seed);
    let steps = setting("HOMING_TEST_UPKEEP_STEPS").map_or(steps, |steps| steps as usize);
    let Some(mut history) = History::begin() else { return };
    history.compare();
    for (step, act) in (1..).zip(draw(seed, steps, mix)) {
        history.place = format!("seed {seed}, step {step}, day {}, {act:?}", history.model.day);
        println!("{}", history.place);
        history.step(act);
        history.compare();
    }
}

#[test]
fn a_short_history_opens_what_its_owners_meant_and_nothing_else() {
    run(SHORT_HISTORY, Mix::Owners);
}

#[test]
fn upkeep_in_any_order_locks_nobody_out_and_loses_no_change() {
    run(LONG_HISTORY, Mix::Everything);
}

#[test]
fn the_fixed_seeds_reach_every_trap_and_every_kind_of_act() {
    let short = draw(SHORT_HISTORY.0, SHORT_HISTORY.1, Mix::Owners);
    assert_eq!(traps(&short).len(), 7, "{:?}", traps(&short));
    let long = draw(LONG_HISTORY.0, LONG_HISTORY.1, Mix::Everything);
    let kinds: HashSet<_> = long.iter().map(std::mem::discriminant).collect();
    assert_eq!(kinds.len(), 24, "{long:?}");
}
