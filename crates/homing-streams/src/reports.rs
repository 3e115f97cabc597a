//! JSON reports that an agent gives to trusted peers over HTTP on the built-in `card` service.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_control::problem;
use homing_os::boxed;
use homing_types::{NodeId, Service};
use http_body_util::Full;
use hyper::Response;
use hyper::body::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::call_limit::CallLimit;
use crate::dialer::Dialer;
use crate::streams::Stream;

/// The time allowed for reaching a peer, and again for its report.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a diagnosis waits for a peer.
pub const LIMIT: CallLimit = CallLimit { timeout: TIMEOUT, extensible: false };
/// Enough for the largest summary of calls.
const RESPONSE_BYTES_MAX: u64 = 2 * 1_024 * 1_024;

/// The path of a [`TriedList`], followed by the service's name.
pub const TOOLS_PATH: &str = "/.well-known/homing/tools/";

/// What an MCP server has listed when its host tried it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TriedList {
    /// The definitions by name.
    pub tools: BTreeMap<String, Box<RawValue>>,
    /// What the server tells a model.
    pub instructions: Option<String>,
    /// Whether its replicas can answer for it.
    pub interchangeable: bool,
    /// Whether it is down, and so has no list.
    pub down: bool,
}

/// Builds the response; `None` refuses.
pub fn response(report: Option<impl Serialize>) -> Response<Full<Bytes>> {
    let status = if report.is_some() { 200 } else { 403 };
    let body = serde_json::to_string(&report).expect("reports serialise");
    let response = Response::builder().status(status);
    response.header("content-type", "application/json").body(body.into()).expect("valid headers")
}

impl Dialer {
    /// Opens a stream to the peer's `card` service.
    #[boxed]
    pub async fn open_card(&self, peer: NodeId) -> Result<Stream, ApiError> {
        let card = Service::CARD.parse().expect("a valid service name");
        self.try_connect(peer, &card, LIMIT).await
    }
}

/// Fetches a report over a stream to the peer's `card` service. Returns `None` if the peer refuses.
pub async fn fetch<T: DeserializeOwned>(stream: Stream, path: &str) -> Result<Option<T>, ApiError> {
    let peer = stream.peer().fmt_short();
    let exchange = homing_http::client::fetch_text(stream, path, RESPONSE_BYTES_MAX);
    let response = tokio::time::timeout(TIMEOUT, exchange).await.ok().flatten();
    let (_, body) = response.ok_or_else(|| problem::silent(&peer, TIMEOUT))?;
    serde_json::from_str(&body)
        .map_err(|_| ApiError::new(Code::StreamBroken, format!("{peer} sent an invalid report")))
}
