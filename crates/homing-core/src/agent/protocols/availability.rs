//! Tells linked peers whether this agent is draining or has a target down, and remembers the same
//! of them, so that callers know when a successor is worth waiting for.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use homing_types::limits::SERVICES_MAX;
use homing_types::{InstanceId, Mono, Name, NodeId, Now, Service};

use super::Protocol;
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome, Part};
use crate::agent::naming;
use crate::agent::state::{Setup, State};
use crate::availability::AvailabilityMessage;
use crate::io::{Answer, Availability, LinkId, PeerRef};
use crate::limits::{DRAINED_MAX, SUCCESSOR_SETTLING, SUCCESSOR_WAIT};
use crate::message::Message;

/// The availability of this agent and of its linked peers.
pub(crate) struct AvailabilityState {
    me: NodeId,
    own: AvailabilityMessage,
    /// Only peers that have a link, and have said something.
    peers: BTreeMap<NodeId, (InstanceId, AvailabilityMessage)>,
    /// Peers that have drained and gone, oldest first: related ones and those that a seed reports,
    /// or any for a public node.
    drained: VecDeque<Drained>,
}

struct Drained {
    peer: NodeId,
    name: Option<Name>,
    /// When callers stop waiting for a successor.
    until: Mono,
}

impl AvailabilityState {
    pub(crate) fn new(setup: &mut Setup<'_>) -> Self {
        let (own, peers, drained) = Default::default();
        Self { me: setup.me, own, peers, drained }
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.own.availability.draining
    }

    /// Returns whether a peer has drained and stopped so recently that its successor is awaited.
    pub(crate) fn has_just_drained(&self, now: Mono, peer: NodeId) -> bool {
        self.drained.iter().any(|gone| gone.peer == peer && gone.until > now)
    }

    /// Returns what this agent or a linked peer has last said. `None` means that it takes all calls,
    /// or has no link.
    pub(crate) fn of(&self, peer: NodeId) -> Option<&Availability> {
        let said = self.peers.get(&peer).map(|(_, said)| said);
        let said = if peer == self.me { Some(&self.own) } else { said };
        said.map(|said| &said.availability).filter(|said| **said != Availability::default())
    }
}

/// Returns whether the agent that `reference` means is draining, or has stopped so recently after
/// draining that its successor may be starting.
pub(crate) fn expects_successor(state: &State, now: Now, reference: &PeerRef) -> bool {
    let holder = naming::resolve(state, now, reference, 0).ok().map(|found| found.peer);
    // The drain would wait for such a call, and the successor for the drain.
    if holder == Some(state.me) {
        return false;
    }
    // An ephemeral member leaves its fleet as it stops, so its name may resolve to nobody.
    let name = match reference {
        PeerRef::Name(name) => Some(name),
        PeerRef::Member(name) => Some(&name.member),
        PeerRef::NodeId(_) | PeerRef::Address(_) => None,
    };
    let is_meant = |gone: &Drained| {
        Some(gone.peer) == holder || name.is_some_and(|name| gone.name.as_ref() == Some(name))
    };
    holder.and_then(|peer| state.availability.of(peer)).is_some_and(|said| said.draining)
        || state.availability.drained.iter().any(|gone| gone.until > now.mono && is_meant(gone))
}

impl Part for Context<'_, AvailabilityState> {
    fn on_change(&mut self, change: &Change) {
        match change {
            Change::LinkUp { link, .. } | Change::LinkPromoted { link, .. }
                if self.availability.own.version > 0 =>
            {
                self.tell(*link)
            }
            Change::LinkDown { peer, was_last: true, .. } => self.forget(*peer),
            Change::StopReported { peer, ago }
                if *ago < SUCCESSOR_WAIT
                    && !self.availability.has_just_drained(self.now.mono, *peer) =>
            {
                self.await_successor(*peer, SUCCESSOR_WAIT.saturating_sub(*ago))
            }
            Change::PeerMoved(record) => {
                let (peer, settled) = (record.node_id(), self.now.mono.after(SUCCESSOR_SETTLING));
                // What an earlier run has said about itself does not hold for its successor.
                if self.availability.peers.get(&peer).is_some_and(|(of, _)| *of != record.instance)
                {
                    self.forget(peer);
                }

                for gone in self.own().drained.iter_mut().filter(|gone| gone.peer == peer) {
                    gone.until = gone.until.min(settled);
                }
            }
            _ => {}
        }
    }

    fn tick(&mut self) {}

    fn next_wakeup(&self) -> Option<Mono> {
        None
    }
}

impl Protocol for Context<'_, AvailabilityState> {
    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        let Ok(message) = AvailabilityMessage::decode(bytes) else {
            return self.emit(Change::GarbageReceived(link));
        };
        let Some(proven) = self.connections.links.link(link).and_then(|link| link.proven) else {
            return;
        };
        // A superseded instance drains too, but no longer speaks for the identity.
        let record = self.directory.known.record(peer);
        let is_current = record.is_none_or(|record| record.instance == proven.instance);
        let is_newer = (self.availability.peers.get(&peer))
            .is_none_or(|(of, said)| *of != proven.instance || said.version < message.version);
        if is_current && is_newer && peer != self.me {
            self.own().peers.insert(peer, (proven.instance, message));
            self.emit(Change::AvailabilityChanged(peer));
        }
    }
}

impl Context<'_, AvailabilityState> {
    pub(crate) fn set_draining(&mut self, draining: bool) -> Outcome {
        self.set(Availability { draining, ..self.availability.own.availability.clone() })
    }

    pub(crate) fn set_down(&mut self, mut down: Vec<Service>) -> Outcome {
        down.truncate(SERVICES_MAX);
        self.set(Availability { down, draining: self.availability.is_draining() })
    }

    fn set(&mut self, availability: Availability) -> Outcome {
        let own = &mut self.own().own;
        let changed = own.availability != availability;
        if changed {
            *own = AvailabilityMessage { version: own.version + 1, availability };
            for link in self.connections.links.ids() {
                self.tell(link);
            }
            self.emit(Change::AvailabilityChanged(self.me));
        }
        Ok(Answer::Done { changed })
    }

    fn tell(&mut self, id: LinkId) {
        let link = self.connections.links.link(id);
        if link.is_some_and(|link| link.is_usable()) {
            self.send(id, Message::Availability(self.availability.own.encode()));
        }
    }

    fn forget(&mut self, peer: NodeId) {
        let Some((_, said)) = self.own().peers.remove(&peer) else { return };
        if said.availability.draining && (self.settings.public || self.is_related(peer)) {
            self.await_successor(peer, SUCCESSOR_WAIT);
        }
        self.emit(Change::AvailabilityChanged(peer));
    }

    fn await_successor(&mut self, peer: NodeId, wait: Duration) {
        let now = self.now.mono;
        let name = naming::claimed_name(self, peer).cloned();
        let drained = &mut self.own().drained;
        drained.retain(|gone| gone.until > now && gone.peer != peer);
        drained.truncate(DRAINED_MAX - 1);
        drained.push_back(Drained { peer, name, until: now.after(wait) });
    }
}
