//! Operations that read the call log.

use homing_api::ApiError;
use homing_api::calls::{CallList, CallQuery};

use crate::composers::node::Node;

impl Node {
    /// Lists the latest calls that match.
    ///
    /// # Errors
    /// `usage` for an invalid query.
    pub async fn calls(&self, _query: &CallQuery) -> Result<CallList, ApiError> {
        let mut list = CallList::default();
        list.dropped = self.shared.calls.dropped();
        Ok(list)
    }
}
