//! Asks the MCP servers that this agent may use for their tools, and caches the lists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use homing_api::tools::{ToolList, ToolQuery};
use homing_api::{ApiError, Code, HOMING};
use homing_base::{NodeId, Service};
use homing_gateway::{Gateway, Peer, Target};
use homing_streams::dialer::Dialer;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::cache::{Cache, Demand, Loaded};
use crate::calls::{Calls, identify, too_slow};
use crate::client::link::{Link, log_hint};
use crate::client::session::Session;
use crate::hosts::{Host, Hosts, not_mcp};
use crate::limits::{
    ANSWER_WAIT, LIST_FRESH, LISTING_TURN, LISTINGS_MAX, LISTINGS_PER_HOST_MAX, SAMPLE_MAX,
    SERVERS_MAX, START_TIMEOUT,
};
use crate::names;
use crate::replicas::{self, Offer};
use crate::search::{Listing, Search};
use crate::sessions::Sessions;

/// The tools of all servers that this agent may use.
pub struct Catalogue {
    dialer: Dialer,
    gateway: Gateway,
    hosts: Hosts,
    sessions: Sessions,
    listings: Cache<(NodeId, Service), Listing>,
    turns: Arc<Semaphore>,
    turns_by_host: Mutex<BTreeMap<NodeId, Weak<Semaphore>>>,
}

impl Catalogue {
    /// Creates a catalogue, which asks nobody until it is read.
    #[must_use]
    pub fn new(calls: &Calls) -> Self {
        let Calls { dialer, gateway, sessions } = calls;
        Self {
            dialer: dialer.clone(),
            gateway: gateway.clone(),
            sessions: sessions.clone(),
            hosts: Hosts::new(dialer),
            listings: Cache::new(&dialer.agent, LIST_FRESH, |_| Duration::ZERO),
            turns: Arc::new(Semaphore::new(LISTINGS_MAX)),
            turns_by_host: Mutex::default(),
        }
    }

    /// Lists or searches the tools. A server that fails is part of the result.
    ///
    /// # Errors
    /// `usage` for an invalid query; or why the `server` in it leads to no MCP server.
    pub fn list<'a>(&'a self, query: &'a ToolQuery) -> BoxFuture<'a, Result<ToolList, ApiError>> {
        Box::pin(async move {
            let search = Search::new(query)?;
            let wait = query.timeout_ms.map_or(ANSWER_WAIT, Duration::from_millis);
            let demand = Demand {
                deadline: self.dialer.agent.clock.mono().after(wait.min(2 * START_TIMEOUT)),
                is_patient: query.timeout_ms.is_some(),
                refresh: query.refresh,
            };
            let (mut hosts, mut is_complete) = self.hosts.all(demand).await?;
            if let Some(fleet) = &query.fleet {
                hosts.retain(|host| {
                    host.about.fleet.as_ref().is_some_and(|it| it.as_str() == fleet)
                });
            }
            // Only a view of all its members shows whether a tag stands for one server.
            let mut whole_tag = None;
            if let Some(server) = &query.server {
                let (peer, service) = names::parse(server)?;
                let narrowed = self
                    .narrow(&mut hosts, &peer, service.as_ref(), query.assume_mcp, demand)
                    .await;
                is_complete |= !hosts.is_empty() && !matches!(peer, Peer::Tag(_));
                narrowed.map_err(|error| {
                    let is_denial = matches!(error.code, Code::NotFound | Code::NoSuchService);
                    if is_denial && !is_complete { unlisted(&peer) } else { error }
                })?;
                if let Peer::Tag(tag) = peer {
                    whole_tag = Some(tag.tag.to_string());
                }
            } else {
                self.complete(&mut hosts, demand).await;
            }
            let (offers, has_all) = self.ask_all(&hosts, demand).await;
            is_complete &= has_all && !hosts.iter().any(|host| host.has_more);
            // A denial is an answer: there is no tool for this agent.
            let mut failures = offers.iter().filter_map(|offer| offer.listing.as_ref().err());
            is_complete &= failures.all(|error| error.code.denies_access());
            let is_whole = |tag: &str| query.server.is_none() || whole_tag.as_deref() == Some(tag);
            let mut list = search.run(replicas::merge(&hosts, &offers, &is_whole));
            list.complete = is_complete;
            Ok(list)
        })
    }

    /// Adds the services that records have no room for, and leaves most of the time to servers.
    async fn complete(&self, hosts: &mut [Host], demand: Demand) {
        let now = self.dialer.agent.clock.mono();
        let demand = Demand { deadline: now.after(demand.deadline.since(now) / 3), ..demand };
        let wanted = names::default_service();
        let mut asking = Vec::new();
        for host in hosts.iter_mut().filter(|host| host.has_more && !host.is_offline) {
            asking.push(self.update(host, &wanted, demand));
        }
        join_all(asking).await;
    }

    async fn update(&self, host: &mut Host, wanted: &Service, demand: Demand) {
        if let Some(services) = self.hosts.ask(host, wanted, demand).await {
            host.services = services;
            host.has_more = false;
        }
    }

    /// Keeps the hosts and the service that were asked for, and fails if no server is left.
    async fn narrow(
        &self,
        hosts: &mut Vec<Host>,
        peer: &Peer,
        service: Option<&Service>,
        assume_mcp: bool,
        demand: Demand,
    ) -> Result<(), ApiError> {
        let wanted = service.cloned().unwrap_or_else(names::default_service);
        let mut single = None;
        if let Peer::Tag(tag) = peer {
            hosts.retain(|host| tag.fleet.is_none() || tag.fleet == host.about.fleet);
            hosts.retain(|host| host.about.tags.contains(&tag.tag.to_string()));
        } else {
            single = Some(identify(&self.dialer, peer).await?);
            hosts.retain(|host| Some(host.about.node_id) == single);
        }
        let is_wanted = |name: &Service| service.is_none_or(|service| service == name);
        let has_server =
            |host: &Host| host.services.iter().any(|(name, is)| *is && is_wanted(name));
        let lacks_server = !hosts.iter().any(has_server);
        let mut asking = Vec::new();
        for host in hosts.iter_mut().filter(|host| !host.is_offline) {
            // The service may be unlisted, or newer than the record.
            if host.has_more || (lacks_server && asking.len() < SAMPLE_MAX) {
                asking.push(self.update(host, &wanted, demand));
            }
        }
        join_all(asking).await;
        for host in &mut *hosts {
            host.services.retain(|name, _| is_wanted(name));
            if assume_mcp && (single.is_some() || host.services.contains_key(&wanted)) {
                host.services.insert(wanted.clone(), true);
            }
        }
        if hosts.iter().any(has_server) {
            return Ok(());
        }
        if hosts.iter().any(|host| host.services.contains_key(&wanted)) {
            return Err(not_mcp(&names::of(peer, &wanted)));
        }
        if let Some(id) = single {
            // This tells an agent without a server from one that is away or not trusted.
            self.dialer.open_card(id).await?.dismiss();
        } else if hosts.is_empty() {
            return Err(ApiError::new(Code::NotFound, format!("no other member has {peer}"))
                .hint(format!("{HOMING} fleet members")));
        }
        let named = service.map(|name| format!(" named {name}")).unwrap_or_default();
        let message = format!("{peer} offers no MCP server{named} to this agent");
        Err(ApiError::new(Code::NoSuchService, message)
            .hint(format!("list the servers that it may use: {HOMING} mcp tools")))
    }

    /// Returns the answer of each server, and whether all of them fit the limit.
    async fn ask_all<'a>(&self, hosts: &'a [Host], demand: Demand) -> (Vec<Offer<'a>>, bool) {
        let mut all = Vec::new();
        // An agent may be in several fleets.
        let mut seen = BTreeSet::new();
        for host in hosts {
            for (service, is_mcp) in &host.services {
                if *is_mcp && seen.insert((host.about.node_id, service)) {
                    all.push((host, service));
                }
            }
        }
        all.sort_by_key(|(host, service)| !host.runs(service));
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (host, service) in all.iter().copied().take(SERVERS_MAX) {
            let about = &host.about;
            let alone = (about.tags.is_empty() || !host.runs(service)).then_some(about.node_id);
            groups.entry((service, &about.fleet, &about.tags, alone)).or_default().push(host);
        }
        let mut asking = Vec::new();
        for ((service, ..), group) in groups {
            asking.push(self.ask_group(group, service, demand));
        }
        (join_all(asking).await.into_iter().flatten().collect(), all.len() <= SERVERS_MAX)
    }

    /// Asks members with the same tags. One is not enough, because unrelated servers often share
    /// a token and the default name.
    async fn ask_group<'a>(
        &self,
        group: Vec<&'a Host>,
        service: &'a Service,
        demand: Demand,
    ) -> Vec<Offer<'a>> {
        let (sample, rest) = group.split_at(group.len().min(SAMPLE_MAX));
        let mut answers = join_all(sample.iter().map(|host| self.ask(host, service, demand))).await;
        let listings: Vec<_> = answers.iter().flatten().cloned().collect();
        let do_agree = listings.iter().all(|it| it.digest == listings[0].digest);
        let is_open = answers.iter().any(|it| it.as_ref().is_err_and(|e| e.code == Code::Timeout));
        if do_agree && listings.len() > sample.len() / 2 {
            answers.resize(group.len(), Ok(listings[0].clone()));
        } else if do_agree && is_open {
            answers.extend(rest.iter().map(|host| Err(pending(host, service))));
        } else {
            answers.extend(join_all(rest.iter().map(|it| self.ask(it, service, demand))).await);
        }
        group
            .into_iter()
            .zip(answers)
            .map(|(host, listing)| Offer { host, service, listing })
            .collect()
    }

    async fn ask(&self, host: &Host, service: &Service, demand: Demand) -> Loaded<Listing> {
        let peer = &host.about.peer;
        if host.is_offline {
            return Err(ApiError::new(Code::PeerOffline, format!("{peer} is offline"))
                .hint(format!("{HOMING} wait online {peer}")));
        }
        // The news that it is back may not have arrived yet.
        if !host.runs(service) && !demand.refresh {
            let message = format!("the program behind {} is down", names::of(peer, service));
            return Err(ApiError::new(Code::TargetDown, message).hint(log_hint(service)));
        }
        let key = (host.about.node_id, service.clone());
        let read = self
            .listings
            .read(key, host.version, demand, || self.load(host, service, demand.refresh))
            .await;
        read.unwrap_or_else(|| Err(pending(host, service)))
    }

    /// Lists the tools that a call would find. A `refresh` starts anew, and takes the calls along.
    fn load(
        &self,
        host: &Host,
        service: &Service,
        refresh: bool,
    ) -> BoxFuture<'static, Result<Listing, ApiError>> {
        let key = Target { peer: Peer::NodeId(host.about.node_id), service: service.clone() };
        let (sessions, about) = (self.sessions.clone(), host.about.clone());
        let fresh = self.load_fresh(host, service);
        Box::pin(async move {
            if !refresh {
                let Some(listing) = sessions.list(&key).await else { return fresh.await };
                return Ok(listing);
            }
            match fresh.await {
                Ok(listing) => {
                    sessions.end_outdated(&about, &key.service, &listing).await;
                    Ok(listing)
                }
                // A server that locks a file cannot run twice.
                Err(error) => sessions.list(&key).await.ok_or(error),
            }
        })
    }

    /// Lists a server's tools in a session of its own, so that no process stays behind.
    fn load_fresh(
        &self,
        host: &Host,
        service: &Service,
    ) -> BoxFuture<'static, Result<Listing, ApiError>> {
        let target = Target { peer: Peer::NodeId(host.about.node_id), service: service.clone() };
        let link = Link::new(&self.dialer.agent, &self.gateway, target, &host.about.peer);
        let dialer = self.dialer.clone();
        let id = host.about.node_id.to_string();
        let service = service.clone();
        let turns = self.turns.clone();
        let turns_at_host = self.turns_at(host.about.node_id);
        async move {
            let _turn_at_host = turns_at_host.acquire().await;
            let turn = turns.acquire().await;
            let mut listing = Box::pin(async {
                Ok(Listing::new(Session::open(link.clone()).await?.list_tools().await?))
            });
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

fn unlisted(peer: &Peer) -> ApiError {
    ApiError::new(Code::RelayUnavailable, format!("cannot find out which servers {peer} has"))
        .why("no relay or member gave the whole list of members")
        .hint(format!("try again, or check the connection: {HOMING} netcheck"))
}

fn draining(who: &str) -> ApiError {
    ApiError::new(Code::PeerOffline, format!("{who} is draining"))
        .hint("try again after the restart")
}

fn pending(host: &Host, service: &Service) -> ApiError {
    let server = names::of(&host.about.peer, service);
    ApiError::new(Code::Timeout, format!("{server} has not answered yet"))
        .hint("it may still be starting; try again")
}
