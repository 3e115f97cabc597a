//! Reads and ends a relay's doubt that its list of members is complete.

use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Apply, Code, HOMING, Plan};
use homing_control::problem::fleet as problem;
use homing_os::boxed;
use homing_types::Name;
use homing_types::fleet::Ledger;

use crate::admin::Admin;

impl Admin<'_> {
    /// Tells the relays that no member is missing from their lists.
    ///
    /// It fails with `relay_unavailable` if none answers.
    #[boxed]
    pub async fn declare_complete(
        &self,
        fleet: Option<&str>,
        apply: &Apply,
    ) -> Result<FleetChange, ApiError> {
        let mut ledger = self.ledger(fleet).await?;
        self.hear(&mut ledger).await?;
        if !self.keyring.public_key(&ledger).is_some_and(|key| ledger.may_administer(key)) {
            return Err(ApiError::new(
                Code::PermissionDenied,
                "this key cannot administer the fleet",
            )
            .hint("run the command on the machine with the fleet key"));
        }

        let mut plan = Plan::on(&ledger.relays());
        for desk in self.desks(ledger.id()).iter().filter(|desk| desk.is_incomplete) {
            plan.change(format!("tell relay {} that it lacks no member", desk.relay.authority()));
        }
        if !plan.goes_ahead(apply)? {
            return Ok(self.planned(plan, &ledger));
        }

        // A relay that had lost the fleet has its doubt only once it has the ledger again.
        let change = self.publish(&ledger).await?;
        plan.changed = self.end_doubts(&ledger).await.ok_or_else(|| {
            let message = format!("the relays of fleet {} do not answer", ledger.name());
            ApiError::new(Code::RelayUnavailable, message)
                .hint(format!("{HOMING} fleet relay list"))
        })?;
        Ok(self.applied(plan, change))
    }

    /// Returns whether any relay was in doubt, or `None` if they could not be told.
    pub(crate) async fn end_doubts(&self, ledger: &Ledger) -> Option<bool> {
        let mut desks = Some(self.desks(ledger.id())).filter(|all| !all.is_empty())?;
        desks.retain(|desk| desk.is_incomplete);
        for desk in &mut desks {
            desk.declare_complete(ledger).await.ok()?;
        }
        Some(!desks.is_empty())
    }

    /// Refuses a change that keeps only the listed members, while the list may lack some.
    pub(crate) fn require_complete(&self, fleet: &Name) -> Result<(), ApiError> {
        if self.is_incomplete(fleet) {
            return Err(problem::incomplete("which members this would lock out"));
        }
        Ok(())
    }

    /// Returns whether every relay that has answered says that it may lack members.
    pub(crate) fn is_incomplete(&self, fleet: &Name) -> bool {
        self.hearings.lock().values().any(|hearing| {
            !hearing.desks.is_empty()
                && hearing.desks.iter().all(|it| it.is_incomplete && it.ledger.name() == fleet)
        })
    }
}
