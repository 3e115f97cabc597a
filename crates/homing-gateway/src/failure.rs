//! Finds out how far a request to a peer has come, when the peer's program has not answered it.

use homing_api::{ApiError, Code, HOMING};
use homing_retry::Fate;
use homing_types::with_causes;
use hyper::{Method, Response, StatusCode};

use crate::connection::{Unanswered, find};
use crate::hop::{RULE, UNPROCESSED};
use crate::received::Received;
use crate::target::Target;

/// A request that got no response.
#[derive(Clone)]
pub(crate) struct Failure {
    pub(crate) error: ApiError,
    pub(crate) fate: Fate,
}

impl Failure {
    pub(crate) fn no_stream(error: ApiError) -> Self {
        use Code::{NoRoute, NoSuchService, NotFound, PeerOffline, StreamBroken, Timeout};
        let is_absent = matches!(
            error.code,
            PeerOffline
                | NoRoute
                | Timeout
                | StreamBroken
                | NotFound
                | NoSuchService
                | Code::TargetDown
        );
        Self { error, fate: if is_absent { Fate::Absent } else { Fate::Unopened } }
    }

    /// A request that has gone with the header of a stream that the host has not answered.
    pub(crate) fn in_doubt(error: ApiError) -> Self {
        let fate = if error.code == Code::StreamBroken { Fate::Broken } else { Fate::Cut };
        Self { error, fate }
    }

    pub(crate) fn target_down(target: &Target) -> Self {
        let message = format!("the program behind {} is down", target.path());
        let error = ApiError::new(Code::TargetDown, message)
            .hint(format!("see which members are affected: {HOMING} services"));
        Self { error, fate: Fate::Down }
    }

    /// Builds the 404 that tells an MCP client to start a new session.
    pub(crate) fn session_ended(target: &Target, cause: &ApiError) -> Self {
        let message = format!("the member of {} that held this session is gone", target.peer);
        let error = ApiError::new(Code::NotFound, message).why(cause.message.clone());
        Self::no_stream(error.hint("start a new session"))
    }

    pub(crate) fn unread(target: &Target) -> Self {
        let message = format!("{} closed the stream before it read the request", target.path());
        let error = ApiError::new(Code::StreamBroken, message).hint("send the request again");
        Self { error, fate: Fate::Unread }
    }

    /// Only a safe request gets `peer_offline`, which tells a client that it may be sent again.
    pub(crate) fn silent(target: &Target, is_safe: bool) -> Self {
        let code = if is_safe { Code::PeerOffline } else { Code::StreamBroken };
        let doubt = "the request was sent but not acknowledged, so it may or may not have arrived";
        let ApiError { message, why, hint, .. } =
            ApiError::not_answering(&target.peer.to_string(), doubt);
        Self { error: ApiError { why, hint, ..ApiError::new(code, message) }, fate: Fate::Cut }
    }

    pub(crate) fn of_http(target: &Target, unanswered: &Unanswered) -> Self {
        let cause = &unanswered.cause;
        let error = find::<ApiError>(cause).cloned().unwrap_or_else(|| {
            ApiError::new(Code::StreamBroken, format!("{} did not respond", target.path()))
                .why(with_causes(cause))
                .hint(
                    "the peer stopped during the request, or does not support this version of HTTP",
                )
        });
        let fate = match (error.code, unanswered.is_unprocessed) {
            (Code::StreamBroken, true) => Fate::Unread,
            (Code::StreamBroken, false) => Fate::Broken,
            // The peer's daemon resets a stream in these ways before its program is reached.
            (Code::TargetDown, _) => Fate::Down,
            (Code::LimitReached, _) | (_, true) => Fate::Refused,
            _ => Fate::Cut,
        };
        Self { error, fate }
    }
}

/// Returns the fate of a request that the peer's daemon has answered in place of its program.
pub(crate) fn fate_of(response: &Response<Received>, method: &Method) -> Option<Fate> {
    let is_unprocessed = response.headers().contains_key(UNPROCESSED);
    if response.headers().contains_key(RULE) {
        // A rule can also refuse the rest of a batch whose other calls have run.
        return (is_unprocessed || method.is_safe()).then_some(Fate::Refused);
    }
    match response.status() {
        StatusCode::BAD_GATEWAY if is_unprocessed => Some(Fate::Down),
        StatusCode::SERVICE_UNAVAILABLE if is_unprocessed => Some(Fate::Unread),
        StatusCode::MISDIRECTED_REQUEST if is_unprocessed => Some(Fate::Refused),
        _ => None,
    }
}
