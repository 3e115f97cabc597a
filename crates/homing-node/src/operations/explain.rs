//! Explains why a call does or does not work, without making it.
//!
//! This file finds the two agents. `own` checks a call of which this agent is an end, `others` one
//! between two other members, and `steps` has the words. `policy_test` answers for the rules alone.
//! `tags` looks at the members behind a tag, and `path` at the network.

mod others;
mod own;
mod path;
mod policy_test;
mod request;
mod steps;
mod tags;

use homing_api::explain::{ExplainRequest, Explanation};
use homing_api::{ApiError, Code};
use homing_control::agent::{peer_ref, tag_ref};
use homing_core::io::PeerRef;
use homing_types::fleet::MemberName;
use homing_types::{Name, Service};

use crate::node::Node;
use request::Request;
use steps::{Case, End, Finding, Step, Steps};
use tags::Denials;

/// What users write for this agent.
const SELF: &str = "self";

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

        // An agent that cannot be found is itself an explanation, unless the request is invalid.
        let ends = self.ends(&request, fleet.as_ref(), &service, &asked).await;
        let (from, targets, denials) = match ends {
            Ok(ends) => ends,
            Err(error) if error.code == Code::Usage => return Err(error),
            Err(error) => {
                let finding = self.finding_of(&error).await?;
                return Ok(Steps::unresolved(error.code, finding).finish());
            }
        };

        // One target that works is enough. If none does, the likeliest one is explained.
        let mut first = None;
        for to in targets {
            let (from, service, request) = (from.clone(), service.clone(), asked.clone());
            let explanation =
                Box::pin(self.explain_case(&Case { from, to, service, request }, &denials)).await?;
            if explanation.works {
                return Ok(explanation);
            }
            first.get_or_insert(explanation);
        }
        first.ok_or_else(|| {
            ApiError::new(Code::Usage, "the caller and the target are the same agent")
                .hint("only that agent can explain its calls to itself; run this command there")
        })
    }

    async fn explain_case(&self, case: &Case, denials: &Denials) -> Result<Explanation, ApiError> {
        let mut steps = Steps::default();
        steps.set(Step::Name, Finding::ok(format!("{}; {}", case.from.found, case.to.found)));
        match [case.from.id, case.to.id].contains(&self.node_id()) {
            true => self.check_own_call(case, &mut steps).await?,
            false => self.check_others_call(case, &mut steps).await?,
        }
        steps.amend(Step::Rule, |rule| denials.add_to(rule));
        steps.amend(Step::Target, |target| denials.add_paused_to(target));
        Ok(steps.finish())
    }

    /// Returns the caller, the targets in the order of their chances, and the denials within a tag.
    async fn ends(
        &self,
        request: &ExplainRequest,
        fleet: Option<&Name>,
        service: &Service,
        asked: &Request,
    ) -> Result<(End, Vec<End>, Denials), ApiError> {
        let from = self.end_named(&request.from, fleet).await?;
        let (mut targets, denials) = match tag_ref(&request.to)? {
            Some(mut tag) => {
                tag.fleet = tag.fleet.or(fleet.cloned());
                self.ends_tagged(&tag, from.id, service, asked).await?
            }
            None => (vec![self.end_named(&request.to, fleet).await?], Denials::default()),
        };
        targets.retain(|to| to.id != from.id || to.id == self.node_id());
        Ok((from, targets, denials))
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
}
