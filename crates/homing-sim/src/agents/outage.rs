//! Counts what it costs each member when a fleet loses all its relays and gets them back.
//!
//! ```text
//! join ─► normal running ─► outage, in which a member is removed ─► return
//! ```
//! Throughout, each member makes one call a minute, in turns by name and by tag. The hosts can reach
//! each other. Only a few have the tag, because its list grows with their number, outage or not.

use std::fmt;
use std::time::Duration;

use homing_core::io::{DhtSettings, GossipSettings};
use homing_types::Mono;
use homing_types::fleet::{Body, Token};
use serde_json::json;

use super::calls::{Denial, Request};
use super::error_log::capture_errors;
use super::fleet::Admin;
use super::link::RelayIx;
use super::mesh::Mesh;
use super::nat::NatKind;
use super::run::AgentIx;
use crate::world::Random;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// The members that have the tag.
const WORKERS: usize = 4;
/// A little under the most that a relay's node links to.
const MEMBERS_PER_RELAY: usize = 8_000;
const JOIN_PAUSE: Duration = Duration::from_millis(10);
/// The time after the last join in which no call is made.
const SETTLING: Duration = Duration::from_secs(10);
const OUTAGE_MINUTES: u32 = 3;
/// Long enough for the members of the largest fleet, which spread their return over a minute.
const RETURN_MINUTES: u32 = 2;
/// When a member is removed, counted from the start of the outage.
const REMOVAL_AT: Duration = Duration::from_secs(20);
/// The time that the removal may take. An idle member links to a stand-in within two minutes.
const REMOVAL_MAX: Duration = Duration::from_secs(115);
/// How often the removed member calls, and how often the gateways close their idle streams.
const BEAT: Duration = Duration::from_secs(15);

/// What a fleet has done in one phase. The work of relays and stand-ins is shared among all members.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// The messages sent in a minute, for each member.
    pub messages: f64,
    /// The dials likewise.
    pub dials: f64,
}

/// The result of [`play`].
#[derive(Clone, Debug)]
pub struct Report {
    /// The cost while the relays run.
    pub normal: Cost,
    /// The cost while they are down.
    pub outage: Cost,
    /// The cost once they are back.
    pub recovery: Cost,
    /// The calls of all members but the removed one.
    pub calls: usize,
    /// Those of them that failed, each with its cause.
    pub failures: Vec<String>,
    /// The calls of the removed member that were served before its removal.
    pub served_before_removal: usize,
    /// Its calls that were refused once the removal was due. Serving one is a violation.
    pub refused_after_removal: usize,
    /// The members without a link to their relay at the end.
    pub unlinked: usize,
    /// Invariant violations, the first of which has ended the run.
    pub findings: Vec<String>,
}

/// Takes a fleet through an outage.
///
/// # Panics
/// If it has fewer than eight members.
#[must_use]
pub fn play(members: usize, seed: u64) -> Report {
    assert!(members >= 2 * WORKERS, "the fleet is too small");
    let (mut report, errors) = capture_errors(|| Fleet::found(members, seed).play());
    report.findings.extend(errors.iter().map(|error| format!("error!: {error}")));
    report
}

struct Fleet {
    mesh: Mesh,
    rng: Random,
    admin: Admin,
    /// The workers come first.
    members: Vec<AgentIx>,
    /// The member that is removed, which is not one of `members`.
    outcast: AgentIx,
    minutes_played: usize,
}

impl Fleet {
    fn found(size: usize, seed: u64) -> Self {
        let mut mesh = Mesh::new(seed);
        mesh.options.takes_time = true;
        mesh.options.dht = Some(DhtSettings::default());
        mesh.options.gossip = Some(GossipSettings::default());
        let relays: Vec<_> =
            (0..size.div_ceil(MEMBERS_PER_RELAY)).map(|_| mesh.add_relay()).collect();
        let laptop = mesh.agent(NatKind::Public, &relays);
        let mut admin = Admin::found(&mut mesh, laptop);
        admin.add_rule(&mut mesh, json!({"from": "*", "to": "*"}));
        admin.list_relays(&mut mesh);
        let worker = admin.invite_for_good(&mut mesh, "worker");
        let caller = admin.invite_for_good(&mut mesh, "caller");
        // As `fleet create` has it, the holder of the key is a member.
        mesh.identities[laptop.0].token = Some(caller.clone());
        mesh.join_fleet(mesh.run_of(laptop));
        mesh.run_for(3 * SECOND);
        let mut members = Vec::new();
        for number in 0..size {
            let token = if number < WORKERS { &worker } else { &caller };
            members.push(join(&mut mesh, relays[number % relays.len()], token));
        }
        let outcast = join(&mut mesh, relays[0], &caller);
        mesh.run_for(SETTLING);
        Self { mesh, rng: Random::new(!seed), admin, members, outcast, minutes_played: 0 }
    }

    fn play(mut self) -> Report {
        let relays: Vec<_> = self.mesh.relays.iter().map(|relay| relay.agent).collect();
        let normal = self.measure(1, |_| {});
        for relay in &relays {
            self.mesh.kill(*relay);
        }
        let removed_at = self.mesh.now().after(REMOVAL_AT);
        self.plan_calls_of_outcast();
        let outage = self.measure(OUTAGE_MINUTES, |fleet| {
            fleet.mesh.run_for(REMOVAL_AT);
            fleet.remove_outcast();
        });
        for relay in &relays {
            self.mesh.start(*relay);
        }
        let recovery = self.measure(RETURN_MINUTES, |_| {});
        self.mesh.await_calls();
        self.report([normal, outage, recovery], removed_at)
    }

    /// Makes calls for some minutes, which begin with `event`.
    fn measure(&mut self, minutes: u32, event: impl FnOnce(&mut Self)) -> Cost {
        let ends = self.mesh.now().after(MINUTE * minutes);
        let messages = self.mesh.world.traffic.messages;
        let dials = self.mesh.checks.dials;
        for minute in 0..minutes {
            self.plan_calls(MINUTE * minute);
        }
        event(self);
        while self.mesh.now() < ends {
            self.mesh.run_for(BEAT.min(ends.since(self.mesh.now())));
            self.mesh.close_kept_streams();
        }
        let member_minutes = self.members.len() as f64 * f64::from(minutes);
        Cost {
            messages: (self.mesh.world.traffic.messages - messages) as f64 / member_minutes,
            dials: (self.mesh.checks.dials - dials) as f64 / member_minutes,
        }
    }

    /// Plans each member's call in one minute. No name is called twice by the same member.
    fn plan_calls(&mut self, delay: Duration) {
        self.minutes_played += 1;
        let size = self.members.len();
        for (number, from) in self.members.iter().enumerate() {
            let is_by_name = (number + self.minutes_played).is_multiple_of(2);
            let to = is_by_name.then_some(self.members[(number + self.minutes_played) % size]);
            let request = Request { must_succeed: false, ..Request::post(*from, to) };
            let delay = delay + self.rng.between(Duration::ZERO, MINUTE);
            self.mesh.plan(delay, move |mesh| mesh.request(request));
        }
    }

    /// Has the outcast call one host throughout the outage, whatever its own core says.
    fn plan_calls_of_outcast(&mut self) {
        let request = Request::post(self.outcast, self.members.last().copied());
        let request = Request { must_succeed: false, ignores_rules: true, ..request };
        for beat in 0..(MINUTE * OUTAGE_MINUTES).div_duration_f64(BEAT) as u32 {
            self.mesh.plan(BEAT * beat + SECOND, move |mesh| mesh.request(request));
        }
    }

    fn remove_outcast(&mut self) {
        let members = vec![self.mesh.id(self.outcast)];
        let notice = self.admin.publish(&mut self.mesh, Body::Removal { members });
        self.mesh.calls.denials.push(Denial {
            caller: self.outcast,
            fleet: self.admin.fleet(),
            notice,
            deadline: self.mesh.now().after(REMOVAL_MAX),
        });
    }

    fn report(&self, [normal, outage, recovery]: [Cost; 3], removed_at: Mono) -> Report {
        let mut report = Report {
            normal,
            outage,
            recovery,
            calls: 0,
            failures: Vec::new(),
            served_before_removal: 0,
            refused_after_removal: 0,
            unlinked: self.members.iter().filter(|it| !self.has_relay_link(**it)).count(),
            findings: self.mesh.findings().iter().map(ToString::to_string).collect(),
        };
        for (from, began, failure) in self.mesh.ended_calls() {
            if from != self.outcast {
                report.calls += 1;
                report.failures.extend(failure.map(str::to_owned));
            } else if began < removed_at {
                report.served_before_removal += usize::from(failure.is_none());
            } else if began > removed_at.after(REMOVAL_MAX) {
                report.refused_after_removal += usize::from(failure.is_some());
            }
        }
        report
    }

    fn has_relay_link(&self, member: AgentIx) -> bool {
        let mesh = &self.mesh;
        let run = mesh.run_of(member);
        let relay = mesh.relays[mesh.identities[member.0].relays[0].0].agent;
        !mesh.running_core(run).peer(mesh.now_of(run), mesh.id(relay)).links.is_empty()
    }
}

fn join(mesh: &mut Mesh, relay: RelayIx, token: &Token) -> AgentIx {
    let host = mesh.add_host(NatKind::Public);
    let agent = mesh.add_agent(host, &[relay]);
    mesh.identities[agent.0].token = Some(token.clone());
    mesh.start(agent);
    mesh.run_for(JOIN_PAUSE);
    agent
}

impl Report {
    /// Returns whether the fleet has served every member, refused the removed one, and recovered.
    #[must_use]
    pub fn passed(&self) -> bool {
        self.findings.is_empty()
            && self.failures.is_empty()
            && self.unlinked == 0
            && self.served_before_removal > 0
            && self.refused_after_removal > 0
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (phase, cost) in
            [("normal", self.normal), ("outage", self.outage), ("return", self.recovery)]
        {
            let Cost { messages, dials } = cost;
            writeln!(
                f,
                "  {phase:9} {messages:.1} messages, {dials:.2} dials per member and minute"
            )?;
        }
        writeln!(f, "  calls     {} made, {} failed", self.calls, self.failures.len())?;
        for failure in self.failures.iter().take(3) {
            writeln!(f, "  failure   {failure}")?;
        }
        let Self { served_before_removal: served, refused_after_removal: refused, .. } = self;
        writeln!(f, "  removal   {served} calls served before, {refused} refused after")?;
        for finding in &self.findings {
            writeln!(f, "  finding   {finding}")?;
        }
        write!(f, "  unlinked  {} at the end", self.unlinked)
    }
}
