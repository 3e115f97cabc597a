//! Decides who is asking, and caches the members that the answer depends on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::request::Parts;
use homing_types::{Mono, NodeId};

use super::problem::{Outcome, Problem};
use super::{Caller, Settings, Shared, clock};
use crate::members::Members;

/// How long the members are reused. Reading them blocks the agent, so a large fleet waits longer.
const MEMBERS_LIFE: Duration = Duration::from_millis(100);
const MEMBERS_LIFE_PER_AGENT: Duration = Duration::from_micros(250);
/// The headers with which a proxy says that it asks for somebody else.
const PROXY_HEADERS: [&str; 5] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-real-ip"];

/// The sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Audience {
    /// A program on the registry's host, which sees every fleet of the registry.
    Local,
    /// An authenticated agent, which sees the fleets that it is a member of.
    Peer(NodeId),
    /// Anybody else, who sees only the members that are published.
    Public,
}

impl Audience {
    pub(super) fn of(settings: &Settings, request: &Parts) -> Self {
        if let Some(peer) = request.extensions.get::<Self>() {
            return *peer;
        }
        let Some(Caller(from)) = request.extensions.get() else { return Self::Public };
        let from = from.ip().to_canonical();
        // A proxy on this host connects from loopback too.
        let may_be_proxy = settings.has_local_proxy
            || settings.trusted_proxies.iter().any(|range| range.contains(from))
            || PROXY_HEADERS.iter().any(|name| request.headers.contains_key(*name));
        if from.is_loopback() && !may_be_proxy { Self::Local } else { Self::Public }
    }
}

/// The members as the node last reported them.
#[derive(Default)]
pub(super) struct MemberCache {
    latest: tokio::sync::Mutex<Option<(Mono, Arc<Members>)>>,
    has_fleets: AtomicBool,
}

impl MemberCache {
    /// Returns whether answers depend on who asks, so that none may be shared between callers.
    pub(super) fn has_fleets(&self) -> bool {
        self.has_fleets.load(Ordering::Acquire)
    }
}

impl Shared {
    /// Returns the members of the node's fleets. Without them, nobody can tell what is private.
    pub(super) async fn members(&self) -> Outcome<Arc<Members>> {
        let mut latest = self.member_cache.latest.lock().await;
        let is_fresh = latest.as_ref().is_some_and(|(until, _)| clock::mono() < *until);
        if !is_fresh && let Some(members) = self.network.members().await {
            let life = MEMBERS_LIFE + MEMBERS_LIFE_PER_AGENT * members.by_agent.len() as u32;
            self.member_cache.has_fleets.store(members.has_fleets(), Ordering::Release);
            *latest = Some((clock::mono().after(life), members));
        }
        let members = latest.as_ref().map(|(_, members)| Arc::clone(members));
        members.ok_or_else(|| Problem::busy("its node is not running").into())
    }
}
