//! Shared setup for scenarios: relays, agents, trust and continuous pings.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use homing_nat_lab::agent::{Agent, Lines, Relay};
use homing_nat_lab::ipv6::Families;
use homing_nat_lab::topology::{Host, Lab, Place, Router, Segment};
use homing_testing::{WAIT_LIMIT, within};
use serde_json::Value;

/// Pause between two pings of a [`Pings`].
pub(crate) const PING_INTERVAL: Duration = Duration::from_millis(50);

/// The time after which a ping counts as lost.
const PING_TIMEOUT: &str = "300ms";

/// How long to ping before a pair counts as stuck on the relay; less than a command's limit.
pub(crate) const DIRECT_WAIT: Duration = Duration::from_secs(90);

/// The host name of the dual-stack relay.
const RELAY_NAME: &str = "relay.lab";

/// A lab with relays on the public network. Fields drop in order: processes before their namespaces.
pub(crate) struct World {
    pub(crate) relays: Vec<Relay>,
    pub(crate) relay_hosts: Vec<Host>,
    pub(crate) lab: Lab,
}

/// An agent with its host and routers.
pub(crate) struct Machine {
    pub(crate) agent: Agent,
    pub(crate) host: Host,
    pub(crate) routers: Vec<Router>,
}

impl World {
    pub(crate) fn with_relays(count: usize) -> Result<Self> {
        let lab = Lab::new()?;
        let mut relays = Vec::new();
        let mut relay_hosts = Vec::new();
        for _ in 0..count {
            let host = lab.host(lab.public())?;
            relays.push(Relay::start(&host)?);
            relay_hosts.push(host);
        }
        Ok(Self { relays, relay_hosts, lab })
    }

    /// Creates a world with one dual-stack relay named [`RELAY_NAME`].
    pub(crate) fn with_both_families() -> Result<Self> {
        let lab = Lab::new()?;
        let host = lab.host_speaking(Families::Both)?;
        host.namespace().hosts(&naming(&host))?;
        let relays = vec![Relay::start_as(&host, RELAY_NAME)?];
        Ok(Self { relays, relay_hosts: vec![host], lab })
    }

    /// Starts a public agent with these IP versions that can resolve the relay's name.
    pub(crate) fn speaking(&self, families: Families, name: &str) -> Result<Machine> {
        let mut machine = self.machine_speaking(families, name)?;
        machine.agent.start(&self.all_relays(), &[])?;
        Ok(machine)
    }

    /// Works like [`Self::speaking`] without starting the agent.
    pub(crate) fn machine_speaking(&self, families: Families, name: &str) -> Result<Machine> {
        let host = self.lab.host_speaking(families)?;
        host.namespace().hosts(&naming(&self.relay_hosts[0]))?;
        Ok(Machine { agent: Agent::new(&host, name)?, host, routers: Vec::new() })
    }

    /// Returns every relay, as `--relay` arguments.
    pub(crate) fn all_relays(&self) -> Vec<&Relay> {
        self.relays.iter().collect()
    }

    /// Creates a host and an agent without starting it.
    pub(crate) fn machine(&self, place: Place, name: &str) -> Result<Machine> {
        let (host, routers) = self.lab.host_at(place)?;
        let agent = Agent::new(&host, name)?;
        Ok(Machine { agent, host, routers })
    }

    /// Starts an agent in `segment` and waits until it is online.
    pub(crate) fn running_in(&self, segment: &Segment, name: &str) -> Result<Machine> {
        let host = self.lab.host(segment)?;
        let mut machine = Machine { agent: Agent::new(&host, name)?, host, routers: Vec::new() };
        machine.agent.start(&self.all_relays(), &[])?;
        Ok(machine)
    }

    /// Starts an agent on a new network and waits until it is online.
    pub(crate) fn running(&self, place: Place, name: &str) -> Result<Machine> {
        let mut machine = self.machine(place, name)?;
        machine.agent.start(&self.all_relays(), &[])?;
        Ok(machine)
    }

    /// Starts two trusted agents, `agent-a` and `agent-b`.
    pub(crate) fn pair(&self, here: Place, there: Place) -> Result<(Machine, Machine)> {
        let (a, b) = self.strangers(here, there)?;
        introduce(&a.agent, &b.agent)?;
        Ok((a, b))
    }

    /// Starts two agents, `agent-a` and `agent-b`, that do not trust each other.
    pub(crate) fn strangers(&self, here: Place, there: Place) -> Result<(Machine, Machine)> {
        Ok((self.running(here, "agent-a")?, self.running(there, "agent-b")?))
    }
}

/// Returns the relay's lines of `/etc/hosts`.
fn naming(relay: &Host) -> String {
    let addresses = Families::Both.addresses(relay);
    addresses.iter().map(|ip| format!("{ip} {RELAY_NAME}\n")).collect()
}

/// Establishes mutual trust with `handshake` and `approve`, and returns the time of approval.
pub(crate) fn introduce(asker: &Agent, approver: &Agent) -> Result<Instant> {
    find(asker, approver)?;
    asker.json(&["handshake", approver.name(), "--reason", "lab"])?;
    approve(asker, approver)
}

/// Waits until a name resolves, since a newly started agent may not have published its record.
fn find(asker: &Agent, wanted: &Agent) -> Result<()> {
    let what = format!("{} finds {}", asker.name(), wanted.name());
    let found = || Ok(asker.run(&["resolve", wanted.name(), "--json"])?.ok());
    until(&what, found).map(drop)
}

/// Waits for a trust request and approves it.
pub(crate) fn approve(asker: &Agent, approver: &Agent) -> Result<Instant> {
    let asker_id = asker.node_id()?;
    until("the request arrives", || {
        let pending = approver.json(&["pending"])?;
        let requests = pending["requests"].as_array().context("requests")?;
        Ok(requests.iter().any(|request| request["node_id"] == *asker_id))
    })?;
    let approved = Instant::now();
    approver.json(&["approve", &asker_id])?;
    asker.json(&["wait", "trusted", approver.name(), "--timeout", "2m"])?;
    ensure!(trust(asker, approver)? == "mutual" && trust(approver, asker)? == "mutual", "mutual");
    Ok(approved)
}

/// Returns the state of `agent`'s trust with `peer`.
pub(crate) fn trust(agent: &Agent, peer: &Agent) -> Result<String> {
    let peer = peer.node_id()?;
    let shown = agent.json(&["trust", "show", &peer])?;
    let state = shown["trust"]["state"].as_str();
    state.map(str::to_owned).with_context(|| format!("trust.state in {shown}"))
}

/// Returns the one entry of `status PEER`.
pub(crate) fn status(agent: &Agent, peer: &str) -> Result<Value> {
    let status = agent.json(&["status", peer])?;
    Ok(status["peers"].get(0).with_context(|| format!("no {peer} in {status}"))?.clone())
}

/// Returns a metric that has no labels, by its name without the prefix.
pub(crate) fn metric(agent: &Agent, name: &str) -> Result<u64> {
    let (metrics, prefix) = (agent.run(&["metrics"])?.stdout, format!("homing_{name} "));
    let value = metrics.lines().find_map(|line| line.strip_prefix(&prefix));
    Ok(value.with_context(|| format!("no {name} in {metrics}"))?.parse()?)
}

/// Returns the kind of path that `status PEER` shows.
pub(crate) fn path_kind(agent: &Agent, peer: &str) -> Result<String> {
    let peer = status(agent, peer)?;
    peer["path"]["kind"].as_str().map(str::to_owned).with_context(|| format!("path in {peer}"))
}

/// Pings ten times a second until a reply arrives over a direct path.
pub(crate) fn until_direct(agent: &Agent, peer: &str) -> Result<()> {
    let report = ping_until_direct(agent, peer, DIRECT_WAIT)?;
    if report["direct_after_ms"].is_null() {
        let seen = status(agent, peer)?;
        bail!("not direct within {DIRECT_WAIT:?}: {seen}\n{}", agent.log_tail());
    }
    let kind = path_kind(agent, peer)?;
    ensure!(kind == "direct", "ping says direct, status says {kind}\n{}", agent.log_tail());
    Ok(())
}

/// Pings until the first direct reply or until `limit`, and returns the report.
pub(crate) fn ping_until_direct(agent: &Agent, peer: &str, limit: Duration) -> Result<Value> {
    let count = (limit.as_millis() / 100).to_string();
    agent.json(&["ping", peer, "--until-direct", "-c", &count, "--interval", "100ms"])
}

/// Polls `question` until it returns `true` or an error, and returns the time that this took.
pub(crate) fn until(what: &str, mut question: impl FnMut() -> Result<bool>) -> Result<Duration> {
    let started = Instant::now();
    let answer = || question().map(|is_so| is_so.then_some(())).transpose();
    within(WAIT_LIMIT, what, answer).map_err(anyhow::Error::msg)??;
    Ok(started.elapsed())
}

/// A continuous ping and the times of its replies.
pub(crate) struct Pings {
    lines: Lines,
    answers: Vec<Instant>,
    lost: usize,
}

impl Pings {
    /// Starts pinging and waits for the first reply.
    pub(crate) fn start(agent: &Agent, peer: &str) -> Result<Self> {
        let interval = format!("{}ms", PING_INTERVAL.as_millis());
        let arguments = ["ping", peer, "-c", "100000", "--interval", &interval];
        let lines = agent.stream(&[&arguments[..], &["--timeout", PING_TIMEOUT]].concat())?;
        let mut pings = Self { lines, answers: Vec::new(), lost: 0 };
        pings.answered_after(Instant::now(), WAIT_LIMIT)?;
        Ok(pings)
    }

    /// Returns the delay from `moment` to the next reply.
    pub(crate) fn answered_after(&mut self, moment: Instant, limit: Duration) -> Result<Duration> {
        let deadline = Instant::now() + limit;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let Some((at, line)) = self.lines.next(left) else {
                bail!("no answered ping within {limit:?}");
            };
            if self.take(at, &line) && at > moment {
                return Ok(at - moment);
            }
        }
    }

    /// Keeps reading for a while.
    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while let Some((at, line)) = self.lines.next(end.saturating_duration_since(Instant::now()))
        {
            self.take(at, &line);
        }
    }

    /// Returns the longest gap between replies that ended after `moment`.
    pub(crate) fn gap_since(&self, moment: Instant) -> Duration {
        let pairs = self.answers.windows(2).filter(|pair| pair[1] > moment);
        pairs.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Returns how long after `moment` that silence began.
    pub(crate) fn gap_began(&self, moment: Instant) -> Duration {
        let pairs = self.answers.windows(2).filter(|pair| pair[1] > moment);
        let longest = pairs.max_by_key(|pair| pair[1] - pair[0]);
        longest.map_or_default(|pair| pair[0].saturating_duration_since(moment))
    }

    /// Returns the number of unanswered pings so far.
    pub(crate) fn lost(&self) -> usize {
        self.lost
    }

    /// Records a line and returns whether it is an answer.
    fn take(&mut self, at: Instant, line: &str) -> bool {
        let Ok(said) = serde_json::from_str::<Value>(line) else { return false };
        if said["rtt_ms"].is_number() {
            self.answers.push(at);
            return true;
        }
        self.lost += usize::from(said["error"].is_string());
        false
    }
}

/// Milliseconds, for tables.
pub(crate) fn ms(duration: Duration) -> String {
    format!("{} ms", duration.as_millis())
}
