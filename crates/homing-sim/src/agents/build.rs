//! Adds hosts, relays and agents to a world and starts them.
//!
//! An agent with relays uses two endpoints to hide its addresses. Other agents use one and publish
//! their addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_core::Agent;
use homing_core::io::{Door, PeerHint, PeerRef, ReferenceSettings, Settings};
use homing_types::limits::RECORD_LIFETIME_MAX;
use homing_types::{Address, IdentityKey, InstanceId, Mono, NodeId, RelayRef, Ticket};

use super::clock::HostClock;
use super::driver::{Driver, Speed};
use super::hostile::Hostile;
use super::link::RelayIx;
use super::mesh::{Canary, Event, Identity, Mesh, Relay};
use super::nat::NatKind;
use super::network::{HostIx, Socket};
use super::run::{AgentIx, Process, Run, RunIx};

/// Default port of an agent's main endpoint.
const PORT: u16 = 41_641;

impl Mesh {
    /// Adds a host on its own network.
    pub fn add_host(&mut self, kind: NatKind) -> HostIx {
        let region = u8::try_from(self.world.random.below(4)).expect("small");
        let drift_ppm = i64::try_from(self.world.random.below(201)).expect("small") - 100;
        let site = self.network.add_site(kind);
        self.network.add_host(site, region, HostClock { drift_ppm, ..HostClock::default() })
    }

    /// Adds an agent without starting it.
    pub fn add_agent(&mut self, host: HostIx, relays: &[RelayIx]) -> AgentIx {
        let key = IdentityKey::from_seed(self.world.random.bytes());
        self.add_identity(key, host, relays)
    }

    pub(super) fn add_identity(
        &mut self,
        key: IdentityKey,
        host: HostIx,
        relays: &[RelayIx],
    ) -> AgentIx {
        let ix = AgentIx(self.identities.len());
        let node_id = key.node_id();
        self.by_node.insert(node_id, ix);
        self.identities.push(Identity {
            node_id,
            key,
            name: format!("agent-{}", ix.0).parse().expect("a label"),
            relays: relays.to_vec(),
            serves: None,
            hints: Vec::new(),
            hostile: false,
            run: None,
            host,
            port: PORT,
            speed: self.options.takes_time.then_some(Speed::NORMAL),
            token: None,
        });
        ix
    }

    /// Starts a relay on a new public host.
    pub fn add_relay(&mut self) -> RelayIx {
        let host = self.add_host(NatKind::Public);
        let ix = RelayIx(self.relays.len());
        let agent = self.add_agent(host, &[ix]);
        let pin = Some(self.world.random.bytes());
        let url = format!("https://relay-{}.test:3340/", ix.0);
        self.identities[agent.0].serves = Some(ix);
        self.relays.push(Relay { agent, reference: RelayRef { url, pin, quic_port: None } });
        self.start(agent);
        ix
    }

    /// Starts an agent on a new host with the given network type.
    pub fn agent(&mut self, kind: NatKind, relays: &[RelayIx]) -> AgentIx {
        let host = self.add_host(kind);
        let agent = self.add_agent(host, relays);
        self.start(agent);
        agent
    }

    /// Returns an agent's node ID.
    #[must_use]
    pub fn id(&self, agent: AgentIx) -> NodeId {
        self.identities[agent.0].node_id
    }

    /// Returns an agent's permanent address.
    #[must_use]
    pub fn address(&self, agent: AgentIx) -> Address {
        Address::of(&self.id(agent))
    }

    /// Returns a reference to an agent for use in commands.
    #[must_use]
    pub fn peer(&self, agent: AgentIx) -> PeerRef {
        PeerRef::NodeId(self.id(agent))
    }

    /// Returns the newest run of an agent.
    ///
    /// # Panics
    /// When the agent was never started.
    #[must_use]
    pub fn run_of(&self, agent: AgentIx) -> RunIx {
        self.identities[agent.0].run.expect("the agent was started")
    }

    /// Returns the core of an agent's latest run, if it is running.
    #[must_use]
    pub fn core(&self, agent: AgentIx) -> Option<&Agent> {
        self.runs[self.identities[agent.0].run?.0].core()
    }

    /// Returns the equivalent of a ticket for an agent.
    #[must_use]
    pub fn ticket(&mut self, agent: AgentIx) -> Option<PeerHint> {
        let record = self.core(agent)?.own_record()?.clone();
        let socket = self.runs[self.run_of(agent).0].socket;
        let direct = self.network.candidates(self.now(), socket);
        let text = Ticket { record: record.bytes().to_vec(), direct }.to_string();
        let ticket: Ticket = text.parse().ok()?;
        Some(PeerHint::Ticket { record: Box::new(record), direct: ticket.direct })
    }

    /// Starts an agent on its current host with its existing store.
    pub fn start(&mut self, agent: AgentIx) -> RunIx {
        self.start_on(agent, self.identities[agent.0].host, false)
    }

    /// Starts an agent on a host, or returns the run already there. Runs on other hosts continue.
    pub(crate) fn start_on(&mut self, agent: AgentIx, host: HostIx, takeover: bool) -> RunIx {
        let here = |run: &Run| run.alive() && run.agent == agent && run.socket.host == host;
        if self.identities[agent.0].run.is_some()
            && let Some(there) = self.runs.iter().position(here)
        {
            return RunIx(there);
        }

        let ix = RunIx(self.runs.len());
        let identity = &mut self.identities[agent.0];
        identity.run = Some(ix);
        identity.host = host;

        let run = self.new_run(agent, takeover);
        self.endpoints
            .insert(run.front, (ix, if run.two_doors() { Door::Front } else { Door::Main }));
        self.endpoints.insert(run.main, (ix, Door::Main));
        self.sockets.insert(run.socket, ix);
        self.runs.push(run);

        // The run is registered first, because the steps below look it up by its index.
        self.attach(ix, Duration::from_millis(20));
        self.world.later(Duration::from_millis(2), Event::Facts(ix));
        self.world.later(Duration::from_millis(1_500), Event::Review(ix));
        self.open_log(ix);
        self.join_fleet(ix);

        if let Some(relay) = self.identities[agent.0].serves {
            self.relay_returns(relay);
        }
        ix
    }

    fn new_run(&mut self, agent: AgentIx, takeover: bool) -> Run {
        // An agent with one door uses the same endpoint for both.
        let front = InstanceId(self.world.random.bytes());
        let identity = &self.identities[agent.0];
        let one_door = identity.relays.is_empty() || identity.serves.is_some();
        let main = if one_door { front } else { InstanceId(self.world.random.bytes()) };
        let settings = self.settings(agent, front, main, takeover);
        let seed = self.world.random.bytes();

        let identity = &self.identities[agent.0];
        let (host, port, key) = (identity.host, identity.port, identity.key.clone());

        // A home belongs to an agent on one host, so a run on a new host starts with an empty store
        // unless one was copied there.
        let mut stored = self.homes.entry((agent, host)).or_default().stored();
        if self.options.canary == Some(Canary::ForgetCertificates) {
            stored.records.retain(|record| record.certificate().is_none());
        }

        let now = self.network.host(host).clock.now(self.now());
        let process = if identity.hostile {
            Process::Hostile(Box::new(Hostile::new(key, front)))
        } else {
            Process::Agent(Box::new(Agent::new(settings, key, stored, seed, now)))
        };

        Run {
            agent,
            node_id: self.id(agent),
            socket: self.free_socket(host, port),
            process,
            since: self.now(),
            front,
            main,
            links: BTreeMap::new(),
            dials: BTreeMap::new(),
            admitted: BTreeSet::new(),
            waiting: BTreeMap::new(),
            answered: BTreeMap::new(),
            attached: BTreeMap::new(),
            offline_since: None,
            relay_crowd: 0,
            heard_at: Mono(0),
            outputs: 0,
            crash_at: None,
            next_number: 0,
            driver: identity.speed.map(|_| Driver::default()),
        }
    }

    fn free_socket(&self, host: HostIx, port: u16) -> Socket {
        let mut socket = Socket { host, port };
        while self.sockets.get(&socket).is_some_and(|run| self.runs[run.0].alive()) {
            socket.port += 1;
        }
        socket
    }

    fn settings(
        &self,
        agent: AgentIx,
        instance: InstanceId,
        main: InstanceId,
        takeover: bool,
    ) -> Settings {
        let identity = &self.identities[agent.0];

        // A relay is public, and needs no relay itself.
        let relays = match identity.serves {
            Some(_) => Vec::new(),
            None => identity.relays.iter().map(|r| self.relays[r.0].reference.clone()).collect(),
        };

        Settings {
            name: Some(identity.name.clone()),
            instance,
            main,
            relays,
            peers: identity.hints.clone(),
            public: identity.serves.is_some(),
            services: vec![super::stream::service()],
            software: "sim".into(),
            record_lifetime: RECORD_LIFETIME_MAX,
            takeover,
            dht: self.options.dht,
            gossip: self.options.gossip,
            references: ReferenceSettings::default(),
            port_prediction: false,
            multicast_dns: false,
            public_relays: Vec::new(),
            is_sandboxed: false,
            may_have_moved: false,
            is_dht_open: false,
            token_relays: Default::default(),
            own_relay: identity.serves.map(|relay| self.relays[relay.0].reference.clone()),
        }
    }

    /// Connects a run to its relays after a handshake delay.
    pub(crate) fn attach(&mut self, run: RunIx, at_least: Duration) {
        let (agent, host) = self.runs[run.0].home();
        for relay in self.identities[agent.0].relays.clone() {
            let own = self.identities[agent.0].serves == Some(relay);
            let trips = self.network.latency(host, self.relay_host(relay)) * 6;
            let jitter = Duration::from_micros(self.world.random.below(15_000));
            let delay = if own { Duration::ZERO } else { at_least + trips + jitter };
            let since = self.now().after(delay);
            self.runs[run.0].attached.insert(relay, since);
            self.world.later(delay + Duration::from_millis(1), Event::Inspect(run));
            self.world.later(delay + Duration::from_millis(2), Event::Facts(run));
        }
        if self.identities[agent.0].relays.is_empty() {
            self.world.later(at_least + Duration::from_millis(2), Event::Facts(run));
        }
    }
}
