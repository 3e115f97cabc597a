//! Gets the list of one server: the tools that a client's next call there would find.
//!
//! That is the list of the client's session, or else that of a new one, which is kept for all
//! clients with the same capabilities. Until a server has first answered, the list from its host's
//! trial stands in.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use homing_api::tools::{ToolList, ToolServer};
use homing_api::{ApiError, Code, HOMING};
use homing_gateway::hop::{INTERCHANGEABLE, ON_DEMAND};
use homing_gateway::{Peer, Target};
use homing_types::{Mono, NodeId, Service};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::cache::{Cache, Demand, Loaded, Version};
use crate::calls::Calls;
use crate::client::link::{Link, log_hint};
use crate::client::session::{Owner, Session, raw};
use crate::hosts::{self, Host};
use crate::kept::{Kept, too_slow};
use crate::limits::{
    ANSWER_WAIT, BUSY_WAIT, CACHE_AGE_MAX, COMMAND_LIST_FRESH, LIST_AGE_MAX, LIST_FRESH,
    LISTING_TURN, LISTINGS_MAX, LISTINGS_PER_HOST_MAX, OFFER_BYTES_MAX, START_TIMEOUT, START_WAIT,
    TRIED_LIST_DELAY,
};
use crate::replicas::Offer;
use crate::search::{Listing, cut};
use crate::sessions::Sessions;
use crate::{names, trial};

/// A server, and a client's capabilities as JSON, since a server may offer more for them.
type Key = (NodeId, Service, String);

pub(crate) struct Lists {
    calls: Calls,
    listings: Cache<Key, Listing>,
    tried: Cache<(NodeId, Service), Option<Arc<Listing>>>,
    turns: Arc<Semaphore>,
    turns_by_host: Mutex<BTreeMap<NodeId, Weak<Semaphore>>>,
}

/// One client's request for one server's list.
pub(crate) struct Inquiry<'a> {
    pub(crate) client: &'a Sessions,
    pub(crate) host: &'a Host,
    pub(crate) service: &'a Service,
    pub(crate) demand: Demand,
    /// Whether the list from the host's trial may stand in. A search waits for the server instead.
    pub(crate) takes_trial: bool,
}

impl Lists {
    pub(crate) fn new(calls: &Calls) -> Self {
        Self {
            calls: calls.clone(),
            listings: Cache::new(&calls.dialer.agent, LIST_FRESH, LIST_AGE_MAX, |_| Duration::ZERO),
            tried: Cache::new(&calls.dialer.agent, LIST_FRESH, CACHE_AGE_MAX, |_| Duration::ZERO),
            turns: Arc::new(Semaphore::new(LISTINGS_MAX)),
            turns_by_host: Mutex::default(),
        }
    }

    /// Forgets the lists of all other agents.
    pub(crate) fn retain(&self, hosts: &[Host]) {
        let known: BTreeSet<_> = hosts.iter().map(|it| it.about.node_id).collect();
        self.listings.retain(|(id, ..)| known.contains(id));
    }

    /// Returns the server's list, or why it has given none, with its last good one.
    pub(crate) async fn read<'a>(&self, inquiry: Inquiry<'a>) -> Offer<'a> {
        let Inquiry { host, service, demand, .. } = inquiry;
        let last_good = || {
            let of = |keys| self.listings.last_good(keys, host.version);
            of(inquiry.own_keys()).or_else(|| of(inquiry.all_keys()))
        };

        // This races with the server's own answer, and wins only if the service is down. Otherwise
        // it just leaves the trial's list in the cache.
        let key = (host.about.node_id, service.clone());
        let ask_host = async {
            sleep(TRIED_LIST_DELAY).await;
            if inquiry.takes_trial && last_good().is_none() {
                let (dialer, (id, service)) = (self.calls.dialer.clone(), key.clone());
                let load = async move { trial::fetch(&dialer, id, &service).await.map(Arc::new) };
                let read = self.tried.read(key.clone(), host.version, demand, |_| load.boxed());
                // Otherwise a host says that only of the services that fit into its record.
                if read.await.and_then(Result::err).is_some_and(|it| it.code == Code::TargetDown) {
                    return Err(inquiry.down());
                }
            }
            std::future::pending().await
        };

        let error = match tokio::select! { it = self.current(&inquiry) => it, it = ask_host => it }
        {
            Ok(listing) => return Offer { host, service, listing: Some(listing), error: None },
            Err(error) => error,
        };

        // An old list bridges a failure, but must not show tools that this agent may no longer use.
        let is_withdrawn = error.code.denies_access() || error.code == Code::NoSuchService;
        let tried = || Arc::unwrap_or_clone(self.tried.last_good(&key..=&key, host.version)?);
        let listing = last_good()
            .or_else(|| tried().filter(|_| inquiry.takes_trial && error.code == Code::Timeout));
        Offer { host, service, listing: listing.filter(|_| !is_withdrawn), error: Some(error) }
    }

    async fn current(&self, inquiry: &Inquiry<'_>) -> Loaded<Listing> {
        let Inquiry { client, host, service, demand, .. } = *inquiry;
        let peer = &host.about.peer;
        if host.is_offline {
            return Err(ApiError::new(Code::PeerOffline, format!("{peer} is offline"))
                .hint(format!("{HOMING} wait online {peer}")));
        }

        let kept = client.with_member(host.about.node_id, service);
        let Some(kept) = kept else {
            return self.of_new_session(inquiry).await;
        };
        if !demand.refresh {
            return match inquiry.of_open_session(&kept).await {
                Some(own) => own.inspect(|own| self.expire_older(inquiry, &kept, own)),
                None => self.of_new_session(inquiry).await,
            };
        }

        // A refresh also asks a new session, which shows whether the open one is out of date.
        let (own, new) = tokio::join!(inquiry.of_open_session(&kept), self.of_new_session(inquiry));
        match (own, new) {
            // A session that has announced changes differs on purpose.
            (Some(Ok(own)), Ok(new))
                if own.digest != new.digest && kept.list_changes.count() == 0 =>
            {
                kept.end();
                Ok(new)
            }
            (Some(Ok(own)), _) => Ok(own),
            (_, new) => new,
        }
    }

    /// Gives up the kept list if a later session has other tools, as after an edit of the server.
    fn expire_older(&self, inquiry: &Inquiry<'_>, kept: &Kept, own: &Listing) {
        let is_older = |it: &Listing| it.about.started.is_some_and(|at| at < kept.began);
        if kept.list_changes.count() == 0 {
            self.listings.expire(inquiry.own_keys(), |it| is_older(it) && it.digest != own.digest);
        }
    }

    async fn of_new_session(&self, inquiry: &Inquiry<'_>) -> Loaded<Listing> {
        let Inquiry { client, host, service, demand, .. } = *inquiry;
        // The news that it is back may not have arrived yet.
        if !host.runs(service) && !demand.refresh {
            return Err(inquiry.down());
        }
        let key = inquiry.key();
        if !client.is_shared() {
            self.listings.expire(inquiry.own_keys(), |listing| listing.about.lacks_offer);
        }
        let waited = self.listings.loading_for(&key, host.version);
        let load = |unchanged| self.load(inquiry, unchanged);
        let Some(loaded) = self.listings.read(key, host.version, demand, load).await else {
            let patience = if host.about.connected { START_WAIT } else { ANSWER_WAIT };
            let error = pending(&inquiry.server());
            return Err(if waited < patience { error } else { overdue(error) });
        };
        let listing = loaded.map_err(overdue)?;
        if demand.refresh {
            self.listings.expire(inquiry.all_keys(), |other| other.digest != listing.digest);
        }
        Ok(listing)
    }

    /// Renews a list. If that would start a process for no reason, only its host is asked.
    fn load(
        &self,
        inquiry: &Inquiry<'_>,
        unchanged: Option<Arc<Listing>>,
    ) -> BoxFuture<'static, Loaded<Listing>> {
        let calls = self.calls.clone();
        let (id, service) = (inquiry.host.about.node_id, inquiry.service.clone());
        let now = calls.dialer.agent.clock.mono();
        let unchanged = unchanged
            .filter(|it| it.about.started.is_some_and(|at| now.since(at) < COMMAND_LIST_FRESH));
        let with_offer = !inquiry.client.is_shared();
        let fresh = self.load_fresh(inquiry);
        Box::pin(async move {
            if let Some(listing) = unchanged {
                let services = hosts::report(&calls.dialer, id, &service).await?;
                if services.is_some_and(|all| all.contains_key(&service)) {
                    return Ok(listing);
                }
            }
            let outcome = fresh.await;
            // A server that locks a file cannot run twice.
            if outcome.is_err()
                && let Some(session) = calls.any_session(id, &service)
                && let Ok(Ok(listing)) = timeout(BUSY_WAIT, list(&session, now, with_offer)).await
            {
                return Ok(listing);
            }
            outcome
        })
    }

    /// Lists a server's tools in a session of its own, so that no process stays behind.
    fn load_fresh(&self, inquiry: &Inquiry<'_>) -> BoxFuture<'static, Loaded<Listing>> {
        let Inquiry { client, host, service, .. } = *inquiry;
        let dialer = self.calls.dialer.clone();
        let target = Target { peer: Peer::NodeId(host.about.node_id), service: service.clone() };
        let link = Link::new(&dialer.agent, &self.calls.gateway, target, &host.about.peer);
        let owner = Owner { capabilities: client.capabilities.clone(), on_news: None };
        let with_offer = !client.is_shared();
        let id = host.about.node_id.to_string();
        let service = service.clone();
        let turns = self.turns.clone();
        let turns_at_host = self.turns_at(host.about.node_id);

        async move {
            // Wait for the host first, so that its queue takes no turns from other hosts.
            let _turn_at_host = turns_at_host.acquire().await;
            let turn = turns.acquire().await;
            let mut listing = Box::pin(async {
                let session = Session::open_for(link.clone(), owner).await?;
                list(&session, dialer.agent.clock.mono(), with_offer).await
            });

            // A slow server gives up its turn but goes on, so that dead ones hold up no others.
            if let Ok(listed) = timeout(LISTING_TURN, &mut listing).await {
                return listed;
            }
            drop(turn);

            // A drain on either side would wait for a request that nobody needs.
            tokio::select! {
                listed = timeout(START_TIMEOUT, listing) => listed.map_err(|_| too_slow(&link.name()))?,
                _ = dialer.until_draining(&id, &service) => Err(draining(&link.name())),
                () = dialer.streams.until_draining() => Err(draining("this agent")),
            }
        }
        .boxed()
    }

    fn turns_at(&self, host: NodeId) -> Arc<Semaphore> {
        let mut all = self.turns_by_host.lock();
        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = all.get(&host).and_then(Weak::upgrade);
        let turns = turns.unwrap_or_else(|| Arc::new(Semaphore::new(LISTINGS_PER_HOST_MAX)));
        all.insert(host, Arc::downgrade(&turns));
        turns
    }
}

impl Inquiry<'_> {
    fn key(&self) -> Key {
        (self.host.about.node_id, self.service.clone(), raw(&self.client.capabilities).to_string())
    }

    fn own_keys(&self) -> RangeInclusive<Key> {
        self.key()..=self.key()
    }

    /// Returns the server's keys for clients of any capabilities.
    fn all_keys(&self) -> RangeInclusive<Key> {
        let key =
            |capabilities: String| (self.host.about.node_id, self.service.clone(), capabilities);
        key(String::new())..=key(char::MAX.into())
    }

    fn server(&self) -> String {
        names::of(&self.host.about.peer, self.service)
    }

    fn down(&self) -> ApiError {
        ApiError::new(Code::TargetDown, format!("the program behind {} is down", self.server()))
            .hint(log_hint(self.service))
    }

    /// Returns `None` if the session is over, or is busy and has given no list before.
    async fn of_open_session(&self, kept: &Kept) -> Option<Loaded<Listing>> {
        let session = kept.session()?;
        let now = self.client.agent.clock.mono();
        // The result of a call can overtake the notice that it has changed the list.
        let may_change = session.greeting()["capabilities"]["tools"]["listChanged"] == true;
        let changes = kept.list_changes.count() + u64::from(may_change) * kept.usage().finished;
        let source = self.host.version.source.wrapping_add(changes);
        let version = Version { source, ..self.host.version };
        let wait =
            if self.demand.refresh || kept.usage().running == 0 { BUSY_WAIT } else { LISTING_TURN };
        let deadline = self.demand.deadline.min(now.after(wait));
        let demand = Demand { deadline, is_patient: false, ..self.demand };
        let with_offer = !self.client.is_shared();
        let load = move |_: Option<Arc<Listing>>| {
            async move { list(&session, now, with_offer).await }.boxed()
        };
        let read = kept.listing.read((), version, demand, load).await;
        kept.session()?;
        let earlier = || kept.listing.last_good(.., version).filter(|_| !demand.refresh).map(Ok);
        read.map(|loaded| loaded.map_err(overdue)).or_else(earlier)
    }
}

/// Asks a session for its tools, and `with_offer` for its prompts and resources.
async fn list(session: &Session, now: Mono, with_offer: bool) -> Loaded<Listing> {
    let mut listing = Listing::new(session.list_tools().await?);
    let greeting = session.greeting();
    let about = &mut listing.about;
    about.program = cut(greeting["serverInfo"]["name"].as_str().unwrap_or_default());
    about.instructions = trial::instructions(greeting["instructions"].as_str());
    about.is_interchangeable = session.headers().contains_key(INTERCHANGEABLE);
    about.started = session.headers().contains_key(ON_DEMAND).then_some(now);
    let offer = &mut about.offer;
    offer.capabilities = greeting["capabilities"].as_object().cloned().unwrap_or_default();
    if with_offer {
        (offer.prompts, offer.resources, offer.resource_templates) = tokio::join!(
            items(session, "prompts", "prompts/list", "prompts"),
            items(session, "resources", "resources/list", "resources"),
            items(session, "resources", "resources/templates/list", "resourceTemplates"),
        );
    } else {
        let has = |capability: &str| offer.capabilities.contains_key(capability);
        about.lacks_offer = has("prompts") || has("resources");
    }
    Ok(Arc::new(listing))
}

/// Returns the beginning of another list, whose failure must not hide the tools.
async fn items(
    session: &Session,
    capability: &str,
    method: &str,
    key: &str,
) -> Vec<Map<String, Value>> {
    if !session.greeting()["capabilities"][capability].is_object() {
        return Vec::new();
    }
    let Ok(Ok(all)) = timeout(ANSWER_WAIT, session.list(method, key)).await else {
        return Vec::new();
    };
    let mut bytes = 0;
    let fitting = all.iter().take_while(|item| {
        bytes += raw(item).get().len();
        bytes <= OFFER_BYTES_MAX
    });
    fitting.filter_map(|item| item.as_object().cloned()).collect()
}

fn draining(who: &str) -> ApiError {
    ApiError::new(Code::PeerOffline, format!("{who} is draining"))
        .hint("try again after the restart")
}

fn pending(server: &str) -> ApiError {
    ApiError::new(Code::Timeout, format!("{server} has not answered yet"))
        .hint("it may still be starting; try again")
}

/// Marks a timeout as not worth waiting for, so that a dead server delays no later search.
fn overdue(mut error: ApiError) -> ApiError {
    if error.code == Code::Timeout {
        error.retry_after_ms = Some(START_WAIT.as_millis() as u64);
    }
    error
}

/// Returns whether a list is empty so far, and a server that is starting may soon add to it.
#[must_use]
pub fn is_worth_waiting(list: &ToolList) -> bool {
    list.tools.is_empty() && list.servers.iter().any(is_starting)
}

/// Returns whether that is so, or a server is starting on a connected host. Any other may be dead.
pub(crate) fn is_about_to_grow(list: &ToolList) -> bool {
    let is_near = |it: &ToolServer| is_starting(it) && it.hosts.iter().any(|host| host.connected);
    is_worth_waiting(list) || list.servers.iter().any(is_near)
}

/// Returns whether a server has given no list yet, and is not overdue.
pub(crate) fn is_starting(server: &ToolServer) -> bool {
    let error = server.error.as_ref().filter(|_| server.tool_count == 0);
    error.is_some_and(|it| it.code == Code::Timeout && it.retry_after_ms.is_none())
}
