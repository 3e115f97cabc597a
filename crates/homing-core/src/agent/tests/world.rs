//! A few agents on a perfect network with 5 ms of delay, in memory; every message crosses the
//! codec, every `Persist` is applied, and a crash may strike after any output.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use homing_types::root::{Predecessor, RootKey};
use homing_types::{IdentityKey, InstanceId, Mono, NodeId, Now, RelayRef, Wall};

use crate::Agent;
use crate::audit::witness::WitnessWrite;
use crate::io::*;
use crate::message::{ByeReason, Message};
use crate::view::PeerView;

const DELAY: Duration = Duration::from_millis(5);
const REFUSED_AFTER: Duration = Duration::from_millis(20);
pub(super) const WALL: u64 = 1_795_230_000_000;

pub(super) struct Node {
    pub agent: Agent,
    pub settings: Settings,
    run: u64,
}

#[derive(Clone)]
enum EventKind {
    Input(Box<Input>),
    Wake,
}

pub(super) struct World {
    pub now: Mono,
    pub nodes: BTreeMap<u8, Node>,
    pub disks: BTreeMap<u8, Stored>,
    /// The keys of the nodes that do not run with [`key`].
    pub keys: BTreeMap<u8, IdentityKey>,
    /// Our clock minus the true one, in ms.
    pub skew: BTreeMap<u8, i64>,
    /// Outputs of every node, oldest first.
    pub log: Vec<(u8, Output)>,
    pub replies: BTreeMap<u64, Result<Answer, Failure>>,
    /// Dials to these nodes hang for 10 s and fail; their links are silent.
    pub dark: BTreeSet<u8>,
    /// The node to which every host name resolves.
    pub named: Option<u8>,
    /// Links that drop everything sent over them.
    pub stuck: BTreeSet<LinkId>,
    /// What every message takes on top of the usual delay.
    pub lag: Duration,
    /// Kill this node right after its n-th output from now.
    pub crash_after: Option<(u8, usize)>,
    queue: BTreeMap<(Mono, u64), (u8, u64, EventKind)>,
    links: BTreeMap<LinkId, (u8, u64, LinkId)>,
    next: u64,
}

pub(super) fn key(n: u8) -> IdentityKey {
    IdentityKey::from_seed([n; 32])
}

pub(super) fn id(n: u8) -> NodeId {
    key(n).node_id()
}

pub(super) fn instance(n: u8, run: u64, door: u8) -> InstanceId {
    let mut bytes = [door; 32];
    bytes[0] = n;
    bytes[1..9].copy_from_slice(&run.to_be_bytes());
    InstanceId(bytes)
}

pub(super) fn addr(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 4433))
}

pub(super) fn relay(n: u8) -> RelayRef {
    format!("https://relay-{n}.test/").parse().unwrap()
}

pub(super) fn settings(n: u8, run: u64) -> Settings {
    Settings {
        name: Some(format!("agent-{n}").parse().unwrap()),
        instance: instance(n, run, 1),
        main: instance(n, run, 1),
        relays: Vec::new(),
        peers: Vec::new(),
        public: false,
        services: Vec::new(),
        software: "test".into(),
        record_lifetime: Duration::from_secs(24 * 3_600),
        takeover: false,
        dht: None,
        gossip: None,
        references: Default::default(),
        port_prediction: false,
        multicast_dns: false,
        public_relays: Vec::new(),
        is_sandboxed: false,
        may_have_moved: false,
        is_dht_open: false,
        token_relays: Default::default(),
        own_relay: None,
    }
}

pub(super) fn name(text: &str) -> PeerRef {
    PeerRef::Name(text.parse().unwrap())
}

pub(super) fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub(super) fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

impl World {
    pub(super) fn new() -> Self {
        Self {
            now: Mono(1_000_000),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            keys: BTreeMap::new(),
            skew: BTreeMap::new(),
            log: Vec::new(),
            replies: BTreeMap::new(),
            dark: BTreeSet::new(),
            named: None,
            stuck: BTreeSet::new(),
            lag: Duration::ZERO,
            crash_after: None,
            queue: BTreeMap::new(),
            links: BTreeMap::new(),
            next: 0,
        }
    }

    pub(super) fn clock(&self, n: u8) -> Now {
        let true_ms = WALL + self.now.0 / 1_000;
        let skew = self.skew.get(&n).copied().unwrap_or(0);
        Now { mono: self.now, wall: Wall(true_ms.saturating_add_signed(skew)) }
    }

    /// Starts node `n` from its stored state.
    pub(super) fn start(&mut self, n: u8, settings: Settings) {
        self.start_offline(n, settings);
        self.go_online(n);
    }

    /// Starts a node that others can dial, but that does not know its own addresses yet.
    pub(super) fn start_offline(&mut self, n: u8, settings: Settings) {
        self.next += 1;
        let stored = self.disks.entry(n).or_default().clone();
        let mut seed = [n; 32];
        seed[1..9].copy_from_slice(&self.next.to_be_bytes());
        let key = self.keys.get(&n).cloned().unwrap_or_else(|| key(n));
        let agent = Agent::new(settings.clone(), key, stored, seed, self.clock(n));
        self.nodes.insert(n, Node { agent, settings, run: self.next });
    }

    pub(super) fn go_online(&mut self, n: u8) {
        let settings = self.nodes[&n].settings.clone();
        let has_relay = !settings.relays.is_empty();
        let facts = EndpointFacts {
            relays: settings.relays,
            direct: vec![addr(n)],
            publish_direct: !has_relay || settings.public,
            online: true,
            network: crate::message::Network::default(),
        };
        self.input(n, Input::Endpoint(Box::new(facts)));
    }

    /// Issues a working key for the next start of node `n`, and returns the key that it replaces.
    pub(super) fn issue(&mut self, n: u8, stolen: bool) -> IdentityKey {
        self.next += 1;
        let old = self.keys.remove(&n).unwrap_or_else(|| key(n));
        let (seed, predecessor) =
            (instance(n, self.next, 3).0, Predecessor { stolen, ..Predecessor::of(&old) });
        let new = RootKey::from_seed([n; 32]).issue(self.clock(n).wall, seed, predecessor);
        self.keys.insert(n, new.unwrap());
        old
    }

    /// Gives a node a new key and no store, as a host does that knows of no earlier key. Returns
    /// the epoch that the new key lacks.
    pub(super) fn issue_elsewhere(&mut self, n: u8) -> homing_types::Generation {
        self.kill(n);
        self.disks.remove(&n);
        let old = self.keys.remove(&n).unwrap();
        self.issue(n, false);
        old.epoch()
    }

    /// Builds two nodes that know each other by hints, and nothing else.
    pub(super) fn pair() -> Self {
        let mut world = Self::new();
        let hint = |n| PeerHint::At { peer: Some(PeerRef::NodeId(id(n))), direct: vec![addr(n)] };
        world.start(1, Settings { peers: vec![hint(2)], ..settings(1, 1) });
        world.start(2, Settings { peers: vec![hint(1)], ..settings(2, 1) });
        world.run_for(millis(500));
        world
    }

    /// Builds two nodes that also trust each other.
    pub(super) fn friends() -> Self {
        let mut world = Self::pair();
        world.shake_hands(1, 2);
        world
    }

    /// Builds a public relay node 9 and any number of private nodes behind it.
    pub(super) fn fleet(members: &[u8]) -> Self {
        let mut world = Self::new();
        world.start(9, Settings { public: true, relays: vec![relay(9)], ..settings(9, 1) });
        world.run_for(millis(100));
        for n in members {
            world.start(*n, member(*n, 1));
        }
        world.run_for(secs(1));
        world
    }

    pub(super) fn shake_hands(&mut self, a: u8, b: u8) {
        assert!(self.command(a, handshake(b)).is_ok());
        self.run_for(secs(1));
        assert!(self.command(b, approve(a)).is_ok());
        self.run_for(secs(1));
        assert_eq!(self.states(a, b), (TrustState::Mutual, TrustState::Mutual));
    }

    /// Runs a command and waits up to 20 s for its result.
    pub(super) fn command(&mut self, n: u8, command: Command) -> Result<Answer, Failure> {
        let request = self.begin(n, command);
        for _ in 0..20_000 {
            if let Some(answer) = self.replies.remove(&request) {
                return answer;
            }
            self.run_for(millis(1));
        }
        panic!("a command was never answered");
    }

    pub(super) fn begin(&mut self, n: u8, command: Command) -> u64 {
        self.next += 1;
        let request = self.next;
        self.input(n, Input::Command { request: RequestId(request), command });
        request
    }

    pub(super) fn input(&mut self, n: u8, input: Input) {
        let now = self.clock(n);
        let Some(node) = self.nodes.get_mut(&n) else { return };
        node.agent.handle(now, input);
        while let Some(output) = self.nodes.get_mut(&n).and_then(|node| node.agent.poll_output()) {
            self.perform(n, output);
            if let Some((victim, left)) = &mut self.crash_after
                && *victim == n
            {
                *left -= 1;
                if *left == 0 {
                    self.crash_after = None;
                    return self.kill(n);
                }
            }
        }
        let node = &self.nodes[&n];
        if let Some(at) = node.agent.next_wakeup() {
            assert!(at > now.mono, "a wakeup in the past is a hot loop");
            let run = node.run;
            self.queue.retain(|_, (who, _, what)| *who != n || !matches!(what, EventKind::Wake));
            self.push(at, n, run, EventKind::Wake);
        }
    }

    fn push(&mut self, at: Mono, n: u8, run: u64, what: EventKind) {
        self.next += 1;
        self.queue.insert((at, self.next), (n, run, what));
    }

    fn perform(&mut self, n: u8, output: Output) {
        self.log.push((n, output.clone()));
        match output {
            Output::Persist(batch) => {
                let disk = self.disks.entry(n).or_default();
                batch.into_iter().for_each(|write| apply(disk, write));
            }
            Output::Dial { dial, target } => self.dial(n, dial, &target),
            Output::Send { link, message } => {
                let Some((to, run, theirs)) = self.links.get(&link).copied() else { return };
                let lost = self.stuck.contains(&link) || self.stuck.contains(&theirs);
                if lost || self.dark.contains(&to) || self.dark.contains(&n) {
                    return;
                }
                let message = Message::decode(&message.encode()).expect("own messages decode");
                let input = Input::Message { link: theirs, message: Box::new(message) };
                self.push(
                    self.now.after(DELAY + self.lag),
                    to,
                    run,
                    EventKind::Input(Box::new(input)),
                );
            }
            Output::Close { link, .. } => self.cut(link),
            Output::Heard { .. } | Output::Audit { .. } | Output::AuditLog(_) => {}
            Output::Keeper { .. } | Output::LinkReplaced(_) | Output::Registry { .. } => {}
            Output::ReplicasChanged | Output::PermitsChanged { .. } => {}
            Output::Ports(_)
            | Output::Attestation(_)
            | Output::FleetRelays(_)
            | Output::RelayCrowd(_)
            | Output::DialBack { .. }
            | Output::ConfiguredRelays(_)
            | Output::Lan(_)
            | Output::FetchPointer { .. } => {}
            Output::Reply { request, answer } => {
                let twice = self.replies.insert(request.0, answer);
                assert!(twice.is_none(), "a command was answered twice");
            }
            Output::Sever { .. }
            | Output::Confine { .. }
            | Output::Admit { .. }
            | Output::Expel { .. }
            | Output::Notify(_) => {}
        }
    }

    fn cut(&mut self, link: LinkId) {
        let Some((to, run, theirs)) = self.links.remove(&link) else { return };
        self.links.remove(&theirs);
        let reason = "closed by the peer".to_owned();
        let input = Input::LinkDown { link: theirs, reason };
        self.push(self.now.after(DELAY), to, run, EventKind::Input(Box::new(input)));
    }

    fn dial(&mut self, n: u8, dial: DialId, target: &DialTarget) {
        let run = self.nodes[&n].run;
        let from = match target {
            DialTarget::Endpoint { from: Door::Front, .. } | DialTarget::Relay(_) => Door::Front,
            _ => Door::Main,
        };
        let found = self.nodes.iter().find_map(|(m, node)| {
            let s = &node.settings;
            let door = match target {
                DialTarget::Endpoint { endpoint, .. } if *endpoint == s.main => Some(Door::Main),
                DialTarget::Endpoint { endpoint, .. } => {
                    (*endpoint == s.instance).then_some(Door::Front)
                }
                DialTarget::Sockets { direct } => direct.contains(&addr(*m)).then_some(Door::Main),
                DialTarget::Host { .. } => (self.named == Some(*m)).then_some(Door::Main),
                DialTarget::Relay(url) => (*url == relay(*m)).then_some(Door::Front),
            };
            door.map(|door| (*m, door))
        });
        let online = |node: &u8| !self.dark.contains(node);
        let Some((to, there)) = found.filter(|(to, _)| online(to) && online(&n)) else {
            let error = DialError::Unreachable("nobody there".into());
            let is_dark = found.is_some();
            let after = if is_dark { secs(10) } else { REFUSED_AFTER };
            let input = Input::DialFailed { dial, error };
            return self.push(self.now.after(after), n, run, EventKind::Input(Box::new(input)));
        };
        self.next += 1;
        let (here_id, there_id) = (LinkId(2 * self.next), LinkId(2 * self.next + 1));
        let to_run = self.nodes[&to].run;
        self.links.insert(here_id, (to, to_run, there_id));
        self.links.insert(there_id, (n, run, here_id));
        let key_of = |s: &Settings, d: Door| if d == Door::Main { s.main } else { s.instance };
        let mine = key_of(&self.nodes[&n].settings, from);
        let theirs = key_of(&self.nodes[&to].settings, there);
        let up =
            LinkUp { link: here_id, dial: Some(dial), remote: theirs, door: from, address: None };
        let back = LinkUp { link: there_id, dial: None, remote: mine, door: there, address: None };
        let at = self.now.after(DELAY);
        self.push(at, to, to_run, EventKind::Input(Box::new(Input::LinkUp(back))));
        self.push(at, n, run, EventKind::Input(Box::new(Input::LinkUp(up))));
    }

    /// Drops all further traffic between two nodes.
    pub(super) fn block(&mut self, a: u8, b: u8) {
        let view = self.view(a, b).expect("they are linked");
        self.stuck.extend(view.links.iter().map(|link| link.link));
    }

    /// Kills a node's process; the network notices immediately.
    pub(super) fn kill(&mut self, n: u8) {
        self.nodes.remove(&n);
        let theirs: Vec<LinkId> =
            self.links.iter().filter(|(_, (to, ..))| *to == n).map(|(id, _)| *id).collect();
        for link in theirs {
            if let Some((_, _, dead)) = self.links.get(&link).copied() {
                self.cut(dead);
            }
        }
    }

    /// Runs while some nodes are behind with their work.
    pub(super) fn run_behind(&mut self, nodes: &[u8], seconds: u64) {
        for _ in 0..2 * seconds {
            nodes.iter().for_each(|n| self.note_backlog(*n));
            self.run_for(Duration::from_millis(500));
        }
    }

    pub(super) fn note_backlog(&mut self, n: u8) {
        let now = self.clock(n);
        self.nodes.get_mut(&n).unwrap().agent.note_backlog(now);
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.now.after(duration);
        let mut steps = 0;
        while let Some(entry) = self.queue.first_entry().filter(|e| e.key().0 <= end) {
            let ((at, _), (n, run, what)) = entry.remove_entry();
            self.now = self.now.max(at);
            steps += 1;
            assert!(steps < 400_000, "the world never comes to rest");
            if self.nodes.get(&n).is_none_or(|node| node.run != run) {
                continue;
            }
            match what {
                EventKind::Input(input) => self.input(n, *input),
                EventKind::Wake => self.input(n, Input::Wakeup),
            }
        }
        self.now = end;
    }

    pub(super) fn agent(&self, n: u8) -> &Agent {
        &self.nodes[&n].agent
    }

    pub(super) fn view(&self, n: u8, of: u8) -> Option<PeerView> {
        let views = self.agent(n).peers(self.clock(n));
        views.into_iter().find(|view| view.node_id == id(of))
    }

    pub(super) fn state(&self, n: u8, of: u8) -> TrustState {
        self.view(n, of).map_or(TrustState::None, |view| view.trust.state)
    }

    pub(super) fn states(&self, a: u8, b: u8) -> (TrustState, TrustState) {
        (self.state(a, b), self.state(b, a))
    }

    pub(super) fn links(&self, n: u8, of: u8) -> usize {
        self.view(n, of).map_or(0, |view| view.links.len())
    }

    pub(super) fn events(&self, n: u8) -> Vec<&Event> {
        let events = self.log.iter().filter_map(|(who, output)| match output {
            Output::Notify(event) if *who == n => Some(event),
            _ => None,
        });
        events.collect()
    }

    /// Opens a link to node `n` whose other end the test controls.
    pub(super) fn stranger(&mut self, n: u8, remote: InstanceId) -> LinkId {
        self.next += 1;
        let link = LinkId(1_000_000 + self.next);
        let up = LinkUp { link, dial: None, remote, door: Door::Front, address: None };
        self.input(n, Input::LinkUp(up));
        link
    }

    pub(super) fn inject(&mut self, n: u8, link: LinkId, message: Message) {
        self.input(n, Input::Message { link, message: Box::new(message) });
    }

    /// Returns the messages that node `n` sent on a test-controlled link.
    pub(super) fn heard(&self, n: u8, over: LinkId) -> Vec<&Message> {
        let sent = self.log.iter().filter_map(|(who, output)| match output {
            Output::Send { link, message } if *who == n && *link == over => Some(message),
            _ => None,
        });
        sent.collect()
    }

    pub(super) fn was_closed(&self, n: u8, over: LinkId) -> Option<ByeReason> {
        self.log.iter().find_map(|(who, output)| match output {
            Output::Close { link, reason } if *who == n && *link == over => Some(*reason),
            _ => None,
        })
    }
}

/// Configures a private node behind relay 9.
pub(super) fn member(n: u8, run: u64) -> Settings {
    let main = instance(n, run, 2);
    Settings { relays: vec![relay(9)], main, ..settings(n, run) }
}

pub(super) fn handshake(with: u8) -> Command {
    let peer = PeerRef::NodeId(id(with));
    Command::Handshake { peer, reason: None, services: None, lifetime: None }
}

pub(super) fn approve(whom: u8) -> Command {
    Command::Approve { peer: PeerRef::NodeId(id(whom)), services: None, lifetime: None }
}

pub(super) fn revoke(whom: u8) -> Command {
    Command::Revoke { peer: PeerRef::NodeId(id(whom)) }
}

/// Reports streams with these peers that carry bytes.
pub(super) fn in_use(peers: &[NodeId]) -> FleetCommand {
    FleetCommand::InUse { peers: peers.to_vec(), silent: Vec::new() }
}

pub(super) fn ping(whom: u8) -> Command {
    Command::Ping { peer: PeerRef::NodeId(id(whom)), timeout: millis(1_900) }
}

fn apply(disk: &mut Stored, write: Write) {
    match write {
        Write::OwnRecord(record) => disk.own_record = Some(record),
        Write::Record(record) => {
            disk.records.retain(|r| r.node_id() != record.node_id());
            disk.records.push(record);
        }
        Write::Statement(statement) => {
            let pair = (statement.from, statement.to);
            disk.statements.retain(|s| (s.from, s.to) != pair);
            disk.statements.push(statement);
        }
        Write::Alias { name, peer } => {
            disk.aliases.retain(|(n, _)| *n != name);
            disk.aliases.extend(peer.map(|peer| (name, peer)));
        }
        Write::ShareOffers(offers) => disk.share_offers = offers,
        Write::Pin { name, peer } => disk.pins.push((name, peer)),
        Write::LastAddresses { peer, direct } => {
            disk.last_addresses.retain(|(p, _)| *p != peer);
            disk.last_addresses.push((peer, direct));
        }
        Write::LastSeen { peer, at } => {
            disk.last_seen.retain(|(p, _)| *p != peer);
            disk.last_seen.push((peer, at));
        }
        Write::ForgetRecord(peer) => disk.records.retain(|r| r.node_id() != peer),
        Write::Evidence { .. } => {}
        Write::DhtContacts(contacts) => disk.dht_contacts = contacts,
        Write::GossipEntry { record, local } => {
            disk.gossip.retain(|(r, _)| r.node_id() != record.node_id());
            disk.gossip.push((record, local));
        }
        Write::ForgetGossip(peer) => disk.gossip.retain(|(r, _)| r.node_id() != peer),
        Write::Fleet(write) => write.apply(&mut disk.fleets),
        Write::Message(write) => disk.messages.apply(write),
        Write::Reference(write) => disk.references.apply(write),
        Write::Witness(WitnessWrite::Head { held, .. }) => disk.heads.push(held),
        Write::Witness(WitnessWrite::Fork(fork)) => disk.forks.push(fork),
    }
}
