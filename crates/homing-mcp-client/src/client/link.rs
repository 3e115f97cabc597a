//! Sends HTTP requests to one server through the gateway, and words their failures.
//!
//! The gateway chooses replicas and waits for successors, but does not move these sessions.

use std::sync::Arc;

use homing_api::hint::shell_quote;
use homing_api::{ApiError, Code, HOMING};
use homing_control::agent::AgentHandle;
use homing_gateway::{Gateway, Target};
use homing_types::Service;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{HOST, HeaderValue};
use hyper::{Request, Response};
use serde_json::Value;
use tokio::io::DuplexStream;

use super::reply::Reply;
use crate::names;
use crate::search::cut;

/// Opens an HTTP/1 connection to a server.
pub(crate) type Connect = Arc<dyn Fn() -> DuplexStream + Send + Sync>;

/// The way to a server's endpoint.
#[derive(Clone)]
pub(crate) struct Link {
    pub(super) agent: AgentHandle,
    connect: Connect,
    service: Service,
    /// Its host as users know it.
    peer: String,
}

impl Link {
    pub(crate) fn new(agent: &AgentHandle, gateway: &Gateway, target: Target, peer: &str) -> Self {
        let (gateway, service) = (gateway.clone(), target.service.clone());
        Self::over(agent, Arc::new(move || gateway.connect(target.clone())), peer, service)
    }

    pub(crate) fn over(
        agent: &AgentHandle,
        connect: Connect,
        peer: &str,
        service: Service,
    ) -> Self {
        Self { agent: agent.clone(), connect, service, peer: peer.to_owned() }
    }

    pub(crate) fn name(&self) -> String {
        names::of(&self.peer, &self.service)
    }

    pub(super) async fn send(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<Response<Incoming>, ApiError> {
        request.headers_mut().insert(HOST, HeaderValue::from_static("localhost"));
        let sent = homing_http::client::send((self.connect)(), request).await;
        sent.map_err(|error| self.broken(&error))
    }

    pub(super) fn broken(&self, why: &dyn std::fmt::Display) -> ApiError {
        let message = format!("the request to {} was cut off", self.name());
        ApiError::new(Code::StreamBroken, message)
            .why(why.to_string())
            .hint(log_hint(&self.service))
    }

    /// Returns the error in a response that one of the two daemons has written.
    pub(super) fn problem(&self, reply: &Reply) -> Option<ApiError> {
        let problem: Value = serde_json::from_slice(&reply.body).ok()?;
        problem["type"].as_str().filter(|kind| kind.starts_with("urn:homing:error:"))?;
        let texts: Vec<_> =
            ["detail", "why"].iter().filter_map(|key| problem[key].as_str()).collect();
        Some(self.failure(&problem, &texts.join(": ")))
    }

    /// Converts a JSON-RPC error, whose `data` has a code if a daemon has written it.
    pub(super) fn rpc_failure(&self, error: &Value) -> ApiError {
        let data = &error["data"];
        self.failure(
            data.get("homing").unwrap_or(data),
            error["message"].as_str().unwrap_or_default(),
        )
    }

    /// A server could forge these facts, so they give neither the hint nor a code for a local fault.
    pub(super) fn failure(&self, facts: &Value, why: &str) -> ApiError {
        let is_remote = |code: &Code| {
            let kinds = [Code::NotFound, Code::PeerOffline, Code::Timeout].map(Code::exit);
            code.denies_access() || *code == Code::RateLimited || kinds.contains(&code.exit())
        };
        let code = facts["code"].as_str().and_then(Code::from_text).filter(is_remote);
        let name = self.name();
        let hint = match code {
            Some(Code::StreamBroken) => return self.broken(&cut(why)),
            Some(Code::TargetDown) => log_hint(&self.service),
            Some(Code::RateLimited) => "try again later".to_owned(),
            Some(Code::NotFound | Code::NoSuchService) => format!("{HOMING} mcp tools"),
            Some(Code::PolicyDenied) => self.denial_hint(None),
            Some(_) => self.explain(),
            None => format!("{HOMING} mcp tools {name}"),
        };
        let message = format!("the request to {name} failed");
        let mut error = ApiError::new(code.unwrap_or(Code::AgentFailed), message);
        error.retry_after_ms = facts["retry_after_ms"].as_u64();
        error.why(cut(why)).hint(hint)
    }

    /// Says how to find the rule. Without the tool, `explain` would judge only the service.
    pub(super) fn denial_hint(&self, tool: Option<&str>) -> String {
        let explain = self.explain();
        let flag = tool.map_or_default(|tool| format!(" --tool {}", shell_quote(tool)));
        // If the whole server is denied, asking it for its tools would fail too.
        format!("see what you may use: {HOMING} mcp tools; for the rule: {explain}{flag}")
    }

    /// Says where a server's key comes from, since this client has none of its own.
    pub(super) fn key_hint(&self) -> String {
        format!(
            "the server wants a key: on its host, correct the --header-file or add one, then: \
             homing expose restart {}",
            self.service
        )
    }

    fn explain(&self) -> String {
        format!("{HOMING} explain {}/{}", self.peer, self.service)
    }
}

pub(crate) fn log_hint(service: &Service) -> String {
    format!("for the cause, run on the server's host: homing logs --service {service}")
}
