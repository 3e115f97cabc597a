//! A thief with a copy of an agent's home, and the check that nobody returns to him.
//!
//! The thief and his accomplices run the real core, but drop every message with the new certificate.
//! They therefore go on serving his record, which has the largest sequence, and they flood it.
//!
//! A home is *informed* once it has stored a record of a later key, whatever it forgets afterwards.
//! Each of its outputs is then checked.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_core::Message;
use homing_core::io::{Answer, DialTarget, Door, LinkId, Output, Slot, Write};
use homing_types::root::Predecessor;
use homing_types::{AgentRecord, IdentityKey, Record, RootKey, Seq};

use super::fault::MovedState;
use super::mesh::Mesh;
use super::nat::NatKind;
use super::network::HostIx;
use super::run::{AgentIx, CommandKind, RunIx};

const FLOOD_INTERVAL: Duration = Duration::from_millis(500);
/// Keys that an accomplice tries, to get a node ID next to the victim's.
const KEYS_TRIED: usize = 256;

/// The theft of one working key.
pub(super) struct Theft {
    victim: AgentIx,
    key: IdentityKey,
    thief: RunIx,
    accomplices: Vec<RunIx>,
    informed: BTreeSet<(AgentIx, HostIx)>,
}

impl Theft {
    fn involves(&self, run: RunIx) -> bool {
        run == self.thief || self.accomplices.contains(&run)
    }

    fn has_signed(&self, record: &Record) -> bool {
        record.certificate() == self.key.certificate()
    }
}

impl Mesh {
    /// Gives an agent a new working key for its next start.
    pub fn issue_key(&mut self, agent: AgentIx, root: &RootKey, stolen: bool) {
        let (now, seed) = (self.now_of(self.run_of(agent)).wall, self.world.random.bytes());
        let key = &mut self.identities[agent.0].key;
        let predecessor = Predecessor { stolen, ..Predecessor::of(key) };
        *key = root.issue(now, seed, predecessor).expect("no simulated identity is retired");
    }

    /// Starts an agent that is among the closest to `victim` in the DHT.
    pub fn add_neighbour(&mut self, victim: AgentIx) -> RunIx {
        let target = self.id(victim);
        let keys = (0..KEYS_TRIED).map(|_| IdentityKey::from_seed(self.world.random.bytes()));
        let key = keys.min_by_key(|key| homing_dht::Distance::between(&key.node_id(), &target));
        let (host, relays) =
            (self.add_host(NatKind::Public), self.identities[victim.0].relays.clone());
        let agent = self.add_identity(key.expect("keys were tried"), host, &relays);
        self.start(agent)
    }

    /// Starts a thief with the working key and the store of `victim`.
    pub fn steal(&mut self, victim: AgentIx, accomplices: Vec<RunIx>) -> RunIx {
        let (run, home) = (self.identities[victim.0].run, self.identities[victim.0].host);
        let host = self.new_home(victim, NatKind::Public, MovedState::Home);
        let thief = self.start_on(victim, host, false);
        let owner = &mut self.identities[victim.0];
        (owner.run, owner.host) = (run, home);
        let key = owner.key.clone();
        self.theft = Some(Theft { victim, key, thief, accomplices, informed: BTreeSet::new() });
        self.plan(FLOOD_INTERVAL, Self::flood);
        thief
    }

    /// Returns whether a run's home has ever stored a certificate that replaces the stolen key.
    #[must_use]
    pub fn is_informed(&self, run: RunIx) -> bool {
        self.theft.as_ref().is_some_and(|theft| theft.informed.contains(&self.runs[run.0].home()))
    }

    /// Sends the thief's record in every protocol and on every link, and opens streams.
    fn flood(&mut self) {
        self.plan(FLOOD_INTERVAL, Self::flood);
        let Some(theft) = &self.theft else { return };
        let Some(own) = self.runs[theft.thief.0].core().and_then(|core| core.own_record()) else {
            return;
        };
        let record = AgentRecord { sequence: Seq(u64::MAX), ..AgentRecord::clone(own) };
        let messages = announcements(&record.sign(&theft.key).expect("within the limits"));
        let (thief, senders) = (theft.thief, [&[theft.thief], &theft.accomplices[..]].concat());
        for run in senders {
            for link in self.runs[run.0].links.clone().into_keys() {
                for message in &messages {
                    self.send_raw(run, link, message.clone());
                }
            }
        }
        for run in self.runs_where(|run| run.is_active() && self.trusts(thief, run.node_id)) {
            let (endpoint, peer) = (self.runs[run.0].main, self.runs[run.0].node_id);
            let (relays, direct) = Default::default();
            self.open_stream(
                thief,
                peer,
                DialTarget::Endpoint { endpoint, from: Door::Main, relays, direct },
            );
        }
    }

    /// Returns whether a run drops a message because it would end the theft.
    pub(super) fn thief_ignores(&self, run: RunIx, message: &[u8]) -> bool {
        self.theft.as_ref().filter(|theft| theft.involves(run)).is_some_and(|theft| {
            let current = self.identities[theft.victim.0].key.signing_key();
            current != theft.key.signing_key()
                && message.windows(32).any(|bytes| bytes == current.0)
        })
    }

    /// Checks that an informed run does nothing with the thief but turn him away.
    pub(super) fn check_thief_is_refused(&mut self, run: RunIx, output: &Output) {
        let Some(theft) = self.theft.as_ref() else { return };
        if !self.is_informed(run) {
            return;
        }

        let (thief, state) = (&self.runs[theft.thief.0], &self.runs[run.0]);
        let is_his = |link: &LinkId| {
            state.links.get(link).is_some_and(|ix| self.links[ix.0].far_end(run).run == theft.thief)
        };

        let follows = match output {
            Output::Admit { endpoint, .. }
            | Output::Dial { target: DialTarget::Endpoint { endpoint, .. }, .. } => {
                [thief.front, thief.main].contains(endpoint)
            }
            Output::Dial { target: DialTarget::Sockets { direct }, .. } => {
                direct.contains(&self.network.local(thief.socket))
            }
            Output::Send { link, message } => {
                use Message::{Bye, Hello, Ping, Pong, Records};
                is_his(link)
                    && !matches!(message, Hello(_) | Records(_) | Ping(_) | Pong(_) | Bye(_))
            }
            Output::Persist(batch) => batch.iter().any(|write| match write {
                Write::Record(record) | Write::OwnRecord(record) => theft.has_signed(record),
                _ => false,
            }),
            Output::Heard { record, .. } => theft.has_signed(record),
            Output::Reply { request, answer: Ok(answer) } => match answer {
                Answer::Resolved(found) => theft.has_signed(&found.record),
                Answer::Connected { link: Some(link), .. } | Answer::Pinged { link, .. } => {
                    is_his(link)
                }
                _ => match state.waiting.get(request).map(|command| command.about) {
                    Some(CommandKind::Authorize { stream }) => {
                        self.streams[stream].runs[0] == theft.thief
                    }
                    _ => false,
                },
            },
            _ => false,
        };

        if follows {
            self.found(run, format!("a stolen key was followed: {output:?}"));
        }
    }

    /// Notes whether an input has informed a run, which must then have closed the thief's streams.
    pub(super) fn check_thief_is_out(&mut self, run: RunIx) {
        let home = self.runs[run.0].home();
        let Some(theft) = &mut self.theft else { return };
        let (disk, victim) = (&self.homes[&home], self.identities[theft.victim.0].node_id);
        let own = disk.own.as_ref().filter(|_| home.0 == theft.victim);
        let stored =
            [own, disk.records.get(&victim), disk.gossip.get(&victim).map(|entry| &entry.0)];
        let is_informed = stored.iter().flatten().any(|r| r.epoch() > theft.key.generation());
        if !is_informed || !theft.informed.insert(home) {
            return;
        }
        let thief = theft.thief;
        let mut streams = self.streams.iter();
        if streams
            .any(|s| (s.runs == [thief, run] && s.open[1]) || (s.runs == [run, thief] && s.open[0]))
        {
            self.found(run, "a stream with a stolen key stays open".into());
        }
    }
}

/// Encodes a record for a neighbour, for gossip and for the DHT.
fn announcements(record: &Record) -> [Vec<u8>; 3] {
    let push = homing_gossip::Message::Push(vec![homing_gossip::RecordInTransit {
        hops: 0,
        wire: record.bytes().into(),
    }]);
    let body = homing_dht::Body::Store {
        slot: Slot::agent(record.node_id()),
        value: record.bytes().into(),
    };
    [
        Message::Records(vec![record.bytes().to_vec().into()]).encode(),
        Message::Gossip(homing_gossip::wire::encode(&push)).encode(),
        Message::Dht(homing_dht::wire::encode(&homing_dht::Message { id: 0, server: false, body }))
            .encode(),
    ]
}
