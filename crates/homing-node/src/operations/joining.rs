//! Joins and leaves fleets.

use std::ops::ControlFlow;
use std::time::Duration;

use homing_api::agent::Done;
use homing_api::documents::{JoinFleet, JoinedFleet};
use homing_api::fleets::{Fleet, LeaveFleet};
use homing_api::{ApiError, Plan};
use homing_control::problem::{fleet as problem, of_failure};
use homing_core::Command;
use homing_core::io::{FleetCommand, FleetView};
use homing_fleet::fleet_pass::refusal;
use homing_fleet::oidc::limits::SHORT_WAIT;
use homing_fleet::oidc::workload::Workload;
use homing_fleet::startup::{Credential, Join};
use homing_fleet::{Keyring, startup, view};
use homing_home::identity_file;
use homing_types::NodeId;
use homing_types::fleet::{FleetError, Ledger, Membership, short_key};

use super::fleets::SYNC_TIMEOUT;
use crate::node::Node;

/// How long to wait for the agent that counts an invitation's uses.
const COUNT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a join waits to hear whether its name is taken.
const NAME_TIMEOUT: Duration = Duration::from_secs(2);
/// How long it waits for a running signer to confirm the new member.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Joins a fleet, and says what that opens.
    pub async fn join_fleet(&self, request: &JoinFleet) -> Result<JoinedFleet, ApiError> {
        let planned = self.plan_join(request).await;
        let mut plan = match planned {
            Ok(planned) if request.apply.dry_run => return Ok(planned),
            Err(error) if request.apply.dry_run => return Err(error),
            Ok(planned) => planned.plan.unwrap_or_default(),
            // The fleet may yet readmit this agent, and only the join itself waits for that.
            Err(_) => Plan::default(),
        };
        plan.goes_ahead(&request.apply)?;

        let was_refused = plan.basis.is_empty();
        let fleet = self.join_and_wait(request).await?;
        plan.note_unforeseen(was_refused, &format!("join fleet {}", fleet.name));
        self.with_openings(JoinedFleet::after(fleet, plan)).await
    }

    /// Compares this agent's membership with the one that a token would give it.
    async fn plan_join(&self, request: &JoinFleet) -> Result<JoinedFleet, ApiError> {
        let credential = Credential::parse(&request.token)?;
        let (ledger, keyring) = (credential.ledger().clone(), Keyring::of(self.home()));
        let held = self.fleet(Some(&ledger.id().to_string())).await.ok();
        let valid = held.as_ref().filter(|it| it.validity == Some(Ok(())));
        let before = valid.and_then(|it| it.membership.as_ref()).map(role);

        let after = match credential {
            Credential::Token(token) => {
                let config = &self.shared.config;
                let (name, ephemeral) =
                    (config.name.clone(), request.ephemeral || config.ephemeral);
                let now = self.now();
                let after = self.query(move |agent| {
                    agent.fleet_state().membership_after_join(now, &token, name, ephemeral)
                });
                let refuse =
                    |failure| of_failure(self.node_id(), "the invitation", &failure, now.wall);
                after.await?.map_err(refuse)?.as_ref().map(role)
            }
            // Only a signer can tell what a code gives.
            Credential::Code(_) => before.is_none().then(|| "with its OIDC token".to_owned()),
        };

        let (name, mut plan) = (ledger.name(), Plan::on(&before));
        match (before, after) {
            (None, Some(after)) => plan.change(format!("join fleet {name} {after}")),
            (Some(before), Some(after)) if before != after => {
                plan.change(format!("be in fleet {name} {after}, instead of {before}"));
            }
            _ => {}
        }
        plan.include(self.plan_offer(ledger.id(), request.offer.as_deref()).await?);

        let fleet = match &held {
            Some(held) => view::fleet(held, &keyring, 1),
            None => view::of_ledger(&ledger, &keyring),
        };
        Ok(JoinedFleet::after(fleet, plan))
    }

    /// Joins a fleet, and waits briefly for its latest policy and revocations. Given the
    /// ID of the invitation that the node joined with at its start, it only waits.
    async fn join_and_wait(&self, request: &JoinFleet) -> Result<Fleet, ApiError> {
        let mut first = self.shared.first_join.get().into_iter().flatten();
        let first = first.find(|join| join.invitation.to_string() == request.token).cloned();
        let is_start = first.is_some();
        let Join { fleet: id, route, invitation } = match first {
            Some(join) => {
                self.limit_offer(join.fleet, request.offer.as_deref()).await?;
                join
            }
            None => match self.join_by_token(request).await? {
                ControlFlow::Continue(join) => join,
                ControlFlow::Break(kept) => return Ok(kept),
            },
        };
        let has_route = !(route.relays.is_empty() && route.peers.is_empty());
        let is_counted = |f: &FleetView| !matches!(f.validity, Some(Err(FleetError::Uncounted)));
        self.wait_for_fleet(id, COUNT_TIMEOUT, &is_counted).await?;
        let is_settled = |f: &FleetView| {
            let is_alone = f.peers == 0 && (f.administered || !has_route);
            // A membership that the fleet refuses may give way to one that it still holds.
            // An invitation that has expired may have been extended.
            let has_failed = f.peers == 0
                && !matches!(f.validity, Some(Ok(()) | Err(FleetError::InvitationExpired { .. })));
            f.synced > 0 || is_alone || has_failed
        };
        let fleet = self.wait_for_fleet(id, SYNC_TIMEOUT, &is_settled).await?;
        if let Some(Err(error)) = fleet.validity.as_ref().filter(|_| !view::is_waiting(&fleet)) {
            return Err(problem::of_membership(self.node_id(), fleet.ledger.name(), error));
        }
        if fleet.peers == 0 {
            // A relay for one fleet keeps its ledger from those it refuses, and only says why. While
            // the agent runs, a refusal can be left over from another token.
            let is_current = |cause: &&str| is_start || cause.contains(&short_key(&invitation));
            self.check_admission(&fleet.ledger, is_current)?;
        }
        self.hear_of_name(&fleet).await;

        // The answer shows whether anybody can confirm this member now.
        let has_heard = |fleet: &FleetView| fleet.synced == 0 || !view::needs_signer(fleet);
        let fleet = self.wait_for_fleet(id, CONFIRMATION_TIMEOUT, &has_heard).await?;

        // Fetching the roster at every join would cost a large fleet quadratic traffic.
        Ok(view::fleet(&fleet, &Keyring::of(self.home()), 1))
    }

    /// Fails if a relay of the fleet has turned this agent away, for a cause that `is_current`.
    pub(super) fn check_admission(
        &self,
        ledger: &Ledger,
        is_current: impl Fn(&&str) -> bool,
    ) -> Result<(), ApiError> {
        let relays = self.shared.transport.relays();
        let denials = relays.iter().filter_map(|relay| relay.error.as_deref());
        let cause = denials.filter_map(|text| refusal(text, ledger.id())).find(is_current);
        cause.map_or(Ok(()), |cause| Err(problem::refused_by_relay(ledger.name(), cause)))
    }

    /// Waits until the fleet has had its chance to say that another member holds this agent's
    /// name. The ledgers can agree before that, but a link keeps its order, so the answer to any
    /// later question will do. The empty end of the roster is the cheapest.
    async fn hear_of_name(&self, fleet: &FleetView) {
        if fleet.synced > 0 && fleet.name_holder == Some(self.node_id()) {
            let question = self.roster_page(fleet.ledger.id(), Some(NodeId([0xff; 32])));
            let _ = tokio::time::timeout(NAME_TIMEOUT, question).await;
        }
    }

    /// Breaks with the fleet if a join code is older than the membership.
    async fn join_by_token(
        &self,
        request: &JoinFleet,
    ) -> Result<ControlFlow<Fleet, Join>, ApiError> {
        let ephemeral = request.ephemeral || self.shared.config.ephemeral;
        let credential = Credential::parse(&request.token)?;
        self.limit_offer(credential.ledger().id(), request.offer.as_deref()).await?;

        let token = match credential {
            Credential::Token(token) => *token,
            Credential::Code(application) => {
                let id = application.code.ledger().id().to_string();
                let key =
                    identity_file::load(&self.home().identity()).map_err(|e| ApiError::from(&e))?;
                let (held, name) =
                    (self.fleet(Some(&id)).await.ok(), self.shared.config.name.as_ref());
                let workload = Workload { application: &application, key: &key, name, ephemeral };
                match workload.token(held.as_ref(), SHORT_WAIT).await? {
                    Some(token) => token,
                    None => {
                        let kept = self.fleet(Some(&id)).await?;
                        return Ok(ControlFlow::Break(view::fleet(
                            &kept,
                            &Keyring::of(self.home()),
                            1,
                        )));
                    }
                }
            }
        };

        if let Ok(held) = self.fleet(Some(&token.ledger().id().to_string())).await {
            // The agent may have been readmitted while it was stopped.
            let is_current = |fleet: &FleetView| match fleet.validity {
                Some(Err(FleetError::Removed { .. } | FleetError::Reassigned { .. })) => {
                    fleet.synced > 0
                }
                _ => true,
            };
            self.wait_for_fleet(held.ledger.id(), SYNC_TIMEOUT, &is_current).await?;
        }

        startup::join(&self.shared.agent, self.home(), &token, ephemeral)
            .await
            .map(ControlFlow::Continue)
    }

    /// Leaves a fleet and closes the streams that depend on it.
    ///
    /// # Errors
    /// `not_found` if this agent is not in that fleet.
    pub async fn leave_fleet(&self, request: &LeaveFleet) -> Result<Done, ApiError> {
        let (id, own) = match self.fleet(request.fleet.as_deref()).await {
            Ok(fleet) => (fleet.ledger.id(), fleet.membership.map(|own| (fleet.ledger, own))),
            Err(error) => {
                (self.withheld_fleet(request.fleet.as_deref()).await?.ok_or(error)?, None)
            }
        };

        let mut plan = Plan::on(&own.as_ref().map(|(_, own)| role(own)));
        if let Some((ledger, _)) = &own {
            plan.change(format!("leave fleet {}", ledger.name()));
            plan.losses.push("this agent and the members: all access to each other".to_owned());
            let members = self.callers_in(id).await?;
            plan.cuts = self.shared.streams.describe_open(|peer, _, _| members.contains(&peer));
        }
        if !plan.goes_ahead(&request.apply)? {
            return Ok(Done::after(plan));
        }

        let done = self.done("the fleet", Command::Fleet(FleetCommand::Leave(id))).await?;
        startup::mark_left(self.home(), id)?;
        self.fleet_monitor().refresh().await?;
        plan.note_unforeseen(done.changed, "forget the fleet");
        Ok(Done::after(plan))
    }
}

/// Describes what a membership is to its fleet. A renewal leaves that as it is.
fn role(membership: &Membership) -> String {
    let name = membership.name.as_ref().map_or_default(|name| format!("as {name} "));
    let tags = membership.tags.iter().map(|tag| format!("tag:{tag}"));
    let ephemeral = (membership.ephemeral == Some(true)).then(|| "ephemeral".to_owned());
    let invitation = format!("invitation {}", short_key(&membership.invitation().key));
    let terms: Vec<_> = tags.chain(ephemeral).chain([invitation]).collect();
    format!("{name}({})", terms.join(", "))
}
