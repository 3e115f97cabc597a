//! The waiting commands, indexed by what they wait for.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::{Mono, NodeId, Service};

use super::{Claim, Echoes};
use crate::io::{Command, RequestId};
use crate::message::LookupKey;

const FIRST: RequestId = RequestId(0);
const LAST: RequestId = RequestId(u64::MAX);

#[derive(Clone, Debug)]
pub(super) struct PendingCommand {
    pub stage: Stage,
    /// The command's deadline.
    pub ends: Mono,
}

/// The event that a command is waiting for. `began` is the time at which the command was given.
#[derive(Clone, Debug)]
pub(super) enum Stage {
    /// The lookup of its peer. One that could not ask anybody is repeated at `again`.
    Find { key: LookupKey, command: Box<Command>, again: Option<Mono> },
    /// The peer's trust statements, during recovery.
    Statement { peer: NodeId, command: Box<Command>, dials: bool },
    /// A record of the peer.
    Record { peer: NodeId },
    /// The peer's answer to a ping.
    Echo { peer: NodeId, echoes: Echoes, began: Mono },
    /// A link beside which streams can be opened.
    Path { peer: NodeId, service: Service, began: Mono },
    /// A lender's answer to a claim.
    Claim(Claim),
    /// The end of a lookup in the DHT.
    DhtLookup,
}

/// What a command needs of its peer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Statement,
    Record,
    Link,
}

impl Stage {
    pub(super) fn need(&self) -> Option<(NodeId, Need)> {
        match self {
            Self::Find { .. } | Self::DhtLookup => None,
            Self::Statement { peer, dials: false, .. } => Some((*peer, Need::Statement)),
            Self::Record { peer } => Some((*peer, Need::Record)),
            Self::Statement { peer, .. }
            | Self::Echo { peer, .. }
            | Self::Path { peer, .. }
            | Self::Claim(Claim { peer, .. }) => Some((*peer, Need::Link)),
        }
    }

    /// Returns the key whose lookup ends the stage.
    fn key(&self) -> Option<LookupKey> {
        match self {
            Self::Find { key, .. } => Some(key.clone()),
            Self::Record { peer } => Some(LookupKey::NodeId(*peer)),
            _ => None,
        }
    }
}

#[derive(Default)]
pub(super) struct Pending {
    table: BTreeMap<RequestId, PendingCommand>,
    by_need: BTreeSet<((NodeId, Need), RequestId)>,
    by_key: BTreeSet<(LookupKey, RequestId)>,
}

impl Pending {
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) fn get(&self, request: RequestId) -> Option<&PendingCommand> {
        self.table.get(&request)
    }

    pub(super) fn echoes_mut(&mut self, request: RequestId) -> Option<&mut Echoes> {
        match &mut self.table.get_mut(&request)?.stage {
            Stage::Echo { echoes, .. } => Some(echoes),
            _ => None,
        }
    }

    /// Adds a command that is not in the table.
    pub(super) fn insert(&mut self, request: RequestId, pending: PendingCommand) {
        self.by_need.extend(pending.stage.need().map(|need| (need, request)));
        self.by_key.extend(pending.stage.key().map(|key| (key, request)));
        self.table.insert(request, pending);
    }

    pub(super) fn remove(&mut self, request: RequestId) -> Option<PendingCommand> {
        let pending = self.table.remove(&request)?;
        if let Some(need) = pending.stage.need() {
            self.by_need.remove(&(need, request));
        }
        if let Some(key) = pending.stage.key() {
            self.by_key.remove(&(key, request));
        }
        Some(pending)
    }

    pub(super) fn ids(&self) -> Vec<RequestId> {
        self.table.keys().copied().collect()
    }

    /// Lists the peers of which a record or a link is needed.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> {
        let sought = self.by_need.iter().filter(|((_, need), _)| *need != Need::Statement);
        sought.map(|((peer, _), _)| *peer)
    }

    pub(super) fn needing(&self, peer: NodeId, need: Need) -> impl Iterator<Item = RequestId> {
        let all = ((peer, need), FIRST)..=((peer, need), LAST);
        self.by_need.range(all).map(|(_, request)| *request)
    }

    /// Lists the commands that wait for the end of a lookup.
    pub(super) fn awaiting(&self, key: &LookupKey) -> Vec<RequestId> {
        let all = (key.clone(), FIRST)..=(key.clone(), LAST);
        self.by_key.range(all).map(|(_, request)| *request).collect()
    }
}
