//! A simulated attacker that replays, forges and floods messages.
//!
//! It has a valid identity and knows every published instance and signed object ([`Archive`]). It
//! never requests trust, so any access it gains is a bug.

use std::time::Duration;

use homing_core::Message;
use homing_core::io::{DialId, DialTarget, Door, Input, LinkId};
use homing_core::message::{
    Candidates, EndpointProof, Hello, LookupKey, LookupRequest, MESH_VERSION,
    Network as Measurements, TrustSync,
};
use homing_types::limits::MESSAGE_BYTES_MAX;
use homing_types::sign1::{self, Domain};
use homing_types::{AgentRecord, IdentityKey, InstanceId, Now, Seq, Wall, cbor};

use super::link::Frame;
use super::mesh::{Event, Mesh};
use super::run::{Attempt, Process, RunIx};
use crate::world::Random;

/// Maximum number of signed objects kept for replay.
const ARCHIVE_MAX: usize = 4_096;
/// Pause between attacks.
const PAUSE: Duration = Duration::from_millis(400);

/// Signed objects captured for replay attacks.
#[derive(Debug, Default)]
pub(crate) struct Archive {
    pub records: Vec<Vec<u8>>,
    pub statements: Vec<Vec<u8>>,
}

/// Adds an object to one of the archive's lists.
pub(super) fn keep(list: &mut Vec<Vec<u8>>, bytes: &[u8]) {
    if list.len() < ARCHIVE_MAX && list.last().is_none_or(|last| last != bytes) {
        list.push(bytes.to_vec());
    }
}

/// The adversary's own identity.
#[derive(Debug)]
pub struct Hostile {
    key: IdentityKey,
    instance: InstanceId,
    sequence: Seq,
}

impl Hostile {
    /// Creates an attacker with the given keys.
    pub(crate) fn new(key: IdentityKey, instance: InstanceId) -> Self {
        Self { key, instance, sequence: Seq(0) }
    }

    /// Returns a valid record for the attacker, issued at `wall`.
    fn record(&mut self, wall: Wall) -> Vec<u8> {
        self.sequence = self.sequence.next(wall);
        let record = AgentRecord::new(self.key.public(), self.instance, self.sequence, wall);
        record.sign(&self.key).expect("within limits").bytes().to_vec()
    }

    /// Returns a random opening message, which may be invalid.
    fn hello(&mut self, now: Now, archive: &Archive, rng: &mut Random) -> Vec<u8> {
        let hour = 3_600_000;
        let mut proof = None;

        // Five cases in eight are invalid: an expired record, one from the future, a damaged one,
        // and a replayed one without or with a proof.
        let record = match rng.below(8) {
            0 => self.record(Wall(now.wall.0 - 48 * hour)),
            1 => self.record(Wall(now.wall.0 + hour)),
            2 => damaged(self.record(now.wall), rng),
            3 => replayed(&archive.records, rng),
            4 => {
                let endpoint = self.instance;
                let content = EndpointProof { instance: InstanceId(rng.bytes()), endpoint };
                let payload = cbor::encode(&content);
                proof = Some(sign1::sign(&self.key, Domain::EndpointProof, &payload));
                replayed(&archive.records, rng)
            }
            _ => self.record(now.wall),
        };

        let public = Some(rng.chance(500));
        let hello = Hello {
            version: MESH_VERSION,
            record,
            proof,
            public,
            software: None,
            dht: None,
            brief: None,
            leaf: None,
            pace: None,
            seen: None,
        };
        Message::Hello(hello).encode()
    }

    /// Returns a random malicious message.
    fn attack(&mut self, now: Now, archive: &Archive, rng: &mut Random) -> Vec<u8> {
        let some = |list: &[Vec<u8>], rng: &mut Random| Some(replayed(list, rng));
        match rng.below(9) {
            0 => (0..64).map(|_| rng.below(256) as u8).collect(),
            1 => vec![0; MESSAGE_BYTES_MAX + 1],
            2 => {
                let old = (0..8).map(|_| replayed(&archive.records, rng).into());
                Message::Records(old.collect()).encode()
            }
            3 => {
                let forged = damaged(replayed(&archive.records, rng), rng);
                Message::Records(vec![forged.into(), self.record(now.wall).into()]).encode()
            }
            4 => {
                let mine = some(&archive.statements, rng);
                let yours = some(&archive.statements, rng);
                Message::Trust(TrustSync { mine, yours }).encode()
            }
            5 => {
                let mine = some(&archive.statements, rng).map(|s| damaged(s, rng));
                Message::Trust(TrustSync { mine, yours: None }).encode()
            }
            6 => Message::Candidates(Candidates {
                endpoint: InstanceId(rng.bytes()),
                proof: None,
                direct: Vec::new(),
                relays: Vec::new(),
                network: Measurements::default(),
                port_prediction: None,
            })
            .encode(),
            7 => {
                let key = LookupKey::Name("agent-1".parse().expect("a label"));
                Message::Ask(LookupRequest { id: rng.below(10) as u32, key, delegated: Some(true) })
                    .encode()
            }
            _ => Message::Echo(rng.number()).encode(),
        }
    }
}

fn replayed(list: &[Vec<u8>], rng: &mut Random) -> Vec<u8> {
    if list.is_empty() { vec![0xa0] } else { list[rng.index(list.len())].clone() }
}

fn damaged(mut bytes: Vec<u8>, rng: &mut Random) -> Vec<u8> {
    let at = rng.index(bytes.len());
    bytes[at] ^= 1 << rng.below(8);
    bytes
}

impl Mesh {
    /// Adds an adversary with the given relays and starts it.
    pub fn add_hostile(&mut self, relays: &[super::link::RelayIx]) -> super::run::AgentIx {
        let host = self.add_host(super::nat::NatKind::Public);
        let agent = self.add_agent(host, relays);
        self.identities[agent.0].hostile = true;
        let run = self.start(agent);
        self.plan(PAUSE, move |mesh| mesh.dial_victim(run));
        agent
    }

    /// Dials a random agent and schedules the next attempt.
    fn dial_victim(&mut self, run: RunIx) {
        if !self.runs[run.0].alive() {
            return;
        }
        let victim = self.world.random.index(self.identities.len());
        let target = self.identities[victim].run.filter(|to| *to != run).and_then(|to| {
            let record = self.runs[to.0].core()?.own_record()?;
            Some(DialTarget::Endpoint {
                endpoint: record.instance,
                from: Door::Front,
                relays: record.relays.clone(),
                direct: record.direct.clone(),
            })
        });
        if let Some(target) = target {
            let dial = DialId(self.runs[run.0].fresh_number());
            let since = self.now();
            self.runs[run.0].dials.insert(dial, Attempt { target, since });
            self.world.later(Duration::ZERO, Event::Attempt(run, dial, 0));
        }
        self.plan(PAUSE, move |mesh| mesh.dial_victim(run));
    }

    pub(crate) fn feed_hostile(&mut self, run: RunIx, input: Input) {
        match input {
            Input::LinkUp(up) => {
                let now = self.now_of(run);
                let Process::Hostile(process) = &mut self.runs[run.0].process else { return };
                let hello = process.hello(now, &self.archive, &mut self.world.random);
                self.send_raw(run, up.link, hello);
                for i in 1..=self.world.random.below(8) {
                    let delay = Duration::from_millis(i * 120);
                    self.plan(delay, move |mesh| mesh.send_attack(run, up.link));
                }
            }
            Input::Message { link, message } => {
                if let Message::Ping(token) = *message {
                    self.send_raw(run, link, Message::Pong(token).encode());
                }
            }
            _ => {}
        }
    }

    fn send_attack(&mut self, run: RunIx, link: LinkId) {
        let now = self.now_of(run);
        let Process::Hostile(process) = &mut self.runs[run.0].process else { return };
        let bytes = process.attack(now, &self.archive, &mut self.world.random);
        self.send_raw(run, link, bytes);
    }

    pub(super) fn send_raw(&mut self, run: RunIx, link: LinkId, bytes: Vec<u8>) {
        if let Some(ix) = self.runs[run.0].links.get(&link).copied() {
            self.push_frame(run, ix, Frame::Message(bytes));
        }
    }
}
