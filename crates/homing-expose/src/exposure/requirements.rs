//! The way to the store of the evidence that services require, which another role owns.

use futures_util::future::BoxFuture;
use homing_api::ApiError;
use homing_types::Service;
use homing_types::attestation::Requirement;

/// A change to what a service requires of its callers. `None` requires nothing.
#[derive(Debug)]
pub enum RequirementChange {
    /// Sets the lasting requirement.
    Save(Option<Requirement>),
    /// Overrides the lasting requirement for a temporary service.
    Hold(Option<Requirement>),
    /// Ends that override.
    Release,
}

/// The store of requirements.
pub trait Requirements: std::fmt::Debug + Send + Sync {
    /// Returns the requirement that is in force.
    fn of(&self, service: &Service) -> Result<Option<Requirement>, ApiError>;

    /// Puts a change in force, and returns whether it made a difference.
    fn change(
        &self,
        service: Service,
        change: RequirementChange,
    ) -> BoxFuture<'_, Result<bool, ApiError>>;

    /// Makes the saved requirement replace one that a move has lost, and returns whether it did.
    /// It is a step of its own, so that a change that is taken back opens nothing.
    fn confirm(&self, service: Service) -> BoxFuture<'_, Result<bool, ApiError>>;
}
