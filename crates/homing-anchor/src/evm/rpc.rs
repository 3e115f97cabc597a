//! A minimal JSON-RPC client for the Ethereum Execution APIs (EIP-1474).
//!
//! Only this file repeats a request. Any can be repeated, because a node takes a transaction once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use homing_types::backoff::Backoff;
use reqwest::{Client, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use url::Url;

use crate::limits::{COMMAND_PATIENCE, ROUND_PATIENCE, RPC_ANSWER_BYTES_MAX};
use crate::{AnchorError, http};

const PAUSES: Backoff = Backoff::from_millis(250, 8_000);
/// What nodes and providers say under any status while they are busy or starting. Their
/// codes do not tell: Infura has one for a rate limit and for a range with too many events.
const PASSING: [&str; 8] = [
    "rate limit",
    "too many requests",
    "per second",
    "credits limited",
    "try again",
    "temporarily",
    "internal error",
    "indexing is in progress",
];
const TIMEOUTS: [&str; 2] = ["timed out", "timeout"];
/// What one of them says to a block that another has reported.
const BEHIND: [&str; 3] = ["header not found", "beyond current head", "block is out of range"];

#[derive(Clone, Debug)]
pub(crate) struct Rpc {
    client: Client,
    url: Url,
    next: Arc<AtomicU64>,
    caller: Caller,
    /// Whether the node has answered, so that silence is an outage and not a wrong URL.
    has_answered: Arc<AtomicBool>,
}

/// Who waits for the answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    /// A round, which another one follows.
    Round,
    /// A command that would lose its work.
    Command,
}

/// A failed request, and the least pause before it may succeed, if it may.
struct Failure(AnchorError, Option<Duration>);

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
    pub(crate) fn new(url: &str, caller: Caller) -> Result<Self, AnchorError> {
        let url = http::address(url)?;
        let (next, has_answered) = (Arc::new(AtomicU64::new(1)), Arc::default());
        Ok(Self { client: http::client(&url)?, url, next, caller, has_answered })
    }

    /// Calls `method`, again after a passing error. `T` must be an `Option` if the result can be `null`.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        params: Value,
    ) -> Result<T, AnchorError> {
        let patience = if self.caller == Caller::Round { ROUND_PATIENCE } else { COMMAND_PATIENCE };
        let (began, mut pause) = (Instant::now(), Duration::ZERO);
        let result = loop {
            let Failure(error, least) = match self.attempt(method, &params).await {
                Ok(result) => break result,
                Err(failure) => failure,
            };
            pause = PAUSES.after(pause);
            match least.map(|least| least.max(pause)) {
                Some(wait) if wait < patience.saturating_sub(began.elapsed()) => sleep(wait).await,
                _ => return Err(error),
            }
        };
        serde_json::from_value(result).map_err(|e| self.away(method, &e.to_string()))
    }

    async fn attempt(&self, method: &str, params: &Value) -> Result<Value, Failure> {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let body = json!({ "jsonrpc": "2.0", "id": id, "method": method, "params": params });
        let request = self.client.post(self.url.clone()).json(&body);

        // Silence is waited out only by a command, which would lose its work, and only if the node
        // has answered before. Otherwise the URL may simply be wrong.
        let outwaits = self.caller == Caller::Command && self.has_answered.load(Ordering::Relaxed);
        let silent = |error| Failure(error, outwaits.then_some(Duration::ZERO));
        let http::Reply { status, retry_after, body } =
            http::exchange(&self.url, request, RPC_ANSWER_BYTES_MAX).await.map_err(silent)?;

        let message = match serde_json::from_slice(&body) {
            Ok(Answer { error: Some(fault), .. }) => fault.message,
            Ok(Answer { result, .. }) if status.is_success() => {
                self.has_answered.store(true, Ordering::Relaxed);
                return Ok(result);
            }
            Err(error) if status.is_success() => {
                return Err(silent(
                    self.away(method, &format!("invalid JSON-RPC response: {error}")),
                ));
            }
            _ => format!("HTTP {status}"),
        };

        // Error codes differ between providers, so the wording decides whether to try again.
        let (text, least) = (message.to_lowercase(), Some(retry_after.unwrap_or_default()));
        let has = |words: &[&str]| words.iter().any(|word| text.contains(word));
        // "Try again with a smaller range" is a refusal, and so is a search that takes too long.
        let is_too_much = has(&["range"]) || (method == "eth_getLogs" && has(&TIMEOUTS));
        let is_passing = has(&BEHIND)
            || (!is_too_much && (status.is_server_error() || has(&PASSING) || has(&TIMEOUTS)));

        Err(if status == StatusCode::TOO_MANY_REQUESTS {
            Failure(self.away(method, &format!("rate limit or quota exceeded: {message}")), least)
        } else if is_passing {
            Failure(self.away(method, &message), least)
        } else {
            let reason = http::brief(&format!("{method}: {message}"));
            Failure(AnchorError::Refused { service: http::shown(&self.url), reason }, None)
        })
    }

    /// Builds the error for an unusable response.
    pub(crate) fn away(&self, method: &str, reason: &str) -> AnchorError {
        let reason = http::brief(&format!("{method}: {reason}"));
        AnchorError::Away { service: http::shown(&self.url), reason }
    }
}
