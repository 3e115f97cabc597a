//! How long a call to a peer may take, and when it may take longer.

use std::time::Duration;

use homing_api::{ApiError, Code};

/// How much longer a call may take. A verifier holds a call for as long.
pub const EXTENSION: Duration = Duration::from_secs(4);

/// The longest that a call waits for a draining peer's successor, unless the user chose a timeout.
const SUCCESSOR_WAIT_MAX: Duration = Duration::from_secs(30);

/// How long a call to a peer may take.
#[derive(Clone, Copy, Debug)]
pub struct CallLimit {
    /// The time allowed before any extension.
    pub timeout: Duration,
    /// Whether a [`Delay`] may add [`EXTENSION`], as the user chose no timeout.
    pub extensible: bool,
}

/// Why a peer that is running has not answered in time.
#[derive(Debug)]
pub enum Delay {
    /// An exchange of evidence with the peer has not finished.
    Attestation,
    /// The peer has no capacity to accept another stream.
    Busy,
}

impl CallLimit {
    /// Returns how long the call may take in all while its peer is being replaced.
    pub(crate) fn with_successor(self) -> Duration {
        if self.extensible { self.timeout.max(SUCCESSOR_WAIT_MAX) } else { self.timeout }
    }

    /// Finishes a call that is delayed beyond its timeout, if it may take longer.
    pub async fn extend<T>(
        self,
        peer: &str,
        delay: Delay,
        rest: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        if self.extensible
            && let Ok(result) = tokio::time::timeout(EXTENSION, rest).await
            && !is_timeout(&result)
        {
            return result;
        }
        let late = |message| ApiError::new(Code::Timeout, message);
        Err(match delay {
            Delay::Attestation => late(format!("attestation with {peer} did not finish in time"))
                .why("the peer was reached, but the hardware has not produced its evidence yet")
                .hint("try again, or use a longer --timeout"),
            Delay::Busy => late(format!("{peer} is too busy to accept a stream"))
                .hint("try again, with fewer connections at once"),
        })
    }
}

/// Returns whether the result is an error with the code `Timeout`.
pub fn is_timeout<T>(result: &Result<T, ApiError>) -> bool {
    result.as_ref().is_err_and(|error| error.code == Code::Timeout)
}
