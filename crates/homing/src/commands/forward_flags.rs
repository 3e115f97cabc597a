//! `--forward` on `up`, `restart` and `service install`, which adds to the saved forwards.

use homing_api::documents::{ForwardRule, RemoveForward, SaveForward, ServiceSource};
use homing_api::{ApiError, Apply, Plan};
use homing_home::config::Layers;
use homing_home::config::declaration::FORWARD;
use homing_home::home::Home;
use homing_node::forwards::SavedForwards;

use super::start::StartArgs;
use crate::session::{Session, api_error};

/// The changes that the flags of one command ask for.
pub(super) struct ForwardFlags {
    /// Whether the forwards from earlier flags go, as with `--forward ''` or `--reset`.
    clears: bool,
    rules: Vec<ForwardRule>,
}

impl ForwardFlags {
    pub(super) fn parse(args: &StartArgs) -> Result<Self, ApiError> {
        let mut layers = Layers::default();
        layers.flag(FORWARD, &args.forward.join(",")).map_err(api_error)?;
        let clears = args.reset || args.forward.iter().any(|text| text.trim().is_empty());
        Ok(Self { clears, rules: layers.declared_forwards().map_err(api_error)? })
    }

    fn is_empty(&self) -> bool {
        self.rules.is_empty() && !self.clears
    }

    /// Saves the forwards for the next start.
    pub(super) fn stage(&self, home: &Home) -> Result<(), ApiError> {
        if self.rules.is_empty() && !(self.clears && home.forwards().exists()) {
            return Ok(());
        }
        home.ensure().map_err(api_error)?;
        let mut saved = SavedForwards::read(home)?;
        if self.clears {
            saved.forget_flags();
        }
        for rule in &self.rules {
            saved.put(rule.clone(), ServiceSource::Flag);
        }
        saved.write(home)
    }

    /// Makes the changes in the running daemon.
    pub(super) async fn apply(&self, session: &Session, apply: &Apply) -> Result<Plan, ApiError> {
        let mut plan = Plan::default();
        if self.is_empty() {
            return Ok(plan);
        }
        let client = session.client()?;

        let is_given = |local: &str| self.rules.iter().any(|rule| rule.local.to_string() == local);
        for old in client.forwards().await?.forwards {
            if self.clears && old.source == ServiceSource::Flag && !is_given(&old.local) {
                let request = RemoveForward { local: old.local, apply: apply.clone() };
                plan.include(client.remove_forward(&request).await?.plan.unwrap_or_default());
            }
        }

        for ForwardRule { local, to, shared } in &self.rules {
            let (local, to, apply) = (local.to_string(), to.to_string(), apply.clone());
            let request = SaveForward { local, to, shared: *shared, from_flag: true, apply };
            plan.include(client.save_forward(&request).await?.plan.unwrap_or_default());
        }
        Ok(plan)
    }
}
