//! Tests a call against a fleet's policy, and corrects that by what the call's two ends know.

use std::time::Duration;

use homing_api::documents::{PolicyVerdict, TestPolicy};
use homing_api::{ApiError, words};
use homing_control::agent::peer_ref;
use homing_control::events::state_of;
use homing_core::access::{Basis, Decision, GRANT_RULE, Relation};
use homing_core::io::TrustState;
use homing_expose::readiness::{self, Readiness, Ruling};
use homing_streams::reports;
use homing_types::{NodeId, Service};
use tokio::time::timeout;

use super::request::{self, EXPOSURE_UNKNOWN, Request};
use crate::node::Node;

/// How long a test waits for the host, before it answers from the rules alone.
const HOST_TIMEOUT: Duration = Duration::from_secs(2);

/// What an agent that is not one of exactly two ends has to add to a denial.
const GRANTS_UNKNOWN: &str =
    "a grant beyond the policy would override that, and only its two agents know of it";

/// This agent's part in a call.
enum Role {
    /// It is the caller or the host.
    End { host: NodeId, decision: Box<Decision> },
    /// It is neither. Says whether rules name tools, methods or paths for the call.
    Bystander { has_filter: bool },
}

impl Node {
    /// Explains whether one member may use a service of another. If this agent is one of the two,
    /// its statements with the other can replace the policy in force, and the host has the last word.
    pub(crate) async fn test_fleet_policy(
        &self,
        test: TestPolicy,
    ) -> Result<PolicyVerdict, ApiError> {
        let TestPolicy { service, to, policy: draft, .. } = &test;
        let ports = self.shared.exposures.ports().remove(service).unwrap_or_default();
        let exposed = Some((self.node_id(), &ports[..]));
        let mut verdict = self.fleet_admin().test_fleet_policy(&test, exposed).await?;
        let request = Request(homing_fleet::example_of(&test)?);

        // A grant between the two ends can override the rules, and this agent knows only its own.
        let (host, decision) = match self.role_in(test.clone()).await? {
            // A grant that replaces the policy in force would replace a draft too.
            Some(Role::End { host, decision }) if draft.is_none() || decision.replaces_policy => {
                (host, decision)
            }
            Some(Role::Bystander { has_filter: true }) if verdict.allowed => {
                verdict.reason += &format!("; {EXPOSURE_UNKNOWN}");
                return Ok(verdict);
            }
            Some(Role::End { .. }) => return Ok(verdict),
            _ => {
                let calls = Box::pin(self.exceptions_to(&verdict, &request)).await?;
                if !calls.is_empty() {
                    let verb = if verdict.allowed { "denies" } else { "allows" };
                    let calls = calls.join(", ");
                    verdict.reason += &format!("; but a grant beyond the policy {verb} it {calls}");
                } else if !verdict.allowed {
                    verdict.reason += &format!("; {GRANTS_UNKNOWN}");
                }
                return Ok(verdict);
            }
        };

        let mut verdict = within_trust(verdict, &decision, &request);
        let permit = &decision.permit;
        verdict.reason.extend(request.assumption(permit).map(|assumed| format!("; {assumed}")));
        let may_change = verdict.allowed || request.needs_host(permit);
        if !decision.is_permitted() || !may_change {
            return Ok(verdict);
        }

        // The host has the last word, because only its permit knows the backend.
        let reply: Option<Ruling> = if host == self.node_id() {
            let permit = permit.clone().at(self.shared.streams.backend_of(service));
            Some(permit.predict(request.example()).into())
        } else if request.is_whole() {
            // The console asks this of every service on a page, and must not wait for a peer.
            return Ok(verdict);
        } else {
            let asking = Box::pin(self.ruling_of(host, service, &request));
            timeout(HOST_TIMEOUT, asking).await.ok().flatten()
        };

        match reply {
            Some(ruling) if ruling.allowed == verdict.allowed => {}
            Some(ruling) => {
                let reason = format!("it is {}", request::describe(&ruling, to));
                verdict = overruled(verdict, ruling.allowed, reason, "rule");
            }
            None => verdict.reason += &format!("; {to} could not confirm that"),
        }
        Ok(verdict)
    }

    /// Returns `None` unless both ends are known agents.
    async fn role_in(&self, test: TestPolicy) -> Result<Option<Role>, ApiError> {
        let now = self.now();
        let read = self.query(move |agent| {
            let find = |text: &str| agent.resolve_locally(now, &peer_ref(text).ok()?).ok();
            let caller = find(&test.from)?;
            let host = find(&test.to)?;
            let decision = if host == agent.node_id() {
                agent.access(now, caller).on_return().incoming(&test.service)
            } else if caller == agent.node_id() {
                agent.access(now, host).on_return().outgoing(&test.service)
            } else {
                let verdicts = agent.fleet_verdicts(now, caller, host, &test.service);
                let has_filter = verdicts.iter().any(|(fleet, it)| !it.permit(fleet).is_open());
                return Some(Role::Bystander { has_filter });
            };
            Some(Role::End { host, decision: Box::new(decision) })
        });
        read.await
    }

    /// Asks a host. Returns `None` if it is offline or cannot tell.
    async fn ruling_of(
        &self,
        host: NodeId,
        service: &Service,
        request: &Request,
    ) -> Option<Ruling> {
        let card = self.shared.dialer.open_card(host).await.ok()?;
        let target = readiness::target(service, request.example());
        match reports::fetch::<Readiness>(card, &target).await.ok()? {
            Some(state) => state.ruling,
            None => {
                let rule = "the host's copy of the policy".to_owned();
                Some(Ruling { allowed: false, rule, unreadable: false })
            }
        }
    }
}

/// Applies the statements between the two ends.
fn within_trust(verdict: PolicyVerdict, decision: &Decision, request: &Request) -> PolicyVerdict {
    let clause = request.clause(&decision.permit);
    let allowed = decision.is_permitted() && clause.allows;
    let is_left_out = decision.is_permitted() && !allowed;
    let reason = match (&decision.basis, decision.relation) {
        _ if is_left_out && clause.rule == GRANT_RULE => {
            "the limits of a handshake leave this request out".to_owned()
        }
        (Basis::Own, _) if allowed && !verdict.allowed => {
            "an agent may use its own services unless a rule denies them".to_owned()
        }
        (Basis::Grant(scope), _) if decision.replaces_policy => {
            format!("a handshake goes beyond the policy and replaces it; it allows: {scope}")
        }
        (Basis::Grant(scope), _) => format!("a handshake limits the policy to: {scope}"),
        (_, Relation::Untrusted(state)) if state != TrustState::None => {
            let state = words::trust_state(state_of(state));
            format!("trust between the two overrides the policy: {state}")
        }
        _ if is_left_out && verdict.allowed => {
            format!("{} denies it under another name for the same port", clause.rule)
        }
        _ => return verdict,
    };
    overruled(verdict, allowed, reason, "trust")
}

fn overruled(verdict: PolicyVerdict, allowed: bool, reason: String, by: &str) -> PolicyVerdict {
    PolicyVerdict { allowed, rule: None, reason, decided_by: Some(by.to_owned()), ..verdict }
}
