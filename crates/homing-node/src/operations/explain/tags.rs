//! Looks at the members behind a tag, for which rules and grants can differ.

use std::collections::{BTreeMap, BTreeSet};

use homing_api::documents::PolicyVerdict;
use homing_api::{ApiError, Code, HOMING};
use homing_core::access::{Decision, Relation};
use homing_core::io::{PeerRef, RosterEntry, TrustState};
use homing_types::fleet::TagRef;
use homing_types::permit::Permit;
use homing_types::{NodeId, Service};

use super::request::Request;
use super::steps::{End, Finding};
use crate::node::Node;

/// The members of a tag that are checked before giving up.
const REPLICAS_MAX: usize = 3;
/// The members that one sentence names.
const NAMED_MAX: usize = 10;

/// The members of a tag that deny a call, each with its rule, and those that keep failing it.
#[derive(Default)]
pub(super) struct Denials {
    /// These refuse the stream, so a call goes on to another member.
    of_service: Vec<String>,
    /// These take the stream, and then refuse the request. Only the gateway goes on after that.
    of_request: Vec<String>,
    /// This agent has paused these.
    paused: Vec<String>,
}

impl Denials {
    /// Adds the paused members to what was found about the target of the one that was checked.
    pub(super) fn add_paused_to(&self, target: Finding) -> Finding {
        if self.paused.is_empty() {
            return target;
        }
        target.noting(&format!("paused after repeated failures: {}", list(&self.paused)))
    }

    /// Adds them to what was found about the rule at a member that allows the call.
    pub(super) fn add_to(&self, mut rule: Finding) -> Finding {
        if rule.has_failed() {
            return rule;
        }
        if !self.of_service.is_empty() {
            rule = rule.noting(&format!("the service is denied at {}", list(&self.of_service)));
        }
        if self.of_request.is_empty() {
            return rule;
        }
        let members = list(&self.of_request);
        rule.noting(&format!("it is denied at {members}, which only the gateway avoids"))
    }
}

fn list(members: &[String]) -> String {
    match members.len().saturating_sub(NAMED_MAX) {
        0 => members.join(", "),
        more => format!("{} and {more} more", members[..NAMED_MAX].join(", ")),
    }
}

fn label_of(entry: &RosterEntry) -> String {
    let name = entry.membership.name.as_ref().filter(|_| entry.holds_name);
    name.map_or_else(|| entry.membership.node_id().fmt_short(), ToString::to_string)
}

impl Node {
    /// Returns the members to check, in the order of their chances, and all that deny the call.
    pub(super) async fn ends_tagged(
        &self,
        tag: &TagRef,
        caller: NodeId,
        service: &Service,
        request: &Request,
    ) -> Result<(Vec<End>, Denials), ApiError> {
        // A tag that is ambiguous for a real call is ambiguous here too.
        let has_several_fleets = self.shared.dialer.fleet_names.read().len() > 1;
        if has_several_fleets
            && let Err(error) = self.tagged(&tag.to_string(), Service::CARD).await
            && error.code == Code::AmbiguousName
        {
            return Err(error);
        }

        let now = self.now();
        let own = self.own_decisions(service).await?;
        let paused = self.shared.dialer.paused_replicas();
        let is_own_call = caller == self.node_id();
        let is_offered = !service.is_reserved() && self.shared.streams.services().contains(service);
        let calls_itself = is_own_call && is_offered;

        let mut ranked = Vec::new();
        for fleet in self.query(move |agent| agent.fleets(now)).await? {
            if tag.fleet.as_ref().is_some_and(|name| name != fleet.ledger.name()) {
                continue;
            }
            let roster = self.roster(&fleet).await?;
            let from = roster.iter().find(|entry| entry.membership.node_id() == caller);
            let has_tag = |entry: &&RosterEntry| entry.membership.tags.contains(&tag.tag);
            for to in roster.iter().filter(has_tag) {
                let id = to.membership.node_id();
                if id == caller && !calls_itself {
                    continue;
                }

                // This agent's own decision includes its grants, so it goes before the policy.
                let permit = match (own.get(&(caller, id)), from) {
                    (Some(decision), _) => decision.permit.clone(),
                    (None, Some(from)) => {
                        let from = from.membership.party();
                        let verdict = fleet.ledger.decide(from, to.membership.party(), service);
                        verdict.permit(fleet.ledger.name())
                    }
                    (None, None) => Permit::whole(false, "no shared fleet"),
                };

                // `false` sorts first, so the member with the least serious obstacle leads.
                let clause = request.clause(&permit);
                let is_closed = !permit.for_stream().allows;
                let is_denied = !clause.allows && !request.needs_host(&permit);
                let is_listed =
                    to.record.as_ref().is_some_and(|record| record.services.contains(service));
                let is_paused = is_own_call && paused.contains(&(id, service.clone()));
                let rank =
                    (is_closed, is_denied, !is_listed, to.presence.health(service), is_paused);
                ranked.push((rank, label_of(to), id, clause.rule.clone()));
            }
        }
        if ranked.is_empty() {
            return Err(ApiError::new(Code::NotFound, format!("no other member has {tag}"))
                .hint(format!("see the members and their tags: {HOMING} fleet members")));
        }

        ranked.sort();
        // For a member of several fleets, one that allows the call is enough.
        let mut seen = BTreeSet::new();
        ranked.retain(|(_, _, id, _)| seen.insert(*id));

        // Every denial is reported, although only the first few members are checked.
        let count = ranked.len();
        let mut ends = Vec::new();
        let mut denials = Denials::default();
        for ((is_closed, is_denied, .., is_paused), label, id, rule) in ranked {
            if is_paused {
                denials.paused.push(label.clone());
            }
            if is_closed {
                denials.of_service.push(format!("{label} ({rule})"));
            } else if is_denied {
                denials.of_request.push(format!("{label} ({rule})"));
            }
            if ends.len() < REPLICAS_MAX {
                self.shared.agent.ask_fleets(&PeerRef::NodeId(id)).await?;
                let found = format!("of {count} with {tag}, {label} was checked");
                ends.push(End { id, label, found });
            }
        }
        Ok((ends, denials))
    }

    /// Describes this agent's calls for which a grant beyond the policy reverses a verdict on a tag.
    pub(super) async fn exceptions_to(
        &self,
        verdict: &PolicyVerdict,
        request: &Request,
    ) -> Result<Vec<String>, ApiError> {
        if !verdict.from.starts_with(TagRef::PREFIX) && !verdict.to.starts_with(TagRef::PREFIX) {
            return Ok(Vec::new());
        }
        let mut own = self.own_decisions(&verdict.service).await?;
        own.retain(|_, it| {
            it.replaces_policy && request.clause(&it.permit).allows != verdict.allowed
        });
        if own.is_empty() {
            return Ok(Vec::new());
        }
        // The fleet may be known only from its keys.
        let Ok(fleet) = self.fleet(Some(verdict.fleet.as_str())).await else {
            return Ok(Vec::new());
        };
        let roster = self.roster(&fleet).await?;
        let callers = self.members_meant(&verdict.from, &roster).await;
        let hosts = self.members_meant(&verdict.to, &roster).await;
        let calls = own.keys().filter_map(|(caller, host)| {
            Some(format!("from {} to {}", callers.get(caller)?, hosts.get(host)?))
        });
        Ok(calls.collect())
    }

    /// Returns the labels of the members that one end of a policy test stands for.
    async fn members_meant(&self, end: &str, roster: &[RosterEntry]) -> BTreeMap<NodeId, String> {
        if !end.starts_with(TagRef::PREFIX) {
            return self.identify(end).await.into_iter().map(|id| (id, end.to_owned())).collect();
        }
        let tagged = roster.iter().filter(|entry| {
            let mut wanted = end.split(',').map(|tag| tag.trim_start_matches(TagRef::PREFIX));
            wanted.all(|tag| entry.membership.tags.iter().any(|it| it.as_str() == tag))
        });
        tagged.map(|entry| (entry.membership.node_id(), label_of(entry))).collect()
    }

    /// Decides on the calls between this agent and the peers that it knows, by caller and host.
    async fn own_decisions(
        &self,
        service: &Service,
    ) -> Result<BTreeMap<(NodeId, NodeId), Decision>, ApiError> {
        let now = self.now();
        let me = self.node_id();
        let service = service.clone();
        let read = self.query(move |agent| {
            let mut decisions =
                BTreeMap::from([((me, me), agent.access(now, me).outgoing(&service))]);
            for peer in agent.peers(now) {
                let access = agent.access(now, peer.node_id);
                // Such a peer may be a member that has not been looked up yet.
                if access.relation() != Relation::Untrusted(TrustState::None) {
                    decisions.insert((me, peer.node_id), access.outgoing(&service));
                    decisions.insert((peer.node_id, me), access.incoming(&service));
                }
            }
            decisions
        });
        read.await
    }
}
