//! Finds the MCP servers that a query means, and searches their lists.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use homing_api::tools::{ToolList, ToolQuery};
use homing_api::{ApiError, Code, HOMING};
use homing_gateway::Peer;
use homing_types::Service;

use crate::cache::Demand;
use crate::calls::Calls;
use crate::hosts::{Host, Hosts, not_mcp};
use crate::limits::{ANSWER_WAIT, SAMPLE_MAX, SERVERS_MAX, START_TIMEOUT};
use crate::lists::{Inquiry, Lists};
use crate::names;
use crate::replicas::{self, Offer};
use crate::route::identify;
use crate::search::Search;
use crate::sessions::Sessions;

/// The tools of all servers that this agent may use.
pub struct Catalogue {
    calls: Calls,
    hosts: Hosts,
    lists: Lists,
}

impl Catalogue {
    /// Creates a catalogue, which asks nobody until it is read.
    #[must_use]
    pub fn new(calls: &Calls) -> Self {
        Self { calls: calls.clone(), hosts: Hosts::new(&calls.dialer), lists: Lists::new(calls) }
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
                deadline: self.calls.dialer.agent.clock.mono().after(wait.min(2 * START_TIMEOUT)),
                is_patient: query.timeout_ms.is_some(),
                refresh: query.refresh,
            };
            let client = self.calls.sessions_of(query.client.as_deref())?;

            // A host that is missing from a partial view may still be there, so its lists are kept.
            let (mut hosts, mut is_complete) = self.hosts.all(demand).await?;
            if is_complete {
                self.lists.retain(&hosts);
            }

            // A query for one agent does not depend on whether all the others are known.
            let peer = self.select(&mut hosts, query, demand, is_complete).await?;
            is_complete |= peer.as_ref().is_some_and(|it| !matches!(it, Peer::Tag(_)));

            let (offers, has_all) = self.ask_all(&client, &hosts, demand, query.offers).await;
            is_complete &= has_all && !hosts.iter().any(|host| host.has_more);
            // A denial is an answer: there is no tool for this agent.
            let mut failures = offers.iter().filter_map(|offer| offer.error.as_ref());
            is_complete &= failures.all(|error| error.code.denies_access());

            // Only a view of all its members shows whether a tag stands for one server.
            let is_whole = |tag: &str| match &peer {
                Some(Peer::Tag(asked)) => asked.tag.to_string() == tag,
                other => other.is_none(),
            };
            let mut list = search.run(replicas::merge(&hosts, &offers, &is_whole, query.offers));

            if peer.is_none() {
                list.lost_fleets = self.hosts.lost_fleets().await?;
                list.lost_fleets.retain(|name| query.fleet.as_ref().is_none_or(|it| it == name));
            }
            list.complete = is_complete && list.lost_fleets.is_empty();
            Ok(list)
        })
    }

    /// Keeps the hosts and services that a query asks for, and returns the peer that it names.
    async fn select(
        &self,
        hosts: &mut Vec<Host>,
        query: &ToolQuery,
        demand: Demand,
        knows_all: bool,
    ) -> Result<Option<Peer>, ApiError> {
        if let Some(fleet) = &query.fleet {
            hosts.retain(|host| host.about.fleet.as_ref().is_some_and(|it| it.as_str() == fleet));
        }
        let Some(server) = &query.server else {
            self.complete(hosts, demand).await;
            return Ok(None);
        };
        let (peer, service) = names::parse(server)?;
        if matches!(peer, Peer::Name(_)) && self.narrow_to_service(hosts, server, demand).await {
            return Ok(None);
        }
        let narrowed = self.narrow(hosts, &peer, service.as_ref(), query.assume_mcp, demand).await;
        let is_certain = knows_all || !(hosts.is_empty() || matches!(peer, Peer::Tag(_)));
        narrowed.map_err(|error| {
            let is_denial = matches!(error.code, Code::NotFound | Code::NoSuchService);
            if is_denial && !is_certain { unlisted(&peer) } else { error }
        })?;
        Ok(Some(peer))
    }

    /// Takes a name that no agent has for that of a server, such as `github`, if there is one.
    async fn narrow_to_service(&self, hosts: &mut [Host], name: &str, demand: Demand) -> bool {
        let name = name.to_lowercase();
        let Ok(service) = name.parse::<Service>() else { return false };
        let is_member =
            hosts.iter().any(|it| it.about.peer.split('.').next() == Some(name.as_str()));
        if is_member || self.calls.dialer.agent.holder(&name).await.is_some() {
            return false;
        }
        self.complete(hosts, demand).await;
        if !hosts.iter().any(|host| host.services.get(&service) == Some(&true)) {
            return false;
        }
        for host in hosts {
            host.services.retain(|other, _| *other == service);
        }
        true
    }

    /// Adds the services that records have no room for, and leaves most of the time to servers.
    async fn complete(&self, hosts: &mut [Host], demand: Demand) {
        let now = self.calls.dialer.agent.clock.mono();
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
            single = Some(identify(&self.calls.dialer, peer).await?);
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

        // No server is left. The rest only finds the most exact reason.
        if hosts.iter().any(|host| host.services.contains_key(&wanted)) {
            return Err(not_mcp(&names::of(peer, &wanted)));
        }
        if let Some(id) = single {
            // This tells an agent without a server from one that is away or not trusted.
            self.calls.dialer.open_card(id).await?.dismiss();
        } else if hosts.is_empty() {
            return Err(ApiError::new(Code::NotFound, format!("no other member has {peer}"))
                .hint(format!("{HOMING} fleet members")));
        }

        if let Some(host) = hosts.iter().find(|host| host.has_more) {
            let code = if host.is_offline { Code::PeerOffline } else { Code::Timeout };
            return Err(ApiError::new(code, format!("cannot find out which servers {peer} has"))
                .why(format!("{} has not said", host.about.peer))
                .hint(format!("try again, or check it: {HOMING} ping {}", host.about.peer)));
        }

        let named = service.map_or_default(|name| format!(" named {name}"));
        let message = format!("{peer} offers no MCP server{named} to this agent");
        Err(ApiError::new(Code::NoSuchService, message)
            .hint(format!("list the servers that it may use: {HOMING} mcp tools")))
    }

    /// Returns the answer of each server, and whether all of them fit the limit.
    async fn ask_all<'a>(
        &self,
        client: &'a Sessions,
        hosts: &'a [Host],
        demand: Demand,
        takes_trial: bool,
    ) -> (Vec<Offer<'a>>, bool) {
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
        let mut asking = Vec::new();
        for (host, service) in all.iter().copied().take(SERVERS_MAX) {
            asking.push(self.lists.read(Inquiry { client, host, service, demand, takes_trial }));
        }
        (join_all(asking).await, all.len() <= SERVERS_MAX)
    }
}

fn unlisted(peer: &Peer) -> ApiError {
    ApiError::new(Code::RelayUnavailable, format!("cannot find out which servers {peer} has"))
        .why("no relay or member gave the whole list of members")
        .hint(format!("try again, or check the connection: {HOMING} netcheck"))
}
