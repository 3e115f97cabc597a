//! Compacts a ledger on request, which can also forget its oldest removals.

use std::time::Duration;

use homing_api::fleet_admin::{CheckUpdate, CompactFleet};
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, words};
use homing_control::problem::fleet as problem;
use homing_os::boxed;
use homing_types::Wall;
use homing_types::fleet::Ledger;

use crate::admin::Admin;
use crate::signer::Signer;
use crate::{clock, update};

impl Admin<'_> {
    /// Folds removals and revocations into snapshots, and drops dead invitations.
    ///
    /// To forget old removals it needs `force`, and otherwise fails with `would_undo`.
    #[boxed]
    pub async fn compact(&self, request: &CompactFleet) -> Result<FleetChange, ApiError> {
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        self.hear(&mut ledger).await?;
        let Some(age) = request.forget_before_s.map(Duration::from_secs) else {
            self.keyring.edit(&mut ledger, |signer| signer.compact(None))?;
            return self.publish(&ledger).await;
        };
        let horizon = Wall(clock::wall().0.saturating_sub(Wall(0).after(age).0));
        if !request.force {
            return Err(self.cost_of_forgetting(&ledger, horizon).await?);
        }
        self.keyring.edit(&mut ledger, |signer| signer.compact(Some(horizon)))?;
        self.send(&ledger, &[], true).await
    }

    /// Returns the refusal that says what a horizon would end.
    async fn cost_of_forgetting(
        &self,
        ledger: &Ledger,
        horizon: Wall,
    ) -> Result<ApiError, ApiError> {
        let (fleet, mut after) = (ledger.name(), ledger.clone());
        let compacted = Signer::new(&mut after, &self.keyring.key(fleet)?).compact(Some(horizon));
        compacted.map_err(|error| problem::of_signing(fleet, &error))?;
        let ended = ledger.invitations().filter(|(notice, invitation)| {
            notice.signed() < horizon
                && invitation.expires > clock::wall()
                && !ledger.is_revoked(&invitation.key)
        });
        let invitations = words::count(ended.count(), "valid invitation");
        let members = match self.daemon {
            Some(daemon) if self.roster(ledger).await?.complete => {
                let request = CheckUpdate { update: update::encode(after.notices()) };
                words::count(
                    daemon.check_fleet_update(&request).await?.members.len(),
                    "known member",
                )
            }
            _ => "an unknown number of members".to_owned(),
        };
        let message = format!("this ends {invitations} and {members} of fleet {fleet}");
        Ok(ApiError::new(Code::WouldUndo, message)
            .why(format!(
                "the removals and revocations from before {horizon} are forgotten, so invitations \
                 and confirmations from before then stop working"
            ))
            .hint("choose a longer time, or accept this with --yes (in the API: force)"))
    }
}
