//! A peer's response, with what the gateway knows of who gave it.

use bytes::Bytes;
use homing_mcp::observe::Framing;
use homing_mcp::observe::shared::{Reading, SharedObserver};
use homing_retry::Fate;
use homing_types::{InstanceId, NodeId};
use hyper::header::HeaderValue;
use hyper::{Method, Response, StatusCode};

use crate::failure::Failure;
use crate::forwarded::{Content, Forwarded};
use crate::hop::{REPLICA, REPLICA_ID};
use crate::mesh::{Holder, Replica};
use crate::outcome::Judge;

/// What has become of a request.
pub(crate) type Sent = Result<Answer, Failure>;

/// A response that has not been passed on yet.
pub(crate) struct Answer {
    pub(crate) response: Response<Forwarded>,
    /// `None` if the response comes from the program.
    pub(crate) fate: Option<Fate>,
    pub(crate) place: Option<Place>,
    /// The leg of the request's MCP session, or 0.
    pub(crate) leg: u32,
    pub(crate) replica: Option<Box<dyn Replica>>,
    /// The reading of the body that the call log shares.
    pub(crate) reading: Option<Reading>,
}

/// An agent, and which run of it if that is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) member: NodeId,
    pub(crate) endpoint: Option<InstanceId>,
}

impl From<Holder> for Place {
    fn from(holder: Holder) -> Self {
        Self { member: holder.node, endpoint: Some(holder.endpoint) }
    }
}

impl Answer {
    /// Builds an answer of the gateway's own.
    pub(crate) fn empty(status: StatusCode) -> Self {
        let mut response = Response::new(Forwarded::of(Content::whole(Bytes::new())));
        *response.status_mut() = status;
        Self { response, fate: None, place: None, leg: 0, replica: None, reading: None }
    }

    pub(crate) fn has_events(&self) -> bool {
        self.response.status() == StatusCode::OK
            && Framing::of(self.response.headers()) == Some(Framing::Events)
    }

    pub(crate) fn observer(&mut self, framing: Framing) -> SharedObserver {
        self.reading.take().unwrap_or_default().observer(framing)
    }

    /// Names the member of a tag in its response, which from now on counts for or against it.
    pub(crate) fn into_response(self, method: &Method) -> Response<Forwarded> {
        let mut response = self.response;
        let Some(replica) = self.replica else { return response };
        let id = replica.member().to_string();
        let name = replica.name().map_or_else(|| id.clone(), |name| name.to_string());
        for (header, text) in [(REPLICA, name), (REPLICA_ID, id)] {
            if let Ok(value) = HeaderValue::try_from(text) {
                response.headers_mut().insert(header, value);
            }
        }
        let judge = Judge::new(replica, method, response.status(), response.headers());
        response.body_mut().judge = Some(judge);
        response
    }
}
