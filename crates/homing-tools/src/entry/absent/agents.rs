//! The entry's `ask_agent` in a node that was built without the means to read cards.

use homing_api::{ApiError, Client, Code};

use super::values::CallParams;

pub(super) async fn ask<T>(_: &Client, _: &CallParams) -> Result<T, ApiError> {
    Err(ApiError::new(Code::NotFound, "this embedded node cannot ask agents")
        .hint("build homing-node with its feature `registry`"))
}
