//! Checks a call of which this agent is the caller, the host or both.

use homing_api::{ApiError, Code};
use homing_core::Failure;
use homing_core::access::{Decision, Relation, Verdict};
use homing_expose::readiness::{self, Readiness};
use homing_streams::reports;
use homing_streams::service_list;
use homing_streams::streams::Stream;
use homing_types::Name;
use homing_types::attestation::printable;
use homing_types::permit::Permit;

use super::steps::{Case, Finding, Step, Steps};
use crate::node::{Node, Shared};

impl Node {
    pub(super) async fn check_own_call(
        &self,
        case: &Case,
        steps: &mut Steps,
    ) -> Result<(), ApiError> {
        let is_caller = case.from.id == self.node_id();
        let other = if is_caller { &case.to } else { &case.from };
        let (now, peer, service) = (self.now(), other.id, case.service.clone());
        let read = self.query(move |agent| {
            let access = agent.access(now, peer).on_return();
            // Only the outgoing verdict says why a peer is no longer a member.
            let outgoing = access.outgoing(&service);
            let decision = if is_caller { outgoing.clone() } else { access.incoming(&service) };
            (decision, outgoing.verdict, access.shared_fleets(), access.is_by_share())
        });
        let (decision, outgoing, fleets, is_by_share) = read.await?;
        let Decision { relation, basis, permit, replaces_policy, .. } = decision;

        let is_local = peer == self.node_id();
        let rule = match &outgoing {
            Verdict::Deny(failure @ (Failure::Myself | Failure::OwnService { .. })) => {
                Finding::of_error(&self.shared.agent.explain(&other.label, failure).await)
            }
            _ if is_by_share && fleets.is_empty() => case.rule_of_share(&permit, &basis),
            _ => case.rule(&permit, &basis),
        };

        let membership = match (relation, outgoing) {
            _ if is_local => Finding::ok("an agent needs none to call itself"),
            (Relation::Pairwise, _) if fleets.is_empty() && is_by_share => {
                Finding::ok("a share connects them")
            }
            (Relation::Pairwise, _) if fleets.is_empty() => {
                Finding::ok("they trust each other by a handshake")
            }
            (Relation::Pairwise | Relation::Member, _) if replaces_policy => {
                let caller = case.from.id.fmt_short();
                let host = &case.to.label;
                both_members(&fleets)
                    .noting("a handshake goes beyond the policy and replaces it")
                    .hint(format!(
                        "to return to the policy, on {host}: homing trust reset {caller}"
                    ))
            }
            (Relation::Pairwise | Relation::Member, _) => both_members(&fleets),
            (Relation::Untrusted(_), Verdict::Deny(failure)) => {
                Finding::of_error(&self.shared.agent.explain(&other.label, &failure).await)
            }
            (Relation::Untrusted(_), _) => Finding::failed("they do not trust each other"),
        };
        if !steps.set(Step::Membership, membership) || !steps.set(Step::Rule, rule) {
            return Ok(());
        }

        // The card service stands in for the real one, which must not be called.
        let Shared { agent, dialer, streams, exposures, .. } = &*self.shared;
        let card = dialer.open_card(peer).await;
        let mut failure = card.as_ref().err().cloned();
        // A caller need not open anything in return, and a borrower does not. That is known here,
        // so only a ping tries the path, and its refusal is an answer too.
        let is_closed = |error: &ApiError| error.code == Code::ScopeDenied;
        if !is_caller && fleets.is_empty() && failure.as_ref().is_some_and(is_closed) {
            let pinged = dialer.ping(&peer.to_string(), reports::LIMIT).await;
            failure = pinged.err().filter(|error| !is_closed(error));
        }
        if let Some(error) = failure {
            steps.set(step_of(&error), self.failed_path(peer, error).await?.naming(other));
        } else {
            steps.set(Step::Path, self.working_path(other).await?);
        }

        // Only the host knows whether the service is ready.
        if !is_caller {
            let example = case.request.example();
            let own =
                readiness::of_service(agent, streams, exposures, peer, &case.service, example)
                    .await?;
            set_readiness(case, &permit, own, steps);
        } else if let Ok(card) = card {
            self.ask_host(case, &permit, card, steps).await;
        }
        Ok(())
    }

    async fn ask_host(&self, case: &Case, permit: &Permit, card: Stream, steps: &mut Steps) {
        let to = &case.to;
        let target = readiness::target(&case.service, case.request.example());
        let why = match reports::fetch(card, &target).await {
            Ok(state) => return set_readiness(case, permit, state, steps),
            Err(error) => error.message,
        };
        // The list has neither the built-in services nor those that the host denies.
        let service = &case.service;
        let is_listable = !service.is_reserved()
            && !service.is_console()
            && service.as_str() != homing_types::Service::PING;
        if is_listable
            && let Ok(card) = self.shared.dialer.open_card(to.id).await
            && let Some(services) = service_list::fetch(card, service).await
        {
            let listed = Finding::ok(format!("{} offers {service}", to.label));
            steps.set(
                Step::Service,
                if services.contains(service) { listed } else { case.not_offered() },
            );
        }
        steps.fill(|| Finding::unknown(why.as_str()));
    }
}

pub(super) fn both_members(fleets: &[Name]) -> Finding {
    let fleets: Vec<_> = fleets.iter().map(Name::as_str).collect();
    Finding::ok(format!("both are members of {}", fleets.join(" and ")))
}

/// Returns the step at which a stream to a service that is open to all trusted peers has failed.
fn step_of(error: &ApiError) -> Step {
    match error.code {
        Code::AttestationRejected => Step::Evidence,
        code if code.denies_access() => Step::Membership,
        _ => Step::Path,
    }
}

/// Records what the host says; `None` means that it denies the call.
fn set_readiness(case: &Case, permit: &Permit, state: Option<Readiness>, steps: &mut Steps) {
    let Case { from, to, service, .. } = case;
    let Some(state) = state else {
        let detail = format!(
            "{} denies {service}: a rule may be about the port behind it, or may have to name it, \
             or one of the two lacks the latest policy",
            to.label
        );
        steps.set(Step::Rule, Finding::failed(detail).hint(case.command_on(to)));
        return;
    };

    if let Some(ruling) = &state.ruling {
        steps.amend(Step::Rule, |rule| case.ruled(rule, ruling));
    }
    steps.amend(Step::Rule, |rule| case.within_rates(rule, permit, &state.spent_rates));

    let evidence = match state.attested {
        Some(true) if state.requires_evidence => {
            Finding::ok(format!("{} has accepted the evidence of {}", to.label, from.label))
        }
        Some(true) => Finding::ok(format!("{} requires none", to.label)),
        Some(false) => {
            let why = printable(&state.objection.unwrap_or_default());
            Finding::failed(format!("{} rejects the evidence of {}: {why}", to.label, from.label))
                .hint(format!("on {}: homing attest status", to.label))
        }
        None => Finding::unknown(format!("{} requires evidence, and has none yet", to.label))
            .hint("it asks at the next call; explain again after that"),
    };
    steps.set_unless_failed(Step::Evidence, evidence);

    let offer = match state.offered {
        Some(false) => case.not_offered(),
        _ if state.draining => case.draining(),
        Some(true) => Finding::ok(format!("{} offers {service}", to.label)),
        None => Finding::unknown("the console is built in, unless this build leaves it out"),
    };
    let target = match state.target_up {
        Some(true) => Finding::ok("the program is there; it was not called"),
        Some(false) => case.target_down(),
        None => Finding::unknown("only a call can tell whether the program is there"),
    };
    if steps.set(Step::Service, offer) {
        steps.set(Step::Target, target);
    }
}
