//! Answers which members can stand for a tag.

use std::time::Duration;

use homing_base::Service;
use homing_base::fleet::TagRef;

use super::FleetState;
use crate::agent::context::Context;
use crate::io::{Answer, RequestId};

impl Context<'_, FleetState> {
    pub(crate) fn find_replicas(
        &mut self,
        request: RequestId,
        _tag: TagRef,
        _service: Option<Service>,
        _timeout: Duration,
    ) {
        self.finish(request, Ok(Answer::Replicas(Vec::new())));
    }
}
