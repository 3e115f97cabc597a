//! The simulated fleet: databases and workers that join, call each other and get replaced.

use std::time::Duration;

use homing_core::fleets::limits::{MEMBERS_MAX, PAGE_MEMBERS_MAX, REPORT_INTERVAL};
use homing_core::fleets::{Interest, Need};
use homing_core::io::RequestId;
use homing_core::message::LookupKey;
use homing_types::fleet::{
    Action, Body, FleetId, Invitation, Ledger, Membership, Policy, Rule, Selector, Token,
};
use homing_types::{AgentRecord, IdentityKey, InstanceId, Name, NodeId, Seq};

use super::network::Network;
use super::{Report, Scenario};
use crate::world::{Model, Random};

/// Stays below the daemon's limit on links.
const MEMBERS_PER_RELAY: usize = 1_000;
/// Calls by each honest member, or attacks by each hostile one.
const ACTIONS_PER_HOUR: f64 = 4.0;
const REMOVAL_INTERVAL_SECONDS: u32 = 900;
const INVITATION_LIFETIME: Duration = Duration::from_secs(7 * 24 * 3_600);
const DATABASE_PORT: &str = "5432";

/// The current holder of one name.
#[derive(Clone)]
pub(super) struct Slot {
    pub key: IdentityKey,
    pub membership: Membership,
}

pub(super) struct Fleet {
    scenario: Scenario,
    pub network: Network,
    pub report: Report,
    pub ledger: Ledger,
    root: IdentityKey,
    admin: NodeId,
    relays: Vec<NodeId>,
    /// Honest members come first, and every tenth of them is a database.
    pub slots: Vec<Slot>,
    pub honest: usize,
    database_token: Token,
    pub worker_token: Token,
    pub revoked_token: Token,
    pub last_removed: IdentityKey,
}

pub(super) fn name(text: &str) -> Name {
    text.parse().expect("a valid name")
}

impl Fleet {
    pub(super) fn new(scenario: Scenario) -> Self {
        let mut network = Network::new(Random::new(scenario.seed));
        let (root, now) = (network.new_key(), network.wall());
        let mut ledger = Ledger::new(FleetId(root.public()), name("research"));
        let [database_token, worker_token, revoked_token] = ["db", "worker", "worker"].map(|tag| {
            let secret = network.new_key();
            let mut invitation = Invitation::new(secret.public(), now.after(INVITATION_LIFETIME));
            invitation.tags = vec![name(tag)];
            ledger.sign(now, &root, Body::Invitation(invitation)).expect("the fleet's own key");
            Token::new(&ledger, secret).expect("the invitation was just added")
        });

        let mut start = |is_relay| {
            let key = network.new_key();
            network.add(key, is_relay)
        };
        let relays: Vec<_> =
            (0..scenario.members.div_ceil(MEMBERS_PER_RELAY)).map(|_| start(true)).collect();
        let (admin, last_removed) = (start(false), network.new_key());
        for node in relays[1..].iter().chain([&admin]) {
            network.connect(*node, relays[0]);
        }

        let honest = scenario.members - (scenario.members as f64 * scenario.hostile) as usize;
        let (report, slots) = (Report::default(), Vec::new());
        let mut fleet = Self {
            scenario,
            network,
            report,
            ledger,
            root,
            admin,
            relays,
            slots,
            honest,
            database_token,
            worker_token,
            revoked_token,
            last_removed,
        };

        // Workers may reach the databases' port, and nothing else is allowed.
        let mut policy = Policy::new(Action::Deny);
        let port = DATABASE_PORT.parse().expect("a port number");
        let [workers, databases] = ["worker", "db"].map(|tag| Selector::Tag(name(tag)));
        policy.rules.push(Rule::new(workers, databases, vec![port]));
        fleet.publish(fleet.ledger.next_policy(policy));

        // The third token exists only for the attack that joins with a revoked invitation.
        fleet.publish(Body::Revocation { invitation: fleet.revoked_token.invitation().key });
        fleet
    }

    fn publish(&mut self, body: Body) {
        self.ledger.sign(self.network.wall(), &self.root, body).expect("the fleet's own key");
        let notices = self.ledger.notices().cloned().collect();
        self.network
            .call(self.admin, |fleets, now| fleets.publish(now, notices))
            .expect("valid notices");
    }

    fn is_database(&self, slot: usize) -> bool {
        slot < self.honest && slot.is_multiple_of(10)
    }

    pub(super) fn relay_of(&self, slot: usize) -> NodeId {
        self.relays[slot / MEMBERS_PER_RELAY]
    }

    pub(super) fn node(&self, slot: usize) -> NodeId {
        self.slots[slot].membership.node_id()
    }

    /// Starts a new identity under the slot's name; the previous one vanishes without notice.
    pub(super) fn start_member(&mut self, slot: usize) {
        let key = self.network.new_key();
        let node = self.network.add(key.clone(), false);
        let token = if self.is_database(slot) { &self.database_token } else { &self.worker_token };
        let name = name(&format!("agent-{slot}"));
        let membership = self.network.call(node, |fleets, now| {
            fleets.join(now, token, Some(name), false).expect("a valid token");
            fleets.own(now).next().cloned().expect("the agent has just joined")
        });

        let record =
            AgentRecord::new(key.public(), InstanceId(node.0), Seq(1), self.network.wall());
        let record = record.sign(&key).expect("a minimal record");
        let record = Membership::attach(record, &key, std::slice::from_ref(&membership));
        self.network.records.insert(node, record.bytes().to_vec());

        if slot < self.slots.len() {
            let old = self.node(slot);
            self.network.nodes.remove(&old);
            self.network.records.remove(&old);
            self.network.disconnect(old, self.relay_of(slot));
            self.slots[slot] = Slot { key, membership };
        } else {
            self.slots.push(Slot { key, membership });
        }

        self.network.connect(node, self.relay_of(slot));
        for relay in &self.relays {
            self.network.call(*relay, |f, now| f.handle_record(now, &record, Interest::Incidental));
        }

        self.report.joins += 1;
    }

    /// Simulates one second.
    pub(super) fn step(&mut self, second: u32) {
        let members = self.scenario.members;

        // Taking the difference of two rounded totals keeps rates of less than one a second.
        let due = |per_hour: f64| {
            let total =
                |second: u32| (per_hour * members as f64 * f64::from(second) / 3_600.0) as u64;
            total(second + 1) - total(second)
        };

        // Each replacement below takes a millisecond, which is left out here.
        let random = &mut self.network.world.random;
        let mut replaced: Vec<_> =
            (0..due(self.scenario.turnover)).map(|_| random.index(members)).collect();
        self.network
            .advance(Duration::from_millis(1_000_u64.saturating_sub(replaced.len() as u64)));

        if second.is_multiple_of(REMOVAL_INTERVAL_SECONDS) {
            self.last_removed = self.slots[members - 1].key.clone();
            self.publish(Body::Removal { members: vec![self.last_removed.node_id()] });
            self.report.removals += 1;
            replaced.push(members - 1);
        }

        for slot in replaced {
            self.network.advance(Duration::from_millis(1));
            self.start_member(slot);
        }

        self.exchange_reports();
        for _ in 0..due(ACTIONS_PER_HOUR) {
            let random = &mut self.network.world.random;
            match (random.index(members), random.index(self.honest)) {
                (actor, victim) if actor >= self.honest => self.attack(actor, victim),
                (caller, target) if caller != target => self.call(caller, target),
                _ => {}
            }
        }

        // Each member's timers are checked once a minute.
        let waking = (second as usize % 60..members).step_by(60).map(|slot| self.node(slot));
        for node in waking.chain(self.relays.iter().copied()).collect::<Vec<_>>() {
            self.network.call(node, |fleets, now| fleets.handle_wakeup(now));
        }
    }

    /// Lets the relays tell each other who has come and gone, which decides who holds a name.
    fn exchange_reports(&mut self) {
        for _ in 0..MEMBERS_MAX / PAGE_MEMBERS_MAX {
            let now = self.network.world.now();
            let is_due = |relay: &NodeId| {
                let wakeup = self.network.nodes[relay].fleets.next_wakeup(now);
                wakeup.is_some_and(|at| at <= now.mono.after(REPORT_INTERVAL))
            };
            if self.relays.len() == 1 || !self.relays.iter().any(is_due) {
                return;
            }
            self.network.advance(REPORT_INTERVAL);
            for relay in &self.relays {
                self.network.call(*relay, |fleets, now| fleets.handle_wakeup(now));
            }
        }
    }

    /// Resolves the target's name at the caller, as a command does.
    pub(super) fn resolve(&mut self, caller: usize, target: usize) -> Option<NodeId> {
        let key = LookupKey::Name(self.slots[target].membership.name.clone()?);
        self.network.call(self.node(caller), |fleets, now| {
            if !fleets.is_settled(now, None, &key) {
                fleets.find(now, RequestId(1), None, &key, Need::Refresh);
            }
        });
        self.network.call(self.node(caller), |fleets, now| fleets.resolve(now, None, &key)).ok()?
    }

    fn call(&mut self, caller: usize, target: usize) {
        let (from, to) = (self.node(caller), self.node(target));
        let found = self.resolve(caller, target);
        self.network.connect(from, to);
        let port = DATABASE_PORT.parse().expect("a port number");
        let allowed = self.network.call(to, |fleets, now| {
            fleets.verdicts(now, from, to, &port).next().map(|(_, verdict)| verdict.allowed)
        });
        self.network.disconnect(from, to);
        let expected = self.is_database(target) && !self.is_database(caller);
        self.report.calls += 1;
        self.report.calls_failed += u64::from(found != Some(to) || allowed != Some(expected));
    }

    pub(super) fn finish(self) -> Report {
        let Scenario { members, minutes, .. } = self.scenario;
        let nodes: Vec<_> =
            (0..members).map(|slot| &self.network.nodes[&self.node(slot)]).collect();
        let digests =
            nodes.iter().map(|node| node.fleets.ledger(self.ledger.id()).map(Ledger::digest));
        let sizes = nodes.iter().map(|node| node.state_bytes());
        let memory: usize = nodes.iter().map(|node| node.fleets.memory_bytes()).sum();
        let hourly_bytes = self.network.member_bytes * 60 / u64::from(minutes);
        Report {
            members,
            relays: self.relays.len(),
            ledgers_behind: digests.filter(|digest| *digest != Some(self.ledger.digest())).count(),
            traffic_bytes_per_member_hour: hourly_bytes / members as u64,
            state_bytes_per_member: sizes.clone().sum::<usize>() / members,
            state_bytes_max: sizes.max().unwrap_or(0),
            state_bytes_per_relay: self.network.nodes[&self.relays[0]].state_bytes(),
            memory_bytes_per_member: memory / members,
            ..self.report
        }
    }
}
