//! Lists interchangeable servers as one, under a tag that leads to nothing else.
//!
//! Equal tools say nothing about the data behind them, so each owner has to declare it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use homing_api::tools::ToolServer;
use homing_api::{ApiError, Code};
use homing_types::Service;

use crate::hosts::Host;
use crate::names;
use crate::search::Listing;

/// One host's server, and what it has answered.
pub(crate) struct Offer<'a> {
    pub(crate) host: &'a Host,
    pub(crate) service: &'a Service,
    /// Its current list, or with an `error` its last good one.
    pub(crate) listing: Option<Arc<Listing>>,
    pub(crate) error: Option<ApiError>,
}

/// A server as users see it, with its tools if they are known.
pub(crate) type Server = (ToolServer, Option<Arc<Listing>>);

impl Offer<'_> {
    fn is_away(&self) -> bool {
        let is_away = |it: &ApiError| it.code == Code::PeerOffline || !self.host.runs(self.service);
        self.error.as_ref().is_some_and(is_away)
    }

    /// Returns the digest of its tools, if it is interchangeable.
    fn replica_digest(&self) -> Option<u64> {
        self.listing.as_ref().filter(|it| it.about.is_interchangeable).map(|it| it.digest)
    }
}

/// Returns the servers by name. `is_whole` says whether `hosts` has all members with a tag, and
/// `shows_away` whether a server that cannot be called keeps its tools.
pub(crate) fn merge(
    hosts: &[Host],
    offers: &[Offer<'_>],
    is_whole: &dyn Fn(&str) -> bool,
    shows_away: bool,
) -> Vec<Server> {
    let mut left: BTreeMap<_, _> =
        offers.iter().map(|offer| ((offer.host.about.node_id, offer.service), offer)).collect();

    // Where a call to each tag could go, whether or not that speaks MCP.
    let mut reach = BTreeMap::<_, Vec<_>>::new();
    for host in hosts {
        let Some(fleet) = &host.about.fleet else { continue };
        for tag in host.about.tags.iter().filter(|tag| is_whole(tag)) {
            for service in host.services.keys() {
                reach.entry((tag, fleet, service)).or_default().push(host);
            }
        }
    }

    // Members that are away count here, so that an outage does not change a server's name.
    let mut reach: Vec<_> = reach.into_iter().collect();
    reach.sort_by_key(|(_, members)| std::cmp::Reverse(members.len()));

    let mut servers = Vec::new();
    for ((tag, fleet, service), members) in reach {
        let key = |host: &Host| (host.about.node_id, service);
        let has_running = members.iter().any(|host| host.runs(service));
        let (callable, away): (Vec<&Host>, Vec<&Host>) =
            members.into_iter().partition(|host| host.runs(service) || !has_running);

        // Every member that a call could reach must be interchangeable, have the same tools and not
        // be listed under another tag already.
        let digests: Option<BTreeSet<_>> =
            callable.iter().map(|host| left.get(&key(host))?.replica_digest()).collect();
        if digests.is_none_or(|digests| digests.len() > 1) {
            continue;
        }

        let replicas: Vec<_> = callable.iter().filter_map(|host| left.remove(&key(host))).collect();
        servers.push(server(&format!("tag:{tag}.{fleet}"), &replicas, shows_away));
        for offer in away.iter().filter_map(|host| left.remove(&key(host))) {
            let is_distinct = offer.replica_digest().is_none();
            servers.push(server(&offer.host.about.peer, &[offer], shows_away && is_distinct));
        }
    }

    servers.extend(left.into_values().map(|it| server(&it.host.about.peer, &[it], shows_away)));
    servers.sort_by(|(a, _), (b, _)| a.server.cmp(&b.server));
    servers
}

fn server(peer: &str, replicas: &[&Offer<'_>], shows_away: bool) -> Server {
    let offer = replicas.iter().find(|offer| offer.error.is_none()).unwrap_or(&replicas[0]);
    let listing = offer.listing.clone().filter(|_| shows_away || !offer.is_away());
    let hosts = replicas.iter().map(|offer| offer.host.about.clone()).collect();
    let mut server = ToolServer::new(names::of(&peer, offer.service), offer.service.clone(), hosts);
    server.hosts.sort_by(|a, b| a.peer.cmp(&b.peer));
    server.tool_count = listing.as_ref().map_or(0, |listing| listing.tool_count());
    server.error.clone_from(&offer.error);
    server.trusted = offer.host.is_own || offer.host.about.fleet.is_some();
    (server, listing)
}

#[cfg(test)]
mod tests {
    use homing_api::tools::ToolHost;
    use homing_types::NodeId;
    use serde_json::json;

    use super::*;
    use crate::cache::Version;

    /// Each bit of `traits` decides one thing about the host.
    fn host(number: u8, traits: u64) -> Host {
        let mut about = ToolHost::new(NodeId([number; 32]), format!("host-{number}"));
        about.fleet = "lab".parse().ok();
        about.tags.extend((traits & 1 > 0).then(|| "a".to_owned()));
        about.tags.extend((traits & 2 > 0).then(|| "b".to_owned()));
        Host {
            about,
            services: [(names::default_service(), traits & 4 > 0)].into(),
            has_more: false,
            is_offline: false,
            down: Vec::new(),
            is_own: false,
            version: Version { source: traits & 8, rules: traits & 16 },
        }
    }

    #[test]
    fn in_every_fleet_of_three_a_tag_leads_only_to_declared_replicas_with_the_listed_tools() {
        let service = names::default_service();
        let listing = |host: &Host| {
            let mut listing =
                Listing::new(vec![json!({ "name": host.version.source.to_string() })]);
            listing.about.is_interchangeable = host.version.rules > 0;
            listing
        };
        let mut merged = 0;
        for traits in 0..1 << 15 {
            let hosts: Vec<_> = (0..3).map(|at| host(at, traits >> (5 * at))).collect();
            let offer = |host| Offer {
                host,
                service: &service,
                listing: Some(listing(host).into()),
                error: None,
            };
            let offers: Vec<_> =
                hosts.iter().filter(|it| it.services[&service]).map(offer).collect();
            let servers = merge(&hosts, &offers, &|_| true, false);
            assert_eq!(servers.iter().map(|(it, _)| it.hosts.len()).sum::<usize>(), offers.len());
            for (server, listed) in servers {
                let is_its = |tag: &String| server.server == format!("tag:{tag}.lab");
                for host in hosts.iter().filter(|host| host.about.tags.iter().any(is_its)) {
                    assert!(host.services[&service], "{traits}");
                    assert_eq!(listing(host).digest, listed.as_ref().unwrap().digest, "{traits}");
                    assert!(listing(host).about.is_interchangeable, "{traits}");
                    merged += 1;
                }
            }
        }
        assert!(merged > 0);
    }
}
