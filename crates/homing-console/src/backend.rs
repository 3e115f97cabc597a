//! The source of a console's data: the local API, or a peer's console through the tunnel.
//!
//! A peer supplies only JSON. The pages, and the scripts that verify its proofs, are always ours.

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Request, Response, header};
use homing_api::{ApiError, BODY_BYTES_MAX, Client, Code, operations as op};
use homing_types::NodeId;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::timeout;

use crate::limits::REQUEST_TIMEOUT;

/// A client of the agent that the console shows.
#[derive(Clone)]
pub(crate) struct Backend {
    pub(crate) client: Client,
    /// The peer and the name of its console service; `None` for this agent.
    pub(crate) remote: Option<(NodeId, &'static str)>,
    /// Whether the results go to a peer, through the tunnel.
    pub(crate) serves_peer: bool,
}

impl Backend {
    /// Returns whether the user signed in on the machine of the agent that is shown.
    pub(crate) fn is_local(&self) -> bool {
        self.remote.is_none() && !self.serves_peer
    }

    pub(crate) async fn fetch<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiError> {
        parse(&self.call(path, None).await?)
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Result<Vec<u8>, ApiError> {
        self.call(path, Some(body.to_string().into_bytes())).await
    }

    /// Calls an operation, with `POST` if there is a body.
    pub(crate) async fn call(
        &self,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Vec<u8>, ApiError> {
        let method = if body.is_some() { "POST" } else { "GET" };
        if !self.is_local() && is_local_only(method, path) {
            return Err(local_only());
        }
        let exchange = Box::pin(async {
            let Some(remote) = self.remote else {
                return self.client.raw(method, path, body).await.map(|r| (r.status, r.body));
            };
            let (head, body) = self.ask_peer(remote, method, path, body).await?.into_parts();
            let bytes = to_bytes(body, BODY_BYTES_MAX).await.map_err(|e| unreadable(&e))?;
            Ok((head.status.as_u16(), bytes.into()))
        });
        let late = |_| ApiError::new(Code::Timeout, "the agent did not respond in time");
        match timeout(REQUEST_TIMEOUT, exchange).await.map_err(late)?? {
            (200, body) => Ok(body),
            (_, body) => Err(parse(&body)?),
        }
    }

    /// Returns Server-Sent Events that signal each change without any details.
    pub(crate) async fn changes(&self) -> Result<Body, ApiError> {
        if let Some(remote) = self.remote {
            return Ok(self.ask_peer(remote, "GET", "/events", None).await?.into_body());
        }
        let events = self.client.events().await?;
        Ok(Body::from_stream(futures_util::stream::unfold(events, |mut events| async {
            let frame = match timeout(REQUEST_TIMEOUT, events.recv()).await {
                Ok(Ok(Some(_))) => "data: changed\n\n",
                Ok(_) => return None,
                Err(_) => ": idle\n\n",
            };
            Some((Ok::<_, ApiError>(Bytes::from(frame)), events))
        })))
    }

    async fn ask_peer(
        &self,
        (peer, service): (NodeId, &str),
        method: &str,
        path: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Response<Body>, ApiError> {
        let stream = self.client.connect(&peer.to_string(), service, REQUEST_TIMEOUT / 3).await?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, "application/json")
            .body(Body::from(body.unwrap_or_default()))
            .map_err(|e| unreadable(&e))?;
        let response = homing_http::client::send(stream.io, request).await;
        Ok(response.map_err(|e| unreadable(&e))?.map(Body::new))
    }
}

/// Returns whether an operation is beyond `console` and `console-admin`. Neither scope covers who
/// called what, a server's output, tokens, shares, or signing for a fleet except a removal.
fn is_local_only(method: &str, path: &str) -> bool {
    let signing = [
        op::FLEET_ASSIGN,
        op::FLEET_CLOSE,
        op::FLEET_EXTEND,
        op::FLEET_INVITE,
        op::FLEET_POLICY_SET,
        op::FLEET_PREVIEW,
        op::FLEET_REVOKE,
    ];
    [op::CALLS, op::EXPLAIN, op::SERVICE_OUTPUT, op::SHARES, op::TOOLS]
        .iter()
        .any(|prefix| path.starts_with(prefix))
        || (method == "POST" && signing.contains(&path))
}

pub(crate) fn local_only() -> ApiError {
    ApiError::new(Code::PermissionDenied, "this is not available from another agent")
        .why("calls, tools, output, tokens, shares and signing need a console opened on the agent's own machine")
        .hint("on that machine: homing console")
}

pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(json).map_err(|error| unreadable(&error))
}

fn unreadable(error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Code::AgentFailed, "cannot read the agent's response").why(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_reads_the_policy_and_removes_members_but_gets_no_calls_and_no_tokens() {
        assert!(!is_local_only("GET", op::FLEET_POLICY));
        assert!(!is_local_only("POST", op::FLEET_REMOVE));
        for path in ["/v1/calls?denied=true", op::CALL_MAP, op::SERVICE_OUTPUT] {
            assert!(is_local_only("GET", path), "{path}");
        }
        for path in [op::FLEET_ASSIGN, op::FLEET_INVITE, op::FLEET_POLICY_SET, op::EXPLAIN] {
            assert!(is_local_only("POST", path), "{path}");
        }
        assert!(is_local_only("POST", op::SHARE) && is_local_only("POST", op::SHARE_END));
    }
}
