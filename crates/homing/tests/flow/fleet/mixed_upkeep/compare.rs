//! Compares the daemons with the model, in both directions.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;

use homing_testing::until;
use serde_json::{Value, json};

use super::History;
use super::model::{Id, KEEPER_NAMES, KEEPER_TAG, PATHS, Reference, Role, SERVER, SERVICES};
use crate::flow::fleet::upkeep::until_own;
use crate::flow::fleet::{connect, text, until_state};
use crate::support::Home;

/// A version that the server has saved.
pub(super) struct Version {
    reference: Reference,
    cid: String,
    /// The agents that have been its keepers at some time since.
    may_hold: BTreeSet<Id>,
}

/// A request, with the agents of which one must answer it. If there are none, it must fail.
struct Call {
    from: Id,
    peer: String,
    service: &'static str,
    path: &'static str,
    meant: Vec<Id>,
}

/// Exposes a new web server, which answers every request with its agent's number.
pub(super) fn expose(home: &Home, id: Id, service: &str, flags: &[&str]) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                for _ in lines.take_while(|line| !line.is_empty()) {}
                write!(
                    stream,
                    "HTTP/1.1 200 OK\r\ncontent-length: 4\r\nconnection: close\r\n\r\n{id:04}"
                )
            });
        }
    });
    home.json(&[&["expose", &address, "--name", service, "--http"], flags].concat());
}

/// Returns the agent that has answered a call, or why none has.
fn answer(home: &Home, call: &Call) -> Result<Id, Value> {
    let mut stream = connect(home, &call.peer, call.service)?;
    let request = format!("GET {} HTTP/1.1\r\nHost: peer\r\nConnection: close\r\n\r\n", call.path);
    let mut response = String::new();
    // A refusal may also reset the stream.
    _ = stream.write_all(request.as_bytes()).and_then(|()| stream.read_to_string(&mut response));
    let id = response.split_once("\r\n\r\n").and_then(|(_, body)| body.parse().ok());
    id.ok_or_else(|| response.into())
}

fn name_of(reference: Reference) -> &'static str {
    match reference {
        Reference::ByName => "by-name",
        Reference::ByTag => "by-tag",
    }
}

impl History {
    pub(super) fn compare(&mut self) {
        self.compare_members();
        self.compare_access();
        for reference in [Reference::ByName, Reference::ByTag] {
            self.save(reference, &[]);
        }
        self.compare_content();
    }

    /// Waits until no difference is left, because a change takes a moment to reach everyone.
    fn agree(&self, mut differences: impl FnMut() -> Vec<String>) {
        until(&format!("the daemons agree with the model after {}", self.place), || {
            let found = differences();
            if found.is_empty() { Ok(()) } else { Err(found) }
        });
    }

    fn running(&self) -> impl Iterator<Item = Id> {
        self.hosts.keys().copied().filter(|id| *id != SERVER && self.model.agents[*id].is_on)
    }

    fn compare_members(&self) {
        let mut meant = BTreeMap::new();
        for (id, host) in &self.hosts {
            let agent = &self.model.agents[*id];
            match agent.role {
                Role::Host => until_own(&host.home, "tags", &json!([agent.tag])),
                Role::Keeper => until_own(&host.home, "name", &json!(agent.name)),
                Role::Removed => _ = until_state(&host.home, "removed"),
                _ => {}
            }
            if matches!(agent.role, Role::Server | Role::Host | Role::Keeper) {
                meant.insert(host.node_id.clone(), json!(agent.name));
            }
        }
        self.laptop.until_json(&["fleet", "members"], |list| {
            let members = list["members"].as_array().unwrap().iter();
            let invited = members.filter(|it| it["tags"] != json!(["guest"]));
            meant == invited.map(|it| (text(&it["node_id"]), it["name"].clone())).collect()
        });
        let policy = ["fleet", "policy", "show", "--fleet", "research"];
        let port = self.port.to_string();
        self.home(SERVER).until_json(&policy, |it| it["rules"].to_string().contains(&port));
    }

    /// Lists the calls between the server and everyone else, and the server's by name and by tag.
    fn calls(&self) -> Vec<Call> {
        let mut calls = Vec::new();
        let who = |peer, meant| Call { from: SERVER, peer, service: "who", path: "/", meant };
        for id in self.running() {
            for (service, path) in SERVICES.into_iter().flat_map(|it| PATHS.map(|path| (it, path)))
            {
                let peer = self.hosts[&SERVER].node_id.clone();
                let meant = Vec::from_iter(self.model.may_use(id, service, path).then_some(SERVER));
                calls.push(Call { from: id, peer, service, path, meant });
            }
            let peer = self.hosts[&id].node_id.clone();
            match self.model.agents[id].role {
                Role::Host => {
                    calls.push(who(format!("{}.research", self.hosts[&id].name), vec![id]))
                }
                Role::Keeper | Role::Partner => calls.push(who(peer, vec![id])),
                Role::Outsider { .. } | Role::Removed => calls.push(who(peer, Vec::new())),
                Role::Server | Role::Stranger => {}
            }
        }
        for name in self.model.used_names.iter().filter(|it| !self.open_names.contains(**it)) {
            calls.push(who(format!("{name}.research"), Vec::from_iter(self.model.holder(name))));
        }
        let keepers = self.model.all(Role::Keeper);
        let partners = self.model.all(Role::Partner);
        calls.push(who(format!("tag:{KEEPER_TAG}.research"), keepers.clone()));
        if partners.is_empty() {
            calls.push(who(format!("tag:{KEEPER_TAG}"), keepers));
        } else {
            calls.push(who(format!("tag:{KEEPER_TAG}.client"), partners));
            if !keepers.is_empty() {
                calls.push(who(format!("tag:{KEEPER_TAG}"), Vec::new()));
            }
        }
        calls
    }

    fn difference(&self, call: &Call) -> Option<String> {
        let seen = answer(self.home(call.from), call);
        let is_meant = seen.as_ref().map_or(call.meant.is_empty(), |id| call.meant.contains(id));
        let Call { from, peer, service, path, meant } = call;
        (!is_meant).then(|| {
            format!("{from} calls {service}{path} at {peer:.20}: meant {meant:?}, seen {seen:?}")
        })
    }

    /// Makes the calls that must work first, so that the others cannot fail for lack of a link.
    pub(super) fn compare_access(&self) {
        let (closed, open) = self.calls().into_iter().partition(|call| call.meant.is_empty());
        for calls in [open, closed] as [Vec<Call>; 2] {
            self.agree(|| {
                std::thread::scope(|scope| {
                    let start = |call| scope.spawn(move || self.difference(call));
                    let threads: Vec<_> = calls.iter().map(start).collect();
                    threads.into_iter().filter_map(|thread| thread.join().unwrap()).collect()
                })
            });
        }
    }

    /// Names the keepers. Every later version relies on what the server has saved of them.
    pub(super) fn save_first_versions(&mut self) {
        self.save(Reference::ByName, &["--keepers", KEEPER_NAMES[0]]);
        self.save(Reference::ByTag, &["--keepers", &format!("tag:{KEEPER_TAG}")]);
    }

    fn save(&mut self, reference: Reference, flags: &[&str]) {
        let file = self.drive.path("weights").display().to_string();
        std::fs::write(&file, format!("version {}", self.versions.len())).unwrap();
        let mut command = [&["publish", name_of(reference), "--file", &file], flags].concat();
        if self.model.must_keep(reference).is_empty() {
            command.push("--no-wait");
        }
        let value = text(&self.home(SERVER).until_ok(&command)["value"]);
        let cid = value.rsplit('/').next().unwrap().to_owned();
        self.versions.push(Version { reference, cid, may_hold: BTreeSet::new() });
        for version in &mut self.versions {
            version.may_hold.extend(self.model.all(Role::Keeper));
        }
    }

    /// Fetches the latest versions, as a job does on its next host.
    pub(super) fn resume(&self) {
        let file = self.drive.path("resumed").display().to_string();
        for (number, version) in self.versions.iter().enumerate().rev().take(2) {
            let name = name_of(version.reference);
            self.home(SERVER).until_ok(&["fetch", name, "-o", &file, "--force"]);
            let found = std::fs::read_to_string(&file).unwrap();
            assert_eq!(found, format!("version {number}"), "{}", self.place);
        }
    }

    fn compare_content(&self) {
        self.agree(|| {
            let store = |id| (id, self.home(id).json(&["content", "list"])["items"].take());
            let stores: BTreeMap<_, _> = self.running().map(store).collect();
            let item = |id: &Id, version: &Version| {
                stores[id].as_array().unwrap().iter().find(|item| item["cid"] == version.cid)
            };
            let mut differences = Vec::new();
            for (number, version) in self.versions.iter().enumerate() {
                let what = format!("version {number} of {}", name_of(version.reference));
                for id in stores.keys().filter(|id| !version.may_hold.contains(id)) {
                    differences.extend(item(id, version).map(|_| format!("{id} holds {what}")));
                }
                let is_latest = number + 2 >= self.versions.len();
                let keepers = self.model.must_keep(version.reference);
                let is_kept = |id| item(id, version).is_some_and(|item| item["whole"] == true);
                if is_latest && !keepers.is_empty() && !keepers.iter().any(is_kept) {
                    differences.push(format!("none of {keepers:?} holds {what}"));
                }
            }
            differences
        });
    }
}
