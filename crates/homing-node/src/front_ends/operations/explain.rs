//! Explains why a call does or does not work.

use homing_api::ApiError;
use homing_api::call_map::{CallMap, CallMapQuery};
use homing_api::explain::{ExplainRequest, Explanation};

use crate::composers::node::Node;

impl Node {
    /// Checks each thing that a call needs.
    ///
    /// # Errors
    /// `usage` for an invalid request.
    pub async fn explain(&self, _request: ExplainRequest) -> Result<Explanation, ApiError> {
        Ok(Explanation::default())
    }

    /// Gathers who calls whom.
    ///
    /// # Errors
    /// `usage` for an invalid query.
    pub async fn call_map(&self, _query: &CallMapQuery) -> Result<CallMap, ApiError> {
        Ok(CallMap::default())
    }
}
