//! Lets the exposed services keep their requirements in `attestation.json`.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_audit::attestation::Attester;
use homing_expose::exposure::{RequirementChange, Requirements};
use homing_types::Service;
use homing_types::attestation::Requirement;

pub(crate) struct StoredRequirements(pub(crate) Arc<Attester>);

impl Requirements for StoredRequirements {
    fn of(&self, service: &Service) -> Result<Option<Requirement>, ApiError> {
        Ok(self.0.file.state()?.in_force().remove(service))
    }

    fn change(
        &self,
        service: Service,
        change: RequirementChange,
    ) -> BoxFuture<'_, Result<bool, ApiError>> {
        Box::pin(self.0.file.update(move |state| match change {
            RequirementChange::Save(requirement) => state.require(service, requirement),
            RequirementChange::Hold(requirement) => _ = state.held.insert(service, requirement),
            RequirementChange::Release => _ = state.held.remove(&service),
        }))
    }

    fn confirm(&self, service: Service) -> BoxFuture<'_, Result<bool, ApiError>> {
        Box::pin(self.0.file.confirm(service))
    }
}

impl fmt::Debug for StoredRequirements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRequirements").finish_non_exhaustive()
    }
}
