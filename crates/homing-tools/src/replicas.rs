//! Lists replicas as one server, under a tag that leads to nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use homing_api::tools::ToolServer;
use homing_base::Service;

use crate::cache::Loaded;
use crate::hosts::Host;
use crate::names;
use crate::search::Listing;

/// One host's server, and what it has answered.
pub(crate) struct Offer<'a> {
    pub(crate) host: &'a Host,
    pub(crate) service: &'a Service,
    pub(crate) listing: Loaded<Listing>,
}

/// A server as users see it, with its tools if it has answered.
pub(crate) type Server = (ToolServer, Option<Arc<Listing>>);

/// Returns the servers by name. `is_whole` says whether `hosts` has all members with a tag.
pub(crate) fn merge(
    hosts: &[Host],
    offers: &[Offer<'_>],
    is_whole: &dyn Fn(&str) -> bool,
) -> Vec<Server> {
    let mut left: BTreeMap<_, _> =
        offers.iter().map(|offer| ((offer.host.about.node_id, offer.service), offer)).collect();
    // Where a call to each tag could go, whether or not that speaks MCP.
    let mut reach = BTreeMap::<_, Vec<_>>::new();
    for host in hosts {
        let Some(fleet) = &host.about.fleet else { continue };
        for tag in host.about.tags.iter().filter(|tag| is_whole(tag)) {
            for service in host.services.keys().filter(|service| host.runs(service)) {
                reach.entry((tag, fleet, service)).or_default().push((host.about.node_id, service));
            }
        }
    }
    let mut reach: Vec<_> = reach.into_iter().filter(|(_, keys)| keys.len() > 1).collect();
    reach.sort_by_key(|(_, keys)| std::cmp::Reverse(keys.len()));
    let mut servers = Vec::new();
    for ((tag, fleet, _), keys) in reach {
        let digests: Option<BTreeSet<_>> =
            keys.iter().map(|key| Some(left.get(key)?.listing.as_ref().ok()?.digest)).collect();
        if digests.is_some_and(|digests| digests.len() == 1) {
            let replicas: Vec<_> = keys.iter().filter_map(|key| left.remove(key)).collect();
            servers.push(server(&format!("tag:{tag}.{fleet}"), &replicas));
        }
    }
    servers.extend(left.into_values().map(|offer| server(&offer.host.about.peer, &[offer])));
    servers.sort_by(|(a, _), (b, _)| a.server.cmp(&b.server));
    servers
}

fn server(peer: &str, replicas: &[&Offer<'_>]) -> Server {
    let Offer { service, listing, .. } = replicas[0];
    let hosts = replicas.iter().map(|offer| offer.host.about.clone()).collect();
    let mut server = ToolServer::new(names::of(&peer, service), (*service).clone(), hosts);
    server.hosts.sort_by(|a, b| a.peer.cmp(&b.peer));
    server.tool_count = listing.as_ref().map_or(0, |listing| listing.tool_count());
    server.error = listing.clone().err();
    (server, listing.clone().ok())
}

#[cfg(test)]
mod tests {
    use homing_api::tools::ToolHost;
    use homing_base::NodeId;
    use serde_json::json;

    use super::*;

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
            version: traits & 8,
        }
    }

    #[test]
    fn in_every_fleet_of_three_a_tag_leads_only_to_the_tools_listed_for_it() {
        let service = names::default_service();
        let listing = |host: &Host| Listing::new(vec![json!({ "name": host.version.to_string() })]);
        let mut merged = 0;
        for traits in 0..1 << 12 {
            let hosts: Vec<_> = (0..3).map(|at| host(at, traits >> (4 * at))).collect();
            let offer = |host| Offer { host, service: &service, listing: Ok(listing(host).into()) };
            let offers: Vec<_> =
                hosts.iter().filter(|it| it.services[&service]).map(offer).collect();
            let servers = merge(&hosts, &offers, &|_| true);
            assert_eq!(servers.iter().map(|(it, _)| it.hosts.len()).sum::<usize>(), offers.len());
            for (server, listed) in servers {
                let is_its = |tag: &String| server.server == format!("tag:{tag}.lab");
                for host in hosts.iter().filter(|host| host.about.tags.iter().any(is_its)) {
                    assert!(host.services[&service], "{traits}");
                    assert_eq!(listing(host).digest, listed.as_ref().unwrap().digest, "{traits}");
                    merged += 1;
                }
            }
        }
        assert!(merged > 0);
    }
}
