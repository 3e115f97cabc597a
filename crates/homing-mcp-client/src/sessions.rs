//! One client's sessions: at most one with each server of a member, however that was named.
//!
//! An assistant's sessions end with it. Commands and SDKs count as one *shared* client, whose
//! sessions end when they have been idle for a while, or stand in an assistant's way.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use homing_api::{ApiError, Code};
use homing_control::agent::AgentHandle;
use homing_gateway::hop::ON_DEMAND;
use homing_gateway::{Peer, Target};
use homing_types::fleet::TagRef;
use homing_types::{NodeId, Service};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::time::sleep;

use crate::kept::{Kept, Listener};
use crate::limits::{SESSION_IDLE_MAX, SESSIONS_MAX};

type Turn = tokio::sync::Mutex<()>;

/// Dropping it ends the sessions.
pub(crate) struct Sessions {
    pub(crate) agent: AgentHandle,
    pub(crate) capabilities: Map<String, Value>,
    /// `None` for the shared client.
    pub(crate) listener: Option<Listener>,
    rows: Mutex<Vec<Row>>,
    turns: Mutex<HashMap<Target, Weak<Turn>>>,
}

struct Row {
    kept: Arc<Kept>,
    /// The names and tags that have led to it.
    spellings: Vec<Peer>,
}

impl Sessions {
    pub(crate) fn new(
        agent: &AgentHandle,
        capabilities: Map<String, Value>,
        listener: Option<Listener>,
    ) -> Arc<Self> {
        let (rows, turns) = Default::default();
        Arc::new(Self { agent: agent.clone(), capabilities, listener, rows, turns })
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.listener.is_none()
    }

    /// Returns the lock that keeps simultaneous calls from opening a session each.
    pub(crate) fn turn(&self, key: Target) -> Arc<Turn> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&key).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(key, Arc::downgrade(&turn));
        turn
    }

    pub(crate) fn find(
        &self,
        service: &Service,
        is_wanted: impl Fn(&Kept) -> bool,
    ) -> Option<Arc<Kept>> {
        let rows = self.rows.lock();
        let mut all = rows.iter().map(|row| &row.kept);
        all.find(|kept| kept.target.service == *service && is_wanted(kept)).cloned()
    }

    pub(crate) fn with_member(&self, member: NodeId, service: &Service) -> Option<Arc<Kept>> {
        self.find(service, |kept| kept.member == Some(member))
    }

    /// Returns the session that this name or tag has led to before.
    pub(crate) fn known_as(&self, target: &Target) -> Option<Arc<Kept>> {
        let is_same = |peer: &Peer| match (peer, &target.peer) {
            (Peer::Tag(one), Peer::Tag(other)) => is_same_tag(one, other),
            (one, other) => one == other,
        };
        let rows = self.rows.lock();
        let mut all = rows.iter().filter(|row| row.kept.target.service == target.service);
        all.find(|row| row.spellings.iter().any(is_same)).map(|row| row.kept.clone())
    }

    /// Notes that a name or tag has led to a session.
    pub(crate) fn remember(&self, peer: &Peer, kept: &Arc<Kept>) {
        let mut rows = self.rows.lock();
        for row in rows.iter_mut().filter(|row| row.kept.target.service == kept.target.service) {
            row.spellings.retain(|other| other != peer);
            row.spellings.extend(Arc::ptr_eq(&row.kept, kept).then(|| peer.clone()));
        }
    }

    /// Adds a new session, or returns the one that its member has already.
    pub(crate) fn insert(&self, new: Arc<Kept>) -> Result<Arc<Kept>, ApiError> {
        let mut rows = self.rows.lock();
        rows.retain(|row| !row.kept.is_spent());
        let is_same =
            |it: &Kept| it.member == new.member && it.target.service == new.target.service;
        if let Some(row) = rows.iter().find(|row| new.member.is_some() && is_same(&row.kept)) {
            return Ok(row.kept.clone());
        }
        if rows.len() >= SESSIONS_MAX {
            let all = rows.iter().map(|row| &row.kept).enumerate();
            let spare = all.filter(|(_, it)| !it.needs_report() || it.session().is_none());
            let oldest = spare.min_by_key(|(_, it)| (it.needs_report(), it.usage().latest));
            let (at, _) = oldest.ok_or_else(too_many)?;
            rows.remove(at);
        }
        if self.is_shared() {
            self.end_when_idle(Arc::downgrade(&new));
        }
        rows.push(Row { kept: new.clone(), spellings: Vec::new() });
        Ok(new)
    }

    /// Ends an idle session with a command, whose process may hold a lock or a port that another
    /// client's will need.
    pub(crate) fn give_way(&self, member: NodeId, service: &Service) {
        let has_process =
            |it: &Kept| it.session().is_some_and(|it| it.headers().contains_key(ON_DEMAND));
        if let Some(kept) = self
            .with_member(member, service)
            .filter(|it| it.usage().running == 0 && has_process(it))
        {
            kept.end();
        }
    }

    pub(crate) fn remove(&self, kept: &Arc<Kept>) {
        kept.end();
        self.rows.lock().retain(|row| !Arc::ptr_eq(&row.kept, kept));
    }

    fn end_when_idle(&self, kept: Weak<Kept>) {
        let clock = self.agent.clock;
        self.agent.spawn(async move {
            loop {
                sleep(SESSION_IDLE_MAX / 10).await;
                let Some(kept) = kept.upgrade() else { return };
                let usage = kept.usage();
                if usage.running == 0 && clock.mono().since(usage.latest) >= SESSION_IDLE_MAX {
                    return kept.end();
                }
            }
        });
    }
}

fn is_same_tag(one: &TagRef, other: &TagRef) -> bool {
    one.tag == other.tag && one.fleet.iter().zip(&other.fleet).all(|(a, b)| a == b)
}

fn too_many() -> ApiError {
    ApiError::new(Code::LimitReached, format!("this client has {SESSIONS_MAX} MCP sessions"))
        .hint("restart the client, which ends them")
}
