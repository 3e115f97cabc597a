//! Compacts a ledger on request, which can also forget its oldest removals.

use std::time::Duration;

use homing_api::fleet_admin::{CheckUpdate, CompactFleet};
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Plan, words};
use homing_os::boxed;
use homing_types::Wall;
use homing_types::fleet::Ledger;

use crate::admin::Admin;
use crate::{clock, update};

impl Admin<'_> {
    /// Folds removals and revocations into snapshots, and drops dead invitations.
    ///
    /// To forget old removals it needs `force`, and otherwise fails with `would_undo`.
    #[boxed]
    pub async fn compact(&self, request: &CompactFleet) -> Result<FleetChange, ApiError> {
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        self.hear(&mut ledger).await?;
        let before_now = |age| Wall(clock::wall().0.saturating_sub(Wall(0).after(age).0));
        let horizon = request.forget_before_s.map(Duration::from_secs).map(before_now);

        let mut after = ledger.clone();
        self.keyring.rehearse(&mut after, |signer| signer.compact(horizon))?;
        let mut plan = Plan::on(&ledger.digest().0);
        if after.digest() != ledger.digest() {
            let [from, to] = [&ledger, &after].map(|it| words::bytes(it.usage().bytes as u64));
            plan.change(format!("compact the ledger from {from} to {to}"));
        }
        if let Some(horizon) = horizon {
            plan.change(format!("forget the removals and revocations from before {horizon}"));
            plan.undoes.push(self.cost_of_forgetting(&ledger, &after, horizon).await?);
        }
        if !plan.goes_ahead(&request.apply)? {
            return Ok(self.planned(plan, &ledger));
        }

        self.keyring.edit(&mut ledger, |signer| signer.compact(horizon))?;
        let change = match horizon {
            Some(_) => self.send(&ledger, &[], true).await?,
            None => self.publish(&ledger).await?,
        };
        Ok(self.applied(plan, change))
    }

    /// Says what a horizon would end.
    async fn cost_of_forgetting(
        &self,
        ledger: &Ledger,
        after: &Ledger,
        horizon: Wall,
    ) -> Result<String, ApiError> {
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
        Ok(format!(
            "this ends {invitations} and {members} of fleet {}, because invitations and \
             confirmations from before {horizon} stop working",
            ledger.name()
        ))
    }
}
