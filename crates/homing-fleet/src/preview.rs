//! Works out what a policy, a removal or a revocation would do, without signing it.

use std::time::Duration;

use homing_api::documents::RevokeInvitation;
use homing_api::fleet_preview::{FleetPreview, PreviewFleetChange};
use homing_api::{ApiError, Code};
use homing_os::boxed;

use crate::admin::Admin;

impl Admin<'_> {
    /// Describes the effects of one change, and signs nothing.
    #[boxed]
    pub async fn preview(&self, request: &PreviewFleetChange) -> Result<FleetPreview, ApiError> {
        let (fleet, mut preview) = (request.fleet.as_deref(), FleetPreview::default());
        if request.stolen && request.revoke.is_none() {
            return Err(ApiError::new(Code::Usage, "stolen applies only to a revocation")
                .hint("set revoke to the relay's name"));
        }
        let plan = match (&request.policy, &request.remove, &request.revoke, request.away_s) {
            (Some(text), None, None, None) => {
                let ledger = self.ledger(fleet).await?;
                let (draft, mut review) = self.review_policy(Some(&ledger), text, true).await?;
                self.review_impact(&ledger, &draft, &mut review).await;
                preview.tests = review.tests_passed as u64;
                (preview.warnings, preview.notes) = (review.warnings, review.notes);
                if let Some(daemon) = self.daemon {
                    let exceptions = daemon.exceptions(ledger.name()).await?;
                    preview.warnings.extend(exceptions.iter().map(ToString::to_string));
                }
                return Ok(preview);
            }
            (None, Some(member), None, None) => {
                self.plan_removal(fleet, std::slice::from_ref(member)).await?
            }
            (None, None, Some(invitation), None) => {
                let (fleet, invitation) = (request.fleet.clone(), invitation.clone());
                self.plan_key_revocation(&RevokeInvitation {
                    fleet,
                    invitation,
                    stolen: request.stolen,
                })
                .await?
            }
            (None, None, None, Some(away_s)) => {
                self.plan_removal_of_absent(fleet, Duration::from_secs(away_s)).await?
            }
            _ => {
                return Err(ApiError::new(Code::Usage, "a preview needs exactly one change")
                    .hint("set one of policy, remove, revoke and away_s"));
            }
        };
        if !plan.knows_members {
            let note = "this agent may not know all members, so others can be affected too";
            preview.notes.push(note.to_owned());
        }
        let stays_open = |id: &String| plan.closed.iter().all(|key| key.to_string() != *id);
        preview.invitation = plan.invitation.clone().filter(stays_open);
        (preview.removed, preview.warnings) = (plan.removed, plan.warnings);
        Ok(preview)
    }
}
