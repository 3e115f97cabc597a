//! Remembers who holds each session, task, question and context. It is only a cache.

use std::sync::Arc;

use homing_mcp::observe::{Handle, Seen};
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;

use super::table::Table;
use crate::answer::Place;
use crate::limits::{AFFINITIES_MAX, AGENT_PATHS_MAX, SESSIONS_MAX};
use crate::sessions::Session;
use crate::target::{Peer, Target};

/// What a gateway knows of the work at all services.
#[derive(Default)]
pub(crate) struct Affinities {
    owners: Table<Owner, AFFINITIES_MAX>,
    sessions: Table<Arc<Session>, SESSIONS_MAX>,
    /// The paths that have taken requests of MCP or A2A, though no header said so.
    agent_paths: Table<(), AGENT_PATHS_MAX>,
}

/// Where a piece of work is.
#[derive(Clone, Copy)]
pub(crate) struct Owner {
    pub(crate) place: Place,
    /// The leg of the session that it belongs to, or 0.
    pub(crate) leg: u32,
}

/// The part of [`Affinities`] for one service, or for one session at it.
#[derive(Clone)]
pub(crate) struct Owners {
    all: Arc<Affinities>,
    scope: u64,
}

impl Owners {
    pub(crate) fn of(all: &Arc<Affinities>, target: &Target) -> Self {
        let scope = match &target.peer {
            // With and without the name of the fleet, it is the same service.
            Peer::Tag(tag) => all.owners.key((&tag.tag, &target.service)),
            _ => all.owners.key(target),
        };
        Self { all: all.clone(), scope }
    }

    pub(crate) fn within(&self, session: &HeaderValue) -> Self {
        Self { all: self.all.clone(), scope: self.key(session) }
    }

    pub(super) fn key(&self, name: impl std::hash::Hash) -> u64 {
        self.all.owners.key((self.scope, name))
    }

    pub(crate) fn owner(&self, handle: &Handle) -> Option<Owner> {
        self.all.owners.find(self.key(handle))
    }

    /// Notes the work that a server's message announces.
    pub(crate) fn learn(&self, seen: &Seen, owner: Owner) {
        for handle in seen.handles() {
            self.all.owners.insert(self.key(&handle), owner);
        }
    }

    /// Returns the session that this part is [within](Self::within).
    pub(crate) fn session(&self) -> Option<Arc<Session>> {
        self.all.sessions.find(self.scope)
    }

    pub(crate) fn set_session(&self, session: Option<Arc<Session>>) {
        match session {
            Some(session) => self.all.sessions.insert(self.scope, session),
            None => self.all.sessions.remove(self.scope),
        }
    }

    /// Returns the key of an HTTP+SSE endpoint, which is the same however a client resolves its URL.
    pub(super) fn endpoint_key(&self, path: &str, query: Option<&str>) -> u64 {
        let id = query.or(path.rsplit('/').find(|segment| !segment.is_empty()));
        self.key(percent_decode_str(id.unwrap_or_default()).decode_utf8_lossy())
    }

    pub(super) fn endpoint(&self, key: u64) -> Option<Owner> {
        self.all.owners.find(key)
    }

    pub(super) fn set_endpoint(&self, key: u64, owner: Option<Owner>) {
        match owner {
            Some(owner) => self.all.owners.insert(key, owner),
            None => self.all.owners.remove(key),
        }
    }

    pub(super) fn is_agent_path(&self, path: &str) -> bool {
        self.all.agent_paths.find(self.key(path)).is_some()
    }

    pub(super) fn note_agent_path(&self, path: &str) {
        self.all.agent_paths.insert(self.key(path), ());
    }
}
