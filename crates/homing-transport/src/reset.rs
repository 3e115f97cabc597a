//! The reason for a stream reset, sent to the peer as the QUIC error code (`spec/06-stream.md`).

use homing_api::{ApiError, Code};
use iroh::endpoint::VarInt;
use serde::{Deserialize, Serialize};

/// The reason one side reset a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResetCause {
    /// No specific reason, or one that this version does not know.
    #[default]
    Aborted = 2,
    /// The program stopped reading before the end of its input. Its output is still valid.
    Unread = 3,
    /// The program was killed or closed its connection in mid-transfer.
    Exited = 4,
    /// Nothing is listening at the address behind the service.
    TargetDown = 5,
    /// The service has reached its limit of streams or processes.
    Busy = 6,
    /// The service was removed, or the peer's grant no longer covers it.
    Withdrawn = 7,
    /// The service's command could not be started.
    StartFailed = 8,
    /// The required attestation evidence expired or was rejected.
    Unattested = 17,
    /// The caller's rule names tools, methods or paths, which cannot be checked on this stream.
    Filtered = 18,
    /// The caller has opened more streams than its rule's rate allows.
    RateLimited = 19,
}

impl ResetCause {
    /// Returns its QUIC error code.
    pub fn code(self) -> VarInt {
        VarInt::from_u32(self as u32)
    }

    /// Returns the cause that a QUIC error code stands for.
    pub fn from_code(code: VarInt) -> Self {
        [
            Self::Unread,
            Self::Exited,
            Self::TargetDown,
            Self::Busy,
            Self::Withdrawn,
            Self::StartFailed,
            Self::Unattested,
            Self::Filtered,
            Self::RateLimited,
        ]
        .into_iter()
        .find(|cause| cause.code() == code)
        .unwrap_or_default()
    }

    /// Returns the error for the side that receives the reset.
    #[must_use]
    pub fn error(self) -> ApiError {
        let broken = |message| ApiError::new(Code::StreamBroken, message);
        match self {
            Self::Aborted => broken("the peer aborted the stream")
                .why("its program failed or its daemon stopped"),
            Self::Unread => broken("the peer's program stopped reading")
                .why("some of the input was not delivered"),
            Self::Exited => broken("the peer's program exited in mid-transfer")
                .why("it failed, was killed, or closed its connection early"),
            Self::TargetDown => {
                ApiError::new(Code::TargetDown, "the program behind the peer's service is down")
                    .why("nothing is listening on its port or socket")
                    .hint("start the program on the peer")
            }
            Self::Busy => {
                ApiError::new(Code::LimitReached, "the peer's service has too many open streams")
                    .why("it has reached its limit of concurrent streams or processes")
                    .hint("close another connection to the peer, then try again")
            }
            Self::Withdrawn => broken("the peer withdrew the service")
                .why("it was removed, or this agent is no longer allowed to use it"),
            Self::Unattested => broken("the peer closed the stream")
                .why("this agent's attestation evidence is missing, expired or rejected")
                .hint("connect again, which repeats the check"),
            Self::Filtered => {
                ApiError::new(Code::ScopeDenied, "the peer does not allow you to send raw bytes")
                    .why("its rule names tools, methods or paths, so it accepts only HTTP or MCP")
                    .hint(
                        "use an HTTP or MCP client, or ask the peer's owner to widen the rule or \
                         to serve HTTP with an exposed URL, Python's serve_asgi or Go's AsHTTP",
                    )
            }
            Self::RateLimited => {
                ApiError::new(Code::RateLimited, "the peer limits your rate of new streams")
                    .hint("wait, then try again")
                    .retry_after_ms(1_000)
            }
            Self::StartFailed => {
                ApiError::new(Code::TargetDown, "the peer could not start the service's command")
                    .hint("on the peer: homing logs --service NAME")
            }
        }
    }
}
