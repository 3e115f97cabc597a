//! Joins with a join code while a node starts.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_base::{IdentityKey, Now};
use homing_core::fleets::Fleets;
use homing_core::io::FleetView;
use homing_home::config::Config;
use homing_system::boxed;
use tokio::sync::Notify;
use tracing::warn;

use super::workload::Workload;
use crate::routes::Route;
use crate::startup::Startup;

impl Startup {
    /// Exchanges the join code for a token, unless the agent's stored `rows` have a membership that
    /// needs none. It waits up to `wait` for a signer, or until the `interrupt`.
    #[boxed]
    pub async fn apply(
        &mut self,
        now: Now,
        key: &IdentityKey,
        config: &mut Config,
        rows: &BTreeMap<Vec<u8>, Vec<u8>>,
        wait: Duration,
        interrupt: &Notify,
    ) -> Result<(), ApiError> {
        let Some(application) = self.application.take() else { return Ok(()) };
        let held = {
            let mut fleets = Fleets::new(now, key.clone(), false, String::new());
            fleets.restore(now, rows);
            let id = application.code.ledger().id();
            fleets.views(now).into_iter().find(|fleet| fleet.ledger.id() == id)
        };
        let (name, ephemeral) = (config.name.as_ref(), self.ephemeral);
        let workload = Workload { application: &application, key, name, ephemeral };
        let is_usable = |fleet: &FleetView| {
            fleet.membership.as_ref().is_some_and(|own| fleet.ledger.can_return(now.wall, own))
        };
        let outcome = tokio::select! {
            biased;
            outcome = workload.token(held.as_ref(), wait) => outcome,
            () = interrupt.notified() => Err(ApiError::new(Code::Timeout, "the start was stopped")),
        };
        match outcome {
            Ok(token) => self.token = token,
            Err(error) if held.as_ref().is_some_and(is_usable) => {
                let why = error.why.as_deref().unwrap_or_default();
                warn!(%error, why, "ignoring the join code");
            }
            Err(error) => return Err(error),
        }
        if let Some(token) = &self.token {
            let route = Route::of(token);
            route.apply(config);
            self.token_relays.insert(token.ledger().id(), route.token_relays());
        }
        Ok(())
    }
}
