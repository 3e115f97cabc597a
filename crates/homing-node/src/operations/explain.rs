//! Explains why a call does or does not work, without making it.
//!
//! This file finds the two agents. `own` checks a call of which this agent is an end, `others` one
//! between two other members, and `steps` has the words. `policy_test` answers for the rules alone.

mod others;
mod own;
mod policy_test;
mod request;
mod steps;

use homing_api::explain::{ExplainRequest, Explanation};
use homing_api::{ApiError, Code, HOMING};
use homing_base::fleet::{MemberName, TagRef};
use homing_base::{Name, NodeId, Service};
use homing_control::agent::{peer_ref, tag_ref};
use homing_core::io::{PeerRef, RosterEntry};

use crate::node::Node;
use request::Request;
use steps::{Case, End, Finding, Step, Steps};

/// What users write for this agent.
const SELF: &str = "self";
/// The members of a tag that are checked before giving up.
const REPLICAS_MAX: usize = 3;

impl Node {
    /// Checks each thing that a call needs.
    ///
    /// # Errors
    /// `usage` for an invalid request. A call that would fail is not an error.
    pub async fn explain(&self, request: ExplainRequest) -> Result<Explanation, ApiError> {
        let service: Service = request.service.parse().map_err(|error| {
            ApiError::new(Code::Usage, format!("{:?} is not a service: {error}", request.service))
        })?;
        let asked = Request::parse(&request)?;
        let fleet = match &request.fleet {
            Some(fleet) => Some(self.fleet(Some(fleet.as_str())).await?.ledger.name().clone()),
            None => None,
        };
        let (from, targets) = match self.ends(&request, fleet.as_ref(), &service).await {
            Ok(ends) => ends,
            Err(error) if error.code == Code::Usage => return Err(error),
            Err(error) => return Ok(Steps::unresolved(&error).finish()),
        };
        let mut first = None;
        for to in targets {
            let (from, service, request) = (from.clone(), service.clone(), asked.clone());
            let explanation =
                Box::pin(self.explain_case(&Case { from, to, service, request })).await?;
            if explanation.works {
                return Ok(explanation);
            }
            first.get_or_insert(explanation);
        }
        first.ok_or_else(|| {
            ApiError::new(Code::Usage, "the caller and the target are the same agent")
                .hint("name two agents; an agent cannot call itself")
        })
    }

    async fn explain_case(&self, case: &Case) -> Result<Explanation, ApiError> {
        let mut steps = Steps::default();
        steps.set(Step::Name, Finding::ok(format!("{}; {}", case.from.found, case.to.found)));
        match [case.from.id, case.to.id].contains(&self.node_id()) {
            true => self.check_own_call(case, &mut steps).await?,
            false => self.check_others_call(case, &mut steps).await?,
        }
        Ok(steps.finish())
    }

    /// Returns the caller, and the targets in the order of their chances.
    async fn ends(
        &self,
        request: &ExplainRequest,
        fleet: Option<&Name>,
        service: &Service,
    ) -> Result<(End, Vec<End>), ApiError> {
        let from = self.end_named(&request.from, fleet).await?;
        let mut targets = match tag_ref(&request.to)? {
            Some(mut tag) => {
                tag.fleet = tag.fleet.or(fleet.cloned());
                self.ends_tagged(&tag, from.id, service).await?
            }
            None => vec![self.end_named(&request.to, fleet).await?],
        };
        targets.retain(|to| to.id != from.id);
        Ok((from, targets))
    }

    async fn end_named(&self, what: &str, fleet: Option<&Name>) -> Result<End, ApiError> {
        if what == SELF {
            let label = self.myself().label();
            let found = format!("{label} is this agent");
            return Ok(End { id: self.node_id(), label, found });
        }
        let reference = match (peer_ref(what)?, fleet) {
            (PeerRef::Name(member), Some(fleet)) => {
                PeerRef::Member(MemberName { member, fleet: fleet.clone() })
            }
            (reference, _) => reference,
        };
        // As in a call, a member comes before a stranger that claims its name.
        self.shared.agent.ask_fleets(&reference).await?;
        let id = self.identify(&reference.to_string()).await.map_err(|error| match error.code {
            // Unlike a call, this asks no neighbour about a name.
            Code::NotFound => error.why("it is not a peer of this agent or a member of its fleets"),
            _ => error,
        })?;
        let is_id = reference == PeerRef::NodeId(id);
        let label = if is_id { self.summary(id).await?.label() } else { what.to_owned() };
        let who = if id == self.node_id() { "this agent".to_owned() } else { id.fmt_short() };
        Ok(End { id, found: format!("{label} is {who}"), label })
    }

    async fn ends_tagged(
        &self,
        tag: &TagRef,
        caller: NodeId,
        service: &Service,
    ) -> Result<Vec<End>, ApiError> {
        let now = self.now();
        let mut ranked = Vec::new();
        for fleet in self.query(move |agent| agent.fleets(now)).await? {
            if tag.fleet.as_ref().is_some_and(|name| name != fleet.ledger.name()) {
                continue;
            }
            let roster = self.roster(&fleet).await?;
            let from = roster.iter().find(|entry| entry.membership.node_id() == caller);
            let has_tag = |entry: &&RosterEntry| entry.membership.tags.contains(&tag.tag);
            for to in roster.iter().filter(has_tag).filter(|to| to.membership.node_id() != caller) {
                let is_allowed = from.is_some_and(|from| {
                    let (from, to) = (from.membership.party(), to.membership.party());
                    fleet.ledger.decide(from, to, service).allowed
                });
                let is_listed = to.record.as_ref().is_some_and(|it| it.services.contains(service));
                let rank = (!is_allowed, !is_listed, to.presence.health(service));
                let name = to.membership.name.clone().filter(|_| to.holds_name);
                ranked.push((rank, name, to.membership.node_id()));
            }
        }
        if ranked.is_empty() {
            return Err(ApiError::new(Code::NotFound, format!("no other member has {tag}"))
                .hint(format!("see the members and their tags: {HOMING} fleet members")));
        }
        ranked.sort();
        let (count, mut ends) = (ranked.len(), Vec::new());
        for (_, name, id) in ranked.into_iter().take(REPLICAS_MAX) {
            self.shared.agent.ask_fleets(&PeerRef::NodeId(id)).await?;
            let label = name.map_or_else(|| id.fmt_short(), |name| name.to_string());
            let found = format!("of {count} with {tag}, {label} was checked");
            ends.push(End { id, label, found });
        }
        Ok(ends)
    }
}
