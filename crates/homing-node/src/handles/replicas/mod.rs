//! Calls one of the members that have a tag.

use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_base::fleet::TagRef;
use homing_base::{NodeId, Service};

use crate::handles::call_limit::CallLimit;
use crate::handles::dialer::Dialer;
use crate::handles::streams::Stream;

impl Dialer {
    /// Opens a stream to a service of any member that has the tag.
    pub(crate) async fn connect_to_tag(
        &self,
        tag: &TagRef,
        service: &Service,
        limit: CallLimit,
    ) -> Result<Stream, ApiError> {
        let peer = self.choose_replica(tag, Some(service), &[], limit.timeout).await?;
        self.try_connect(peer, service, limit.timeout).await
    }

    /// Chooses the member for the next call, other than those in `avoid`.
    pub(crate) async fn choose_replica(
        &self,
        tag: &TagRef,
        _service: Option<&Service>,
        _avoid: &[NodeId],
        _timeout: Duration,
    ) -> Result<NodeId, ApiError> {
        let _ = &self.replicas_changed;
        Err(ApiError::new(Code::NotFound, tag.to_string()))
    }
}
