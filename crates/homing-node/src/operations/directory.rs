//! Lists every known agent, and describes one in detail.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use data_encoding::BASE64;
use homing_api::cards::CARD_BYTES_MAX;
use homing_api::directory::{AgentCounts, AgentList, AgentQuery, History, KnownAgent, is_trusted};
use homing_api::documents::{AgentDetails, FleetMember};
use homing_api::peers::{PathKind, PeerSummary};
use homing_api::trust::TrustState;
use homing_api::{ApiError, Code, Schema, Stamp};
use homing_core::view::PeerView;
use homing_fleet::member_cache::Members;
use homing_transport::paths::{self, PathConditions};
use homing_types::{Address, NodeId, Record, Service};
use sha2::{Digest, Sha256};

use super::status_of;
use crate::VERSION;
use crate::node::Node;

const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 10_000;
/// Records copied per query, so that the driver is never blocked for long.
const RECORDS_PER_QUERY: usize = 1_024;
/// The time allowed for fetching a running peer's card.
const CARD_TIMEOUT: Duration = Duration::from_secs(2);

type Filter = fn(&KnownAgent) -> bool;

/// The filters, in the order of the fields of [`AgentCounts`], and then those without a count.
const FILTERS: [(&str, Filter); 7] = [
    ("all", |_| true),
    ("direct", |agent| has_path(agent, PathKind::Direct)),
    ("relayed", |agent| has_path(agent, PathKind::Relay)),
    ("away", |agent| has_trust(agent) && !agent.online),
    ("untrusted", |agent| !has_trust(agent)),
    ("outdated", |agent| agent.outdated),
    ("online", |agent| has_trust(agent) && agent.online),
];

impl Node {
    /// Lists one page of the agents that this node knows.
    ///
    /// # Errors
    /// `usage` for an unknown filter or order, or a limit out of range.
    pub async fn agents(&self, query: &AgentQuery) -> Result<AgentList, ApiError> {
        let usage = |message: &str| ApiError::new(Code::Usage, message);
        let wanted = query.filter.as_deref().unwrap_or("all");
        let (_, filter) =
            FILTERS.into_iter().find(|(name, _)| *name == wanted).ok_or_else(|| {
                usage(
                    "the filter must be all, online, direct, relayed, away, untrusted or outdated",
                )
            })?;
        let rank: fn(&KnownAgent) -> u64 = match query.sort.as_deref() {
            None => {
                |agent| u64::from(has_trust(agent)) + u64::from(agent.trust != TrustState::None)
            }
            Some("name") => |_| 0,
            Some("rtt") => |agent| agent.rtt_ms.map_or(0, |ms| (ms * 1_000.0) as u64),
            Some("seen") => |agent| agent.last_seen.map_or(0, |seen| seen.0.0),
            Some(_) => return Err(usage("the sort order must be name, rtt or seen")),
        };
        let limit = query.limit.unwrap_or(PAGE_DEFAULT);
        if !(1..=PAGE_MAX).contains(&limit) {
            return Err(usage("the limit must be between 1 and 10,000"));
        }

        let (known, text) = (self.known_agents().await?, query.q.trim().to_lowercase());
        let mut found: Vec<_> = known.values().filter(|agent| matches(agent, &text)).collect();
        if let Some(fleet) = &query.fleet {
            found.retain(|agent| agent.fleets.iter().any(|name| name.as_str() == fleet));
        }
        if let Some(tag) = &query.tag {
            let tag = tag.trim_prefix("tag:");
            found.retain(|agent| agent.tags.iter().any(|other| other == tag));
        }

        // The counts are taken before the chosen filter, so that they show what each would list.
        let [all, direct, relayed, away, untrusted, outdated, _] =
            FILTERS.map(|(_, filter)| found.iter().filter(|agent| filter(agent)).count());

        found.retain(|agent| filter(agent));
        found.sort_by_key(|&a| (Reverse(rank(a)), a.peer.name.is_none(), a.peer.name.as_ref()));
        Ok(AgentList {
            schema: Schema::new(),
            total: found.len(),
            counts: AgentCounts { all, direct, relayed, away, untrusted, outdated },
            agents: found.into_iter().skip(query.offset).take(limit).cloned().collect(),
        })
    }

    async fn known_agents(&self) -> Result<BTreeMap<NodeId, KnownAgent>, ApiError> {
        // Each source refines the one before: gossiped records, then peers, then fleet members.
        let (mut known, mut after) = (BTreeMap::new(), None);
        loop {
            let records = self.gossip_records(after, RECORDS_PER_QUERY).await?;
            let Some(last) = records.last() else { break };
            after = Some(last.node_id());
            for record in records.iter().filter(|record| !record.is_withdrawn()) {
                let id = record.node_id();
                known.insert(id, unconnected(id, Some(record)));
            }
        }

        let members = self.cached_members().await;
        let online: BTreeSet<_> =
            members.iter().filter(|(m, _)| m.online).map(|(m, _)| m.node_id).collect();
        for view in self.views().await? {
            let idle = online.contains(&view.node_id);
            let status = status_of(&self.shared, &view, self.now(), idle);
            // A relay's node would look like a stranger here. `netcheck` lists the relays.
            if view.relay.is_some()
                && status.peer.name.is_none()
                && status.trust.state == TrustState::None
            {
                known.remove(&view.node_id);
                continue;
            }

            let listed = unconnected(view.node_id, view.record.as_ref());
            let agent = KnownAgent {
                peer: status.peer,
                online: !view.links.is_empty(),
                path: Some(status.path),
                rtt_ms: status.rtt_ms,
                trust: status.trust.state,
                outdated: status.software.as_deref().is_some_and(|s| is_older(s, VERSION)),
                software: status.software,
                last_seen: status.last_seen.or(listed.last_seen),
                ..listed
            };
            known.insert(view.node_id, agent);
        }

        for (member, record) in members.iter() {
            let listed = || unconnected(member.node_id, record.as_ref());
            add_membership(known.entry(member.node_id).or_insert_with(listed), member);
        }

        known.remove(&self.node_id());
        Ok(known)
    }

    pub(super) async fn cached_members(&self) -> Arc<Members> {
        let (node, now) = (self.clone(), self.now());
        let load = async move {
            let mut members = Members::new();
            for fleet in node.query(move |agent| agent.fleets(now)).await.ok()? {
                let roster = node.roster(&fleet).await.unwrap_or_default();
                if roster.iter().any(|entry| entry.membership.node_id() == node.node_id()) {
                    members.extend(
                        roster
                            .into_iter()
                            .map(|e| (node.member(&fleet.ledger, &e, None), e.record)),
                    );
                }
            }
            Some(members)
        };
        self.shared.members.read(&self.shared.agent, load).await
    }

    /// Describes one known agent: its path from both ends, record, card and history.
    pub async fn agent(&self, peer: &str) -> Result<AgentDetails, ApiError> {
        let members = self.cached_members().await;
        let view = self.known_agent(peer, &members).await?;
        let idle = self.idle(std::slice::from_ref(&view)).await?.contains(&view.node_id);
        let status = status_of(&self.shared, &view, self.now(), idle);
        let card = tokio::time::timeout(CARD_TIMEOUT, self.fetch_card(&view, idle)).await;
        let memberships = members.iter().filter(|(member, _)| member.node_id == view.node_id);
        let fleets = memberships.map(|(member, _)| member.membership.fleet.clone()).collect();
        Ok(AgentDetails {
            schema: Schema::new(),
            their_why: self.their_why(&view).filter(|_| status.path.kind == PathKind::Relay),
            status,
            fleets,
            their_network: view.network.map(paths::facts_of),
            services: view.record.iter().flat_map(|record| record.services.clone()).collect(),
            record: view.record.as_ref().map(|record| BASE64.encode(record.bytes())),
            card: card.ok().flatten(),
            history: self.shared.events.history.list(Some(view.node_id)),
        })
    }

    /// Lists recent changes of paths, locations and trust.
    #[must_use]
    pub fn history(&self) -> History {
        History { schema: Schema::new(), events: self.shared.events.history.list(None) }
    }

    /// Finds a peer, or an agent that is known only by its record.
    async fn known_agent(&self, what: &str, members: &Members) -> Result<PeerView, ApiError> {
        let (id, now) = (self.identify(what).await?, self.now());
        let found = self.query(move |agent| (agent.peer(now, id), agent.gossiped(&id).cloned()));
        let (mut view, gossiped) = found.await?;
        let member = members.iter().find(|(member, _)| member.node_id == view.node_id);
        // Without a link, the fleet's list can have a newer record than this agent.
        let records = [view.record.take(), gossiped, member.and_then(|(_, listed)| listed.clone())];
        view.record = records.into_iter().flatten().max_by(Record::precedence);
        view.name = view.name.take().or_else(|| view.record.as_ref()?.name.clone());
        if view.record.is_some() || member.is_some() { Ok(view) } else { self.view(what).await }
    }

    /// Explains a relayed path from the peer's point of view, using the exchanged measurements.
    fn their_why(&self, view: &PeerView) -> Option<String> {
        let transport = &self.shared.transport;
        let reason = paths::why_relayed(&PathConditions {
            peer: &self.myself().label(),
            trust: view.trust.effective_state(),
            ours: view.network?,
            theirs: Some(transport.facts().network),
            age: paths::age(paths::best(view, transport).link, self.now().mono),
            insufficient_mtu: None,
            fault: paths::fault(view, transport),
        });
        Some(reason.text)
    }

    /// Fetches the card of a peer that is linked, or that is idle and so connects on demand.
    async fn fetch_card(&self, view: &PeerView, is_idle: bool) -> Option<serde_json::Value> {
        let card =
            view.record.as_ref()?.card.as_ref().filter(|_| is_idle || !view.links.is_empty())?;
        let (peer, service) = (view.node_id.to_string(), Service::CARD.parse().ok()?);
        let stream = self.connect(&peer, &service, CARD_TIMEOUT).await.ok()?;
        let (_, text) =
            homing_http::client::fetch_text(stream, "/", 2 * CARD_BYTES_MAX as u64).await?;
        serde_json::from_str(&text).ok().filter(|_| Sha256::digest(&text)[..] == card.sha256)
    }
}

/// Describes an agent from its record alone.
fn unconnected(node_id: NodeId, record: Option<&Record>) -> KnownAgent {
    let name = record.and_then(|record| record.name.clone());
    KnownAgent {
        peer: PeerSummary { name, address: Address::of(&node_id), node_id },
        online: false,
        path: None,
        rtt_ms: None,
        trust: TrustState::None,
        fleets: Vec::new(),
        services: record.map_or_default(|record| record.services.clone()),
        tags: record.map_or_default(|record| record.tags.clone()),
        software: None,
        outdated: false,
        last_seen: record.map(|record| Stamp(record.issued)),
    }
}

fn add_membership(agent: &mut KnownAgent, member: &FleetMember) {
    agent.peer.name = agent.peer.name.take().or_else(|| member.membership.name.clone());
    agent.fleets.push(member.membership.fleet.clone());
    agent.tags.extend_from_slice(&member.membership.tags);
    agent.tags.sort_unstable();
    agent.tags.dedup();
    agent.online |= member.online;
    agent.last_seen = agent.last_seen.max(member.last_seen);
    agent.software = agent.software.take().or_else(|| member.software.clone());
    agent.outdated = agent.software.as_deref().is_some_and(|theirs| is_older(theirs, VERSION));
    if agent.trust == TrustState::None {
        agent.trust = TrustState::Mutual;
    }
}

fn has_trust(agent: &KnownAgent) -> bool {
    is_trusted(agent.trust, !agent.fleets.is_empty())
}

fn has_path(agent: &KnownAgent, kind: PathKind) -> bool {
    agent.path.as_ref().is_some_and(|path| path.kind == kind)
}

fn matches(agent: &KnownAgent, text: &str) -> bool {
    text.is_empty()
        || agent.peer.name.iter().chain(&agent.fleets).any(|name| name.as_str().contains(text))
        || agent.services.iter().any(|service| service.as_str().contains(text))
        || agent.tags.iter().any(|tag| tag.to_lowercase().contains(text))
        || agent.peer.node_id.to_string().starts_with(text)
        || agent.peer.address.to_string().starts_with(text)
}

/// Returns whether `software`, such as `homing 0.1.0`, precedes `version`.
fn is_older(software: &str, version: &str) -> bool {
    let numbers = |text: &str| -> Vec<u64> {
        text.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
    };
    software.strip_prefix("homing ").is_some_and(|theirs| numbers(theirs) < numbers(version))
}

#[cfg(test)]
mod tests {
    use super::is_older;

    #[test]
    fn versions_are_compared_numerically() {
        assert!(is_older("homing 0.9.0", "0.10.0"));
        assert!(!is_older("homing 0.10.0", "0.9.0"));
        assert!(!is_older("homing 0.9.0", "0.9.0"));
        assert!(!is_older("other 0.1.0", "0.9.0"));
    }
}
