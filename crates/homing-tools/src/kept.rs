//! One client's session with one member, and what has happened in it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_base::{Mono, NodeId};
use homing_control::agent::AgentHandle;
use homing_gateway::hop::{INTERCHANGEABLE, REPLICA_ID};
use homing_gateway::{Gateway, Peer, Target};
use homing_mcp::wire::PING;
use hyper::HeaderMap;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::cache::Cache;
use crate::calls::too_slow;
use crate::client::link::Link;
use crate::client::session::{News, Owner, RawObject, Session};
use crate::limits::{BUSY_WAIT, CACHE_AGE_MAX, LIST_FRESH, START_TIMEOUT};
use crate::search::Listing;
use crate::sessions::Sessions;
use crate::{hosts, names};

/// A session, which stays in its client's table after its end until that has been reported.
pub(crate) struct Kept {
    /// The server as its first caller named it. The gateway follows a name to its next holder.
    pub(crate) target: Target,
    /// `None` for a tag whose servers have no sessions, because each request then finds its own.
    pub(crate) member: Option<NodeId>,
    /// The member's full name when the session began.
    pub(crate) name: String,
    pub(crate) began: Mono,
    pub(crate) has_state: bool,
    pub(crate) is_interchangeable: bool,
    /// Whether its client relies on its state.
    pub(crate) is_irreplaceable: bool,
    pub(crate) list_changes: ListChanges,
    pub(crate) listing: Cache<(), Listing>,
    session: Mutex<Option<Arc<Session>>>,
    usage: Mutex<Usage>,
    agent: AgentHandle,
}

#[derive(Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) latest: Mono,
    pub(crate) running: usize,
    /// The calls that may have run, and that nobody waits for any longer.
    pub(crate) finished: u64,
    /// The calls that were given up since the latest answer.
    pub(crate) abandoned: usize,
}

/// Counts how often a server has announced that one of its lists has changed.
#[derive(Clone, Default)]
pub(crate) struct ListChanges(Arc<AtomicU64>);

/// A running call, which counts as given up unless it is finished.
pub(crate) struct RunningCall<'a> {
    kept: &'a Kept,
    has_run: Option<bool>,
}

impl Kept {
    /// Opens a session. `expected` is the agent that the target means, unless that is a tag.
    pub(crate) async fn open(
        client: &Sessions,
        gateway: &Gateway,
        target: &Target,
        expected: Option<NodeId>,
    ) -> Result<Arc<Self>, ApiError> {
        let agent = &client.agent;
        let peer = target.peer.to_string();
        let link = Link::new(agent, gateway, target.clone(), &peer);
        let asked = link.name();
        let list_changes = ListChanges::default();
        let server = Arc::new(OnceLock::new());
        let owner = owner(client, asked.clone(), server.clone(), list_changes.clone());
        let opening = timeout(START_TIMEOUT, Session::open_for(link, owner));
        let session = opening.await.map_err(|_| too_slow(&asked))??;
        let has_state = session.has_state();
        let member = match target.peer {
            Peer::Tag(_) => replica(session.headers()).filter(|_| has_state),
            // The handshake may have waited for a successor.
            _ => agent.holder(&peer).await.or(expected),
        };
        let name = match member {
            Some(id) => hosts::name_of(agent, id).await,
            None => peer,
        };
        server.get_or_init(|| names::of(&name, &target.service));
        let is_interchangeable = session.headers().contains_key(INTERCHANGEABLE);
        // Separate commands expect no common state, unless the server's owner says so.
        let is_relied_on = session.is_sticky() || !(client.is_shared() || is_interchangeable);
        let usage = Usage { latest: agent.clock.mono(), running: 0, finished: 0, abandoned: 0 };
        Ok(Arc::new(Self {
            target: target.clone(),
            member,
            name,
            began: usage.latest,
            has_state,
            is_interchangeable,
            is_irreplaceable: has_state && is_relied_on,
            list_changes,
            listing: Cache::new(agent, LIST_FRESH, CACHE_AGE_MAX, |_| Duration::ZERO),
            session: Mutex::new(Some(Arc::new(session))),
            usage: Mutex::new(usage),
            agent: agent.clone(),
        }))
    }

    /// Returns the session, unless it is over.
    pub(crate) fn session(&self) -> Option<Arc<Session>> {
        self.session.lock().clone().filter(|session| session.loss().is_none())
    }

    /// Ends the session once its running calls have finished.
    pub(crate) fn end(&self) {
        self.session.lock().take();
        self.listing.retain(|()| false);
    }

    pub(crate) fn usage(&self) -> Usage {
        *self.usage.lock()
    }

    /// Returns whether its client must hear of its end before another call runs.
    pub(crate) fn needs_report(&self) -> bool {
        let usage = self.usage();
        self.is_irreplaceable && (usage.finished > 0 || usage.running > 0)
    }

    /// Returns whether nothing is left of it to use or to report.
    pub(crate) fn is_spent(&self) -> bool {
        self.session().is_none() && !self.needs_report()
    }

    /// Returns whether the server leaves a ping unanswered. The ping also reveals a loss.
    pub(crate) async fn is_silent(&self) -> bool {
        let Some(session) = self.session() else { return true };
        match timeout(BUSY_WAIT, session.request(PING, RawObject::new(), &drop)).await {
            Ok(Ok(_)) => false,
            Ok(Err(failure)) => ApiError::from(failure).code != Code::RateLimited,
            Err(_) => true,
        }
    }

    pub(crate) fn begin_call(&self) -> RunningCall<'_> {
        self.usage.lock().running += 1;
        RunningCall { kept: self, has_run: None }
    }
}

/// Returns the member that the gateway has chosen for a request to a tag.
pub(crate) fn replica(headers: &HeaderMap) -> Option<NodeId> {
    headers.get(REPLICA_ID)?.to_str().ok()?.parse().ok()
}

/// Passes on what a server sends between calls, under its member's name once that is known.
fn owner(
    client: &Sessions,
    asked: String,
    server: Arc<OnceLock<String>>,
    list_changes: ListChanges,
) -> Owner {
    let listener = client.listener.clone();
    let on_news = move |news: News| {
        list_changes.note(&news);
        if let Some(listener) = &listener {
            listener(server.get().unwrap_or(&asked), news);
        }
    };
    Owner { capabilities: client.capabilities.clone(), on_news: Some(Arc::new(on_news)) }
}

impl ListChanges {
    pub(crate) fn note(&self, news: &News) {
        if let News::Notification(message) = news
            && message.seen.method.as_deref().is_some_and(|it| it.ends_with("/list_changed"))
        {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl RunningCall<'_> {
    pub(crate) fn finish(mut self, has_run: bool) {
        self.has_run = Some(has_run);
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let mut usage = self.kept.usage.lock();
        usage.latest = self.kept.agent.clock.mono();
        usage.running -= 1;
        usage.finished += u64::from(self.has_run != Some(false));
        usage.abandoned = if self.has_run.is_some() { 0 } else { usage.abandoned + 1 };
    }
}
