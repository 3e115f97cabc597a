//! The protocol by which trusted peers check and cosign each other's logs.
//!
//! ```text
//! owner                              witness
//!   Query {origin}             ───►  on every new link, until answered
//!                              ◄───  Latest {the latest checkpoint it cosigned}
//!   Submit {head, old, proof}  ───►  verifies and stores it
//!                              ◄───  Cosigned {line}, or Latest if it does not fit
//! ```
//! The checks follow C2SP tlog-witness, and only a log's owner may submit. Witnesses compare
//! checkpoints with `Observation` and spread evidence with `Fork`. If a witness knows a longer
//! history than the owner, the log was restored from an old copy and must stop signing.

mod comparison;
mod cosigning;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use homing_types::backoff::Backoff;
use homing_types::derived::Delegation;
use homing_types::{Generation, IdentityKey, Mono, NodeId, Now, Wall};

pub use self::comparison::COMPARE_DELAY;
use self::comparison::Exchange;
use super::checkpoint::{Checkpoint, Cosignature};
use super::limits::{COSIGNATURES_MAX, FANOUT, HEAD_BYTES_MAX};
pub use super::message::{Cosigned, Fork, Observation, Submission, WitnessMessage};
use super::note::{KeyType, NoteKey, NoteSignature, NoteSigner, SignedNote};
use super::proof::Consistency;
use super::watch::Watch;
use super::{PURPOSE_COSIGNER, cosigner_name, epoch_of, read_log};
use crate::ids::LinkId;
pub use crate::io::{CosignError, StoredCheckpoint, WitnessWrite};

/// How long a log waits for its witnesses at startup.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// The delays before an unanswered query is repeated.
const QUERY_AGAIN: Backoff = Backoff::new(Duration::from_secs(2), SUBMIT_AGAIN);
/// How long entries are batched before their checkpoint is submitted.
pub const SUBMIT_DELAY: Duration = Duration::from_secs(2);
/// Replaces [`SUBMIT_DELAY`] on a node with more than [`FANOUT`] peers.
pub const HUB_SUBMIT_DELAY: Duration = Duration::from_secs(5);
/// Witnesses beyond the first [`FANOUT`] receive the latest checkpoint after this delay.
pub const CATCH_UP_DELAY: Duration = Duration::from_secs(30);
/// The timeout after which an unanswered submission is repeated.
pub const SUBMIT_AGAIN: Duration = Duration::from_secs(60);

/// An action for the caller to perform, in order.
#[derive(Clone, Debug, PartialEq)]
pub enum WitnessOutput {
    /// Persists state before any later output is performed.
    Persist(WitnessWrite),
    /// Sends a message to a trusted peer.
    Send(NodeId, WitnessMessage),
    /// Requests a consistency proof from size `old`, to be passed to [`Witness::on_proof`].
    Prove {
        /// The witness that needs the proof.
        witness: NodeId,
        /// Size of the checkpoint that it holds.
        old: u64,
    },
    /// Allows the local log to sign.
    Release,
    /// Stops the local log from signing, for the given reason.
    Refuse(String),
    /// Stores the local log's latest cosigned checkpoint and the witnesses' delegations.
    Cosigned(SignedNote, Vec<Delegation>),
    /// Reports the owner of a forked log, with the evidence.
    Forked(NodeId, Fork),
}

#[derive(Debug)]
struct OwnLog {
    key: NoteKey,
    delegation: Vec<u8>,
    head: (SignedNote, Checkpoint),
    gate: Gate,
    submit_at: Option<Mono>,
    /// When to send the latest checkpoint to the witnesses that were skipped.
    catch_up_at: Option<Mono>,
    witnesses: BTreeMap<NodeId, Peer>,
    /// The witnesses whose cosignature has not arrived. This outlasts their links, because one can
    /// hold the newest checkpoint although its answer was lost.
    unanswered: BTreeSet<NodeId>,
    /// The text, size and cosignatures of the latest cosigned checkpoint.
    collected: (String, u64, BTreeMap<NodeId, (NoteSignature, Delegation)>),
}

#[derive(Debug, PartialEq)]
enum Gate {
    /// Waiting for the witnesses to respond.
    Asking {
        until: Mono,
    },
    Open,
    Refused,
}

/// A witness of the local log.
#[derive(Debug, Default)]
struct Peer {
    /// The size of the checkpoint that it holds, once known.
    holds: Option<u64>,
    /// That checkpoint, which every submission must extend.
    head: Option<Checkpoint>,
    /// When the query is repeated if `holds` is still unknown, and the delay that ends then.
    query_again: Option<(Mono, Duration)>,
    /// When the unanswered submission was sent.
    since: Option<Mono>,
    /// The submitted checkpoint; cosignatures of any other are ignored.
    submitted: Option<SignedNote>,
}

impl Peer {
    fn pending_query(&self) -> Option<(Mono, Duration)> {
        self.query_again.filter(|_| self.holds.is_none())
    }
}

/// A log that this node witnesses.
#[derive(Debug)]
struct Log {
    key: NoteKey,
    owner: NodeId,
    epoch: Generation,
    held: StoredCheckpoint,
    head: Checkpoint,
}

/// The state machine for both sides of the witness protocol.
#[derive(Debug)]
pub struct Witness {
    me: NodeId,
    cosigner: NoteSigner,
    delegation: Delegation,
    own: Option<OwnLog>,
    up: BTreeMap<NodeId, LinkId>,
    logs: BTreeMap<String, Log>,
    exchanges: BTreeMap<NodeId, Exchange>,
    watch: Watch,
    /// When the next comparison round is due.
    compare_at: Option<Mono>,
    forks: Vec<Fork>,
    outputs: VecDeque<WitnessOutput>,
}

impl Witness {
    /// Restores the state machine from stored checkpoints and forks.
    #[must_use]
    pub fn new(key: &IdentityKey, held: Vec<StoredCheckpoint>, forks: Vec<Fork>) -> Self {
        let me = key.node_id();
        let name = cosigner_name(&me);
        let secret = key.derive(PURPOSE_COSIGNER);
        let cosigner = NoteSigner::new(&name, KeyType::CosignatureV1, secret);
        let cosigner = cosigner.expect("a cosigner's name never contains white space or `+`");
        let public = cosigner.key().key;
        // A fixed time makes the delegation identical in every run.
        let delegation = key.delegate(public, PURPOSE_COSIGNER, &name, Wall(0));

        let read = |held: StoredCheckpoint| {
            let (owner, key) = read_log(&held.delegation)?;
            let head = read_head(&held.note, &key)?.1;
            Some((
                head.origin.clone(),
                Log { key, owner, epoch: epoch_of(&held.delegation), held, head },
            ))
        };
        let logs: BTreeMap<String, Log> = held.into_iter().filter_map(read).collect();

        // The watch is kept only in memory, so it starts from the checkpoints that were cosigned.
        let mut watch = Watch::default();
        for log in logs.values() {
            watch.see(log.owner, &log.held.delegation, &log.head, &log.held.note);
        }

        let (own, up, outputs) = (None, BTreeMap::new(), VecDeque::new());
        Self {
            me,
            cosigner,
            delegation,
            own,
            up,
            logs,
            exchanges: BTreeMap::new(),
            watch,
            compare_at: None,
            forks,
            outputs,
        }
    }

    /// Registers the local log, which must not sign before [`WitnessOutput::Release`].
    pub fn open(&mut self, now: Now, delegation: &Delegation, note: SignedNote) {
        let Some((_, key)) = read_log(delegation.bytes()) else { return };
        let Ok(head) = Checkpoint::verify(&note, &key) else { return };
        let until = now.mono.after(QUERY_TIMEOUT);
        let empty = head.size == 0;
        self.own = Some(OwnLog {
            key,
            delegation: delegation.bytes().to_vec(),
            head: (note, head),
            gate: if empty { Gate::Open } else { Gate::Asking { until } },
            submit_at: None,
            catch_up_at: None,
            witnesses: BTreeMap::new(),
            unanswered: BTreeSet::new(),
            collected: (String::new(), 0, BTreeMap::new()),
        });
        if empty {
            self.outputs.push_back(WitnessOutput::Release);
        }
        let up: Vec<NodeId> = self.up.keys().copied().collect();
        up.into_iter().for_each(|peer| self.query(now, peer, QUERY_AGAIN.first));
    }

    /// Schedules a new checkpoint of the local log for submission.
    pub fn commit(&mut self, now: Now, note: SignedNote) {
        let delay = if self.is_hub() { HUB_SUBMIT_DELAY } else { SUBMIT_DELAY };
        let Some(own) = &mut self.own else { return };
        let Ok(head) = Checkpoint::verify(&note, &own.key) else { return };
        if head.size >= own.head.1.size {
            own.head = (note, head);
            own.submit_at.get_or_insert(now.mono.after(delay));
        }
    }

    /// Adds a connected trusted peer. A new link restarts the exchange, since messages may have
    /// been lost.
    pub fn peer_up(&mut self, now: Now, peer: NodeId, link: LinkId) {
        if self.up.insert(peer, link) != Some(link) {
            self.query(now, peer, QUERY_AGAIN.first);
            for fork in self.forks.clone() {
                self.outputs.push_back(WitnessOutput::Send(peer, WitnessMessage::Fork(fork)));
            }
            self.exchanges.insert(peer, Exchange::default());
        }
    }

    /// Removes a peer that disconnected or is no longer trusted.
    pub fn peer_down(&mut self, peer: NodeId) {
        self.exchanges.remove(&peer);
        self.up.remove(&peer);
        if let Some(own) = &mut self.own {
            own.witnesses.remove(&peer);
        }
    }

    /// Returns the connected trusted peers.
    pub fn up(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.up.keys().copied()
    }

    /// Returns how many entries of the local log a connected witness has cosigned, once known.
    #[must_use]
    pub fn cosigned_by(&self, witness: NodeId) -> Option<u64> {
        self.own.as_ref()?.witnesses.get(&witness)?.holds
    }

    /// Asks which checkpoint a peer holds, and again after `delay` if it has not answered. A peer
    /// drops the query or its answer while it does not yet see the trust or the link as we do.
    fn query(&mut self, now: Now, peer: NodeId, delay: Duration) {
        let Some(own) = &mut self.own else { return };
        let query_again = Some((now.mono.after(delay), delay));
        own.witnesses.insert(peer, Peer { query_again, ..Peer::default() });
        let message = WitnessMessage::Query(own.key.name.clone());
        self.outputs.push_back(WitnessOutput::Send(peer, message));
    }

    /// Returns the next action, if any.
    pub fn poll_output(&mut self) -> Option<WitnessOutput> {
        self.outputs.pop_front()
    }

    /// Returns when [`Witness::wake`] should be called next.
    #[must_use]
    pub fn next_wakeup(&self) -> Option<Mono> {
        let queries = self.pending_queries().map(|(_, (at, _))| at);
        self.own_wakeup().into_iter().chain(self.compare_at).chain(queries).min()
    }

    fn pending_queries(&self) -> impl Iterator<Item = (NodeId, (Mono, Duration))> {
        let own = self.own.iter().filter(|own| own.gate != Gate::Refused);
        own.flat_map(|own| &own.witnesses).filter_map(|(id, w)| Some((*id, w.pending_query()?)))
    }

    fn own_wakeup(&self) -> Option<Mono> {
        let own = self.own.as_ref()?;
        match own.gate {
            Gate::Asking { until } => Some(until),
            Gate::Open => {
                let again = own.witnesses.values().filter_map(|w| w.since);
                let again = again.map(|since| since.after(SUBMIT_AGAIN)).min();
                own.submit_at.into_iter().chain(own.catch_up_at).chain(again).min()
            }
            Gate::Refused => None,
        }
    }

    /// Handles expired timers.
    pub fn wake(&mut self, now: Now) {
        if self.compare_at.is_some_and(|at| at <= now.mono) {
            self.compare_at = None;
            self.compare(now);
        }
        let due: Vec<_> = self.pending_queries().filter(|(_, (at, _))| *at <= now.mono).collect();
        for (peer, (_, delay)) in due {
            self.query(now, peer, QUERY_AGAIN.after(delay));
        }
        let Some(own) = &mut self.own else { return };
        if matches!(own.gate, Gate::Asking { until } if until <= now.mono) {
            self.release(now);
            return;
        }
        for peer in own.witnesses.values_mut() {
            // The reply was lost. Submitting again reveals which checkpoint the witness holds.
            if peer.since.is_some_and(|since| since.after(SUBMIT_AGAIN) <= now.mono) {
                peer.since = None;
                own.submit_at.get_or_insert(now.mono);
            }
        }
        if own.submit_at.into_iter().chain(own.catch_up_at).any(|at| at <= now.mono) {
            own.submit_at = None;
            self.submit(now);
        }
    }

    fn release(&mut self, now: Now) {
        if let Some(own) = &mut self.own {
            own.gate = Gate::Open;
            own.submit_at = Some(now.mono);
            self.outputs.push_back(WitnessOutput::Release);
        }
    }

    /// Requests proofs for the first few witnesses and for new ones, and defers the rest.
    fn submit(&mut self, now: Now) {
        let Some(own) = self.own.as_mut().filter(|own| own.gate == Gate::Open) else { return };
        let size = own.head.1.size;
        let everyone = own.catch_up_at.take_if(|at| *at <= now.mono).is_some();
        for (rank, (witness, peer)) in own.witnesses.iter_mut().enumerate() {
            let is_due = |old: &u64| *old < size || own.unanswered.contains(witness);
            let Some(old) = peer.holds.filter(|old| is_due(old) && peer.since.is_none()) else {
                continue;
            };
            if everyone || rank < FANOUT || old == 0 {
                peer.since = Some(now.mono);
                self.outputs.push_back(WitnessOutput::Prove { witness: *witness, old });
            } else {
                own.catch_up_at.get_or_insert(now.mono.after(CATCH_UP_DELAY));
            }
        }
    }

    /// Submits a requested proof and its checkpoint to the witness.
    pub fn on_proof(&mut self, witness: NodeId, note: &SignedNote, proof: Consistency) {
        let Some(own) = &mut self.own else { return };
        let Ok(head) = Checkpoint::verify(note, &own.key) else { return };
        if let Some(peer) = own.witnesses.get_mut(&witness) {
            let known = peer.head.as_ref().filter(|known| known.size == proof.old);
            if known.is_some_and(|known| !proof.proves(known, &head)) {
                let why = format!(
                    "{witness} cosigned a different history of this log at size {}",
                    proof.old
                );
                own.gate = Gate::Refused;
                return self.outputs.push_back(WitnessOutput::Refuse(why));
            }

            if head.size > own.head.1.size {
                own.head = (note.clone(), head);
            }
            peer.submitted = Some(note.clone());
            own.unanswered.insert(witness);
            let submission = Submission {
                delegation: own.delegation.clone(),
                note: note.to_string(),
                old: proof.old,
                proof: proof.path,
            };
            self.outputs
                .push_back(WitnessOutput::Send(witness, WitnessMessage::Submit(submission)));
        }
    }

    /// Handles a message from a trusted peer.
    pub fn on_message(&mut self, now: Now, from: NodeId, message: WitnessMessage) {
        // Every new link starts with `Query` or `Latest`.
        if matches!(message, WitnessMessage::Query(_) | WitnessMessage::Latest(..)) {
            self.schedule_comparison(now);
        }
        match message {
            WitnessMessage::Query(origin) => self.on_query(from, origin),
            WitnessMessage::Latest(origin, note) => self.on_known(now, from, &origin, &note),
            WitnessMessage::Submit(submission) => self.on_submit(now, from, &submission),
            WitnessMessage::Cosigned(cosigned) => self.on_cosigned(now, from, &cosigned),
            WitnessMessage::Fork(fork) => self.on_fork(fork),
            WitnessMessage::Observation(seen) => self.on_seen(now, from, &seen),
        }
    }

    fn on_query(&mut self, from: NodeId, origin: String) {
        let held = self.logs.get(&origin).filter(|log| log.owner == from);
        let note = held.map_or_default(|log| log.held.note.clone());
        self.outputs.push_back(WitnessOutput::Send(from, WitnessMessage::Latest(origin, note)));
    }

    /// Compares the checkpoint that a witness holds with the local log.
    fn on_known(&mut self, now: Now, from: NodeId, origin: &str, note: &str) {
        let Some(own) = self.own.as_mut().filter(|own| own.key.name == origin) else { return };
        let Some(peer) = own.witnesses.get_mut(&from) else { return };
        peer.since = None;
        let submitted_from = peer.holds.filter(|_| peer.submitted.is_some());

        // After a theft, a witness may hold a log that the thief has given the same origin.
        let is_imitation =
            || epoch_of(&own.delegation) > Generation::ROOT && read_head(note, &own.key).is_none();
        if note.is_empty() || is_imitation() {
            (peer.holds, peer.head) = (Some(0), None);
        } else {
            // Ignore checkpoints that this log did not sign.
            let Some((theirs, head)) = read_head(note, &own.key) else { return };
            let size = own.head.1.size;
            let contradicts = head.size == size && head.root != own.head.1.root;
            if contradicts {
                let first = own.head.0.to_string();
                let delegation = own.delegation.clone();
                self.keep_fork(Fork { delegation, first, second: theirs.to_string() });
            }

            let Some(own) = &mut self.own else { return };
            if head.size > size || contradicts {
                own.gate = Gate::Refused;
                let why = match contradicts {
                    true => {
                        format!("{from} cosigned a different history of this log at size {size}")
                    }
                    false => format!(
                        "{from} cosigned {} entries but this log has {size}: it was restored from an old copy",
                        head.size
                    ),
                };
                self.outputs.push_back(WitnessOutput::Refuse(why));
                return;
            }

            if let Some(peer) = own.witnesses.get_mut(&from) {
                (peer.holds, peer.head) = (Some(head.size), Some(head));
            }
        }

        let Some(own) = &mut self.own else { return };
        let all = own.witnesses.values().all(|peer| peer.holds.is_some());
        match own.gate {
            Gate::Asking { .. } if all => self.release(now),
            // Resubmit only if the proof started at the wrong size; otherwise it fails again.
            Gate::Open if own.witnesses[&from].holds != submitted_from => {
                own.submit_at.get_or_insert(now.mono.after(SUBMIT_DELAY));
            }
            _ => {}
        }
    }

    fn on_cosigned(&mut self, now: Now, from: NodeId, cosigned: &Cosigned) {
        let Some(own) = &mut self.own else { return };
        let Ok(head) = Checkpoint::parse(&cosigned.text) else { return };
        let Ok(line) = NoteSignature::parse(cosigned.line.trim_end()) else { return };
        let Ok(verified) = Delegation::verify(&cosigned.delegation) else { return };

        // The key must be the one that the sender itself has delegated for cosigning.
        let fits = verified.purpose == PURPOSE_COSIGNER
            && verified.identity.node_id() == from
            && verified.name == cosigner_name(&from);
        let key =
            NoteKey::new(&verified.name, KeyType::CosignatureV1, verified.key).filter(|_| fits);
        let Some(key) = key.filter(|_| head.origin == own.key.name) else { return };
        if Cosignature::verify(&cosigned.text, &line, &key).is_err() {
            return;
        }

        let Some(peer) = own.witnesses.get_mut(&from) else { return };
        let Some(note) = peer.submitted.take_if(|note| note.text == cosigned.text) else {
            return;
        };
        own.unanswered.remove(&from);
        let size = head.size;
        (peer.since, peer.holds, peer.head) = (None, Some(size), Some(head.clone()));
        if head.size < own.head.1.size {
            own.submit_at.get_or_insert(now.mono.after(SUBMIT_DELAY));
        }

        // Cosignatures can share a note only if they sign the same text, so only those of the
        // latest checkpoint are collected.
        if head.size < own.collected.1 {
            return;
        }
        if own.collected.0 != cosigned.text {
            own.collected = (cosigned.text.clone(), head.size, BTreeMap::new());
        }
        if own.collected.2.len() >= COSIGNATURES_MAX {
            return;
        }
        own.collected.2.insert(from, (line, verified));

        let mut note = note;
        note.signatures.extend(own.collected.2.values().map(|(line, _)| line.clone()));
        let delegations = own.collected.2.values().map(|(_, verified)| verified.clone()).collect();
        self.outputs.push_back(WitnessOutput::Cosigned(note, delegations));
    }

    /// Returns the evidence of all known forks.
    #[must_use]
    pub fn forks(&self) -> &[Fork] {
        &self.forks
    }

    /// Returns the key that verifies this node's cosignatures.
    #[must_use]
    pub fn key(&self) -> &NoteKey {
        self.cosigner.key()
    }

    /// Returns this node's ID.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.me
    }
}

/// Verifies a checkpoint and drops all signatures except the log's, so that it fits a message.
fn read_head(note: &str, key: &NoteKey) -> Option<(SignedNote, Checkpoint)> {
    let mut note = SignedNote::parse(note).ok()?;
    let head = Checkpoint::verify(&note, key).ok()?;
    note.signatures.retain(|line| line.is_by(key));
    (note.to_string().len() <= HEAD_BYTES_MAX).then_some((note, head))
}

/// Verifies evidence of a fork and returns the log's owner and origin.
#[must_use]
pub fn proves_fork(fork: &Fork) -> Option<(NodeId, String)> {
    let (owner, key) = read_log(&fork.delegation)?;
    let (_, first) = read_head(&fork.first, &key)?;
    let (_, second) = read_head(&fork.second, &key)?;
    (first.size == second.size && first.root != second.root).then_some((owner, key.name))
}

#[cfg(test)]
mod tests;
