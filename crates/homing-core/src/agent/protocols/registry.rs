//! Links a registry's node to other registries, and carries their messages (`spec/10-registry.md`).
//!
//! Registries need no trust between them, because everything that they exchange is signed. They
//! therefore cannot use streams. The registry in the shell reads the messages.

use std::collections::BTreeSet;

use homing_types::{InstanceId, Mono, NodeId};

use super::{Budget, Protocol};
use crate::agent::change::Change;
use crate::agent::context::{Context, Outcome, Part};
use crate::agent::state::{Setup, State};
use crate::io::{Answer, LinkId, Output, REGISTRY_MARK};
use crate::links::Link;
use crate::message::Message;

/// The registries to which this node keeps a link of its own accord.
#[derive(Default)]
pub(crate) struct RegistryState {
    wanted: BTreeSet<NodeId>,
}

impl RegistryState {
    pub(crate) fn new(_: &mut Setup<'_>) -> Self {
        Self::default()
    }

    pub(crate) fn wants(&self, peer: NodeId) -> bool {
        self.wanted.contains(&peer)
    }
}

/// Returns the link to a registry that reads these messages. Any other node would count them as
/// unreadable, and close the link.
fn link_to(state: &State, peer: NodeId) -> Option<&Link> {
    let is_marked =
        |link: &&Link| link.software.as_ref().is_some_and(|it| it.contains(REGISTRY_MARK));
    state.connections.usable_link(peer).filter(is_marked)
}

/// Lists the linked registries with their instances. Those that this node has chosen come first.
pub(crate) fn linked(state: &State) -> Vec<(NodeId, InstanceId)> {
    let peers = state.connections.links.peers();
    let mut all: Vec<_> =
        peers.filter_map(|peer| Some((peer, link_to(state, peer)?.proven?.instance))).collect();
    all.sort_by_key(|(peer, _)| (!state.dialer.is_seed(*peer), !state.registry.wants(*peer)));
    all
}

impl Part for Context<'_, RegistryState> {
    fn on_change(&mut self, _: &Change) {}

    fn tick(&mut self) {}

    fn next_wakeup(&self) -> Option<Mono> {
        None
    }
}

impl Protocol for Context<'_, RegistryState> {
    const BUDGET: Option<Budget> =
        Some(Budget { per_second: 256, burst: 512, shed: |c| c.messages_shed += 1 });
    const HIGH_VOLUME: bool = true;

    fn on_message(&mut self, _: LinkId, peer: NodeId, bytes: &[u8]) {
        self.output(Output::Registry { peer, message: bytes.to_vec() });
    }
}

impl Context<'_, RegistryState> {
    pub(crate) fn keep_links(&mut self, wanted: BTreeSet<NodeId>) -> Outcome {
        let before = std::mem::replace(&mut self.own().wanted, wanted.clone());
        for peer in before.symmetric_difference(&wanted) {
            self.emit(Change::NeedChanged(*peer));
        }
        Ok(Answer::Done { changed: before != wanted })
    }

    pub(crate) fn send_to(&mut self, peer: NodeId, message: Vec<u8>) -> Outcome {
        let link = link_to(self, peer).map(|link| link.id);
        if let Some(link) = link {
            self.send(link, Message::Registry(message));
        }
        Ok(Answer::Done { changed: link.is_some() })
    }
}
