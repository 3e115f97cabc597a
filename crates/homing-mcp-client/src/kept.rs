//! One client's session with one member, and what has happened in it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use homing_api::{ApiError, Code, HOMING, words};
use homing_control::agent::AgentHandle;
use homing_gateway::hop::{INTERCHANGEABLE, REPLICA_ID};
use homing_gateway::{Gateway, Peer, Target};
use homing_mcp::wire::PING;
use homing_types::{Mono, NodeId};
use hyper::HeaderMap;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::time::timeout;

use crate::cache::Cache;
use crate::client::link::Link;
use crate::client::session::{News, Owner, RawObject, Session};
use crate::limits::{BUSY_WAIT, CACHE_AGE_MAX, LIST_FRESH, START_TIMEOUT};
use crate::search::Listing;
use crate::{hosts, names};

/// Takes what belongs to no request, with the name of the server that has sent it.
pub(crate) type Listener = Arc<dyn Fn(&str, News) + Send + Sync>;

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
        agent: &AgentHandle,
        capabilities: &Map<String, Value>,
        listener: Option<&Listener>,
        gateway: &Gateway,
        target: &Target,
        expected: Option<NodeId>,
    ) -> Result<Arc<Self>, ApiError> {
        let peer = target.peer.to_string();
        let link = Link::new(agent, gateway, target.clone(), &peer);
        let asked = link.name();
        let list_changes = ListChanges::default();
        let server = Arc::new(OnceLock::new());
        let owner =
            owner(capabilities, listener, asked.clone(), server.clone(), list_changes.clone());
        let opening = timeout(START_TIMEOUT, Session::open_for(link, owner));
        let session = opening.await.map_err(|_| too_slow(&asked))??;

        // A session at a tag is tied to one member only if the server keeps state.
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
        let is_relied_on = session.is_sticky() || (listener.is_some() && !is_interchangeable);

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
    capabilities: &Map<String, Value>,
    listener: Option<&Listener>,
    asked: String,
    server: Arc<OnceLock<String>>,
    list_changes: ListChanges,
) -> Owner {
    let listener = listener.cloned();
    let on_news = move |news: News| {
        list_changes.note(&news);
        if let Some(listener) = &listener {
            listener(server.get().unwrap_or(&asked), news);
        }
    };
    Owner { capabilities: capabilities.clone(), on_news: Some(Arc::new(on_news)) }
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

/// Tells a client that its session is gone, in place of running its call.
pub(crate) fn lost(server: &str) -> ApiError {
    let message = format!("the session with {server} was lost, so this call has not run");
    let mut error = ApiError::new(Code::StreamBroken, message);
    // The same call would run on the lost state.
    error.retryable = false;
    error
        .why("whatever earlier calls had opened, such as a page or a transaction, is gone")
        .hint("start over from the first step; the next call begins a new session")
}

pub(crate) fn too_slow(server: &str) -> ApiError {
    let message = format!("{server} did not answer within {}", words::duration(START_TIMEOUT));
    ApiError::new(Code::Timeout, message)
        .hint(format!("see the log on its host, or try again: {HOMING} mcp tools {server}"))
}
