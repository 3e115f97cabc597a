//! A minimal JSON-RPC client for the Ethereum Execution APIs (EIP-1474).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use reqwest::{Client, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use url::Url;

use crate::limits::RPC_ANSWER_BYTES_MAX;
use crate::{AnchorError, http};

#[derive(Clone, Debug)]
pub(crate) struct Rpc {
    client: Client,
    url: Url,
    next: Arc<AtomicU64>,
}

#[derive(Deserialize)]
struct Answer {
    #[serde(default)]
    result: Value,
    error: Option<Fault>,
}

#[derive(Deserialize)]
struct Fault {
    message: String,
}

impl Rpc {
    pub(crate) fn new(url: &str) -> Result<Self, AnchorError> {
        let url = http::address(url)?;
        Ok(Self { client: http::client(&url)?, url, next: Arc::new(AtomicU64::new(1)) })
    }

    /// Calls `method`. `T` must be an `Option` if the result can be `null`.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        params: Value,
    ) -> Result<T, AnchorError> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let body = json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params });
        let request = self.client.post(self.url.clone()).json(&body);
        let (status, bytes) = http::exchange(&self.url, request, RPC_ANSWER_BYTES_MAX).await?;
        let answer = serde_json::from_slice::<Answer>(&bytes);
        let fault = answer.as_ref().ok().and_then(|answer| answer.error.as_ref());
        let message = fault.map_or_else(|| format!("HTTP {status}"), |fault| fault.message.clone());
        if status == StatusCode::TOO_MANY_REQUESTS {
            return Err(self.away(method, &format!("rate limit or quota exceeded: {message}")));
        }
        if fault.is_some() || status.is_client_error() {
            let reason = http::brief(&format!("{method}: {message}"));
            return Err(AnchorError::Refused { service: http::shown(&self.url), reason });
        }
        if !status.is_success() {
            return Err(self.away(method, &message));
        }
        let answer =
            answer.map_err(|e| self.away(method, &format!("invalid JSON-RPC response: {e}")))?;
        serde_json::from_value(answer.result).map_err(|e| self.away(method, &e.to_string()))
    }

    /// Builds the error for an unusable response.
    pub(crate) fn away(&self, method: &str, reason: &str) -> AnchorError {
        let reason = http::brief(&format!("{method}: {reason}"));
        AnchorError::Away { service: http::shown(&self.url), reason }
    }
}
