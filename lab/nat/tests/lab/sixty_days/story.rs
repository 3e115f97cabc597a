//! The fleet, its clock and the worker's hosts.

use anyhow::{Context, Error, Result, anyhow, ensure};
use homing_nat_lab::agent::{Agent, Relay};
use homing_nat_lab::nat::Nat::{FullCone, PortRestricted, Symmetric};
use homing_nat_lab::topology::Place::{self, Behind, Carrier, Public};
use homing_nat_lab::topology::{Host, Lab};
use homing_testing::clock::{Clock, wake};
use homing_testing::web::Server;
use serde_json::Value;

use super::traffic::WORK;
use crate::members::{Caller, EXPOSE_WEB, invite, serve, wait};
use crate::world::Machine;

const PEERS: [Place; 5] = [
    Behind(PortRestricted),
    Behind(FullCone),
    Behind(Symmetric),
    Behind(PortRestricted),
    Carrier(PortRestricted),
];

/// With the name and the token, this is the command line of every host.
const BOOT: [&str; 7] = [
    "--takeover",
    "--log-keeper",
    "relay",
    EXPOSE_WEB[0],
    EXPOSE_WEB[1],
    "--expose",
    "mcp=http://127.0.0.1:8080/mcp",
];

/// One of the worker's hosts.
pub(super) struct Instance {
    pub(super) server: Server,
    pub(super) machine: Machine,
}

impl Instance {
    pub(super) fn agent(&self) -> &Agent {
        &self.machine.agent
    }

    pub(super) fn boot(&mut self, token: &str) -> Result<()> {
        self.machine.agent.spawn(&[], &[&["--join", token], &BOOT[..]].concat())
    }
}

/// Fields drop in order: processes before their namespaces and their clock.
pub(super) struct Story {
    /// All hosts so far. The worker runs on the last.
    pub(super) instances: Vec<Instance>,
    pub(super) peers: Vec<Caller>,
    pub(super) token: String,
    admin: Machine,
    relay: Relay,
    _relay_host: Host,
    lab: Lab,
    clock: Clock,
}

impl Story {
    /// Starts the fleet and the worker's first host.
    pub(super) fn begin(clock: Clock) -> Result<Self> {
        let lab = Lab::new()?;
        let relay_host = lab.host(lab.public())?;
        relay_host.namespace().follow(&clock);
        let relay = Relay::start_as_keeper(&relay_host)?;
        let mut admin = machine(&lab, &clock, Public, "admin")?;
        admin.agent.start(&[&relay], &[])?;
        admin.agent.json(&["fleet", "create", "lab"])?;

        let token = invite(&admin.agent, "peer")?;
        let mut peers = Vec::new();
        for (number, place) in PEERS.into_iter().enumerate() {
            let machine = machine(&lab, &clock, place, &format!("peer{number}"))?;
            peers.push(Caller::start(machine, &token)?);
        }
        let token = invite(&admin.agent, "worker")?;
        let machine = machine(&lab, &clock, Behind(PortRestricted), "worker")?;
        let mut first = Instance { server: serve(&machine, "host1")?, machine };
        first.boot(&token)?;
        first.agent().wait_online()?;
        for agent in peers.iter().map(Caller::agent).chain([first.agent()]) {
            let confirmed = "homing_fleet_confirmed{fleet=\"lab\"} 1";
            wait(&format!("{} is confirmed", agent.name()), || {
                agent.run(&["metrics"]).is_ok_and(|done| done.stdout.contains(confirmed))
            })?;
        }
        let instances = vec![first];
        Ok(Self { instances, peers, token, admin, relay, _relay_host: relay_host, lab, clock })
    }

    pub(super) fn current(&self) -> &Instance {
        self.instances.last().unwrap()
    }

    pub(super) fn current_mut(&mut self) -> &mut Instance {
        self.instances.last_mut().unwrap()
    }

    /// Prepares a host that has the worker's key and nothing else.
    pub(super) fn next_instance(&self, place: Place) -> Result<Instance> {
        let mut machine = machine(&self.lab, &self.clock, place, "worker")?;
        machine.agent = self.current().agent().copied_to(&machine.host)?;
        let server = serve(&machine, &format!("host{}", self.instances.len() + 1))?;
        Ok(Instance { server, machine })
    }

    /// Moves the clock, and waits until the fleet has renewed what expired in the jump.
    pub(super) fn move_on_to(&mut self, day: usize) -> Result<()> {
        self.clock.step_to(day.try_into()?);
        wake(self.relay.home());
        let members = [&self.admin.agent, self.current().agent()];
        for agent in members.into_iter().chain(self.peers.iter().map(Caller::agent)) {
            wake(agent.home());
        }
        self.until_all_reach(self.current())
    }

    pub(super) fn until_all_reach(&self, instance: &Instance) -> Result<()> {
        let server = instance.server.name();
        self.peers.iter().try_for_each(|peer| {
            let mut client = peer.client();
            wait(&format!("{} reaches {server}", peer.agent().name()), || {
                client.get(WORK).and_then(|by| if by == server { Ok(()) } else { Err(by) })
            })
        })
    }

    /// Lets the held POST finish once the peer that sent it sees the worker drain.
    pub(super) fn release_once_draining(&self) -> Result<()> {
        wait("the worker drains", || {
            let list = self.peers[0].agent().json(&["services"])?;
            ensure!(list["services"][0]["replicas"][0]["health"] == "draining", "{list}");
            Ok(())
        })?;
        self.current().server.release();
        Ok(())
    }

    /// Waits until the relay has a copy of every log, as it would long before a real reclaim.
    pub(super) fn until_log_is_kept(&self) -> Result<()> {
        wait("the relay keeps the log", || {
            self.check_history(&self.current().agent().json(&["audit", "history"])?)
        })
    }

    /// Checks that a history has a place for each host so far, with a copy at the keeper.
    fn check_history(&self, history: &Value) -> Result<()> {
        let places = list(history, "places")?;
        ensure!(places.len() == self.instances.len(), "not one place for each host: {history}");
        for place in places {
            let is_kept = list(place, "held_by")?.iter().any(|node| *node != history["owner"]);
            ensure!(is_kept, "a log has no copy: {history}");
        }
        // A kill can come between the last entry and its copy.
        let is_expected = |gap: &Value| gap["kind"] == "missing_entries";
        ensure!(list(history, "gaps")?.iter().all(is_expected), "the history has gaps: {history}");
        Ok(())
    }

    /// Writes one bundle, and verifies it on a host without a network, a daemon or a key.
    pub(super) fn prove_history(&self) -> Result<String> {
        self.until_log_is_kept()?;
        let auditor = machine(&self.lab, &self.clock, Public, "auditor")?;
        auditor.host.cable(false)?;
        let bundle = auditor.agent.home().join("history.json").display().to_string();
        self.current().agent().json(&["audit", "history", "--bundle", &bundle])?;
        let proven = auditor.agent.json(&["verify", &bundle])?;
        self.check_history(&proven)?;

        let places = list(&proven, "places")?;
        let date = |place: &Value| {
            place["from"].as_str().and_then(|time| time.get(..10)).map(str::to_owned)
        };
        let dates = places.iter().map(date).collect::<Option<Vec<_>>>().context("a date")?;
        ensure!(
            dates.is_sorted_by(|a, b| a < b),
            "the places are not days apart; the clock moves only for a dynamically linked binary: \
             {dates:?}"
        );
        let bytes = std::fs::metadata(&bundle)?.len();
        Ok(format!("a bundle of {bytes} bytes proves {} places offline", places.len()))
    }

    /// Adds the logs of the last two hosts and of the peers to an error.
    pub(super) fn explain(&self, step: &str, error: &Error) -> Error {
        let hosts = self.instances.iter().rev().take(2).rev();
        let hosts =
            hosts.map(|host| format!("{}:\n{}", host.server.name(), host.agent().log_tail()));
        let peers = self.peers.iter().map(|peer| peer.agent().last_log_lines(8));
        anyhow!("{step}: {error:#}\n{}", hosts.chain(peers).collect::<Vec<_>>().join("\n"))
    }
}

/// Creates a host on the moved clock, and an agent that has not started.
fn machine(lab: &Lab, clock: &Clock, place: Place, name: &str) -> Result<Machine> {
    let (host, routers) = lab.host_at(place)?;
    host.namespace().follow(clock);
    Ok(Machine { agent: Agent::new(&host, name)?, host, routers })
}

fn list<'a>(object: &'a Value, field: &str) -> Result<&'a Vec<Value>> {
    object[field].as_array().with_context(|| format!("{field} in {object}"))
}
