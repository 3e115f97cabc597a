//! `POST /v1/fleets/preview`: the dry run of a policy, a removal or a revocation.

use std::time::Duration;

use homing_api::documents::RevokeInvitation;
use homing_api::fleet_preview::{FleetPreview, PreviewFleetChange};
use homing_api::{ApiError, Apply, Code, Plan};
use homing_os::boxed;

use crate::admin::Admin;

impl Admin<'_> {
    /// Describes the effects of one change, and signs nothing.
    #[boxed]
    pub async fn preview(&self, request: &PreviewFleetChange) -> Result<FleetPreview, ApiError> {
        let fleet = request.fleet.as_deref();
        if request.stolen && request.revoke.is_none() {
            return Err(ApiError::new(Code::Usage, "stolen applies only to a revocation")
                .hint("set revoke to the relay's name"));
        }

        let asked = (&request.policy, &request.remove, &request.revoke, request.away_s);
        let (change, extent) = match asked {
            (Some(text), None, None, None) => {
                let ledger = self.ledger(fleet).await?;
                let planned = self.plan_policy(Some(&ledger), text, true).await?;
                return Ok(FleetPreview { tests: planned.tests_passed as u64, ..of(planned.plan) });
            }
            (None, Some(member), None, None) => {
                self.remove_all(fleet, std::slice::from_ref(member), false, &Apply::DRY_RUN).await?
            }
            (None, None, Some(invitation), None) => {
                let revocation = RevokeInvitation {
                    fleet: request.fleet.clone(),
                    invitation: invitation.clone(),
                    stolen: request.stolen,
                    keep_members: false,
                    apply: Apply::DRY_RUN,
                };
                self.revoke(&revocation).await?
            }
            (None, None, None, Some(away_s)) => {
                self.remove_absent(fleet, Duration::from_secs(away_s), &Apply::DRY_RUN).await?
            }
            _ => {
                return Err(ApiError::new(Code::Usage, "a preview needs exactly one change")
                    .hint("set one of policy, remove, revoke and away_s"));
            }
        };

        let mut plan = change.plan.unwrap_or_default();
        if !extent.knows_members {
            let note = "this agent may not know all members, so others can be affected too";
            plan.notes.push(note.to_owned());
        }
        Ok(FleetPreview { removed: change.removed, invitation: change.invitation, ..of(plan) })
    }
}

fn of(plan: Plan) -> FleetPreview {
    FleetPreview {
        warnings: plan.cautions(),
        notes: plan.notes.clone(),
        plan: Some(plan),
        ..FleetPreview::default()
    }
}
