//! Operations on lab plans.

use homing_api::ApiError;
use homing_api::lab::{PlanRequest, PlanRun};

use crate::node::Node;

impl Node {
    /// Starts a lab plan in the background and cancels the previous one.
    ///
    /// # Errors
    /// `usage` for a value out of range; `not_found` without [`crate::Builder::program`].
    pub fn start_plan(&self, request: PlanRequest) -> Result<PlanRun, ApiError> {
        self.shared.planner.start(&self.shared.agent, request)
    }

    /// Returns the latest lab plan.
    ///
    /// # Errors
    /// `not_found` if none has been started.
    pub fn plan(&self) -> Result<PlanRun, ApiError> {
        self.shared.planner.latest()
    }
}
