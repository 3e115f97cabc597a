//! Waits for a condition by trying it repeatedly.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// The time after which a test counts as hung. It is not a claim about speed.
pub const WAIT_LIMIT: Duration = Duration::from_secs(120);
/// The shortest and the longest pause between attempts.
const PAUSES: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(200));

/// The result of one attempt: a `bool`, an `Option`, or a `Result` whose error says what was seen.
pub trait Outcome {
    /// What a successful attempt yields.
    type Value;

    /// Returns the value, or a description of the failure.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Debug> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|seen| format!("; last seen: {seen:?}"))
    }
}

/// Repeats `attempt` until it succeeds, and panics after [`WAIT_LIMIT`].
#[track_caller]
pub fn until<O: Outcome>(what: &str, attempt: impl FnMut() -> O) -> O::Value {
    match within(WAIT_LIMIT, what, attempt) {
        Ok(value) => value,
        Err(failure) => panic!("{failure}"),
    }
}

/// Works like [`until`] for an asynchronous attempt, and also gives up on one that hangs.
pub async fn until_async<O: Outcome, F: Future<Output = O>>(
    what: &str,
    mut attempt: impl FnMut() -> F,
) -> O::Value {
    let wait = Wait { what, limit: WAIT_LIMIT, began: Instant::now() };
    loop {
        let outcome = tokio::time::timeout(WAIT_LIMIT, attempt()).await;
        match outcome.into_result().and_then(Outcome::into_result) {
            Ok(value) => return value,
            Err(seen) => {
                tokio::time::sleep(wait.pause(&seen).unwrap_or_else(|e| panic!("{e}"))).await;
            }
        }
    }
}

/// Repeats `attempt` until it succeeds, or describes the last failure once `limit` has passed.
pub fn within<O: Outcome>(
    limit: Duration,
    what: &str,
    mut attempt: impl FnMut() -> O,
) -> Result<O::Value, String> {
    let wait = Wait { what, limit, began: Instant::now() };
    loop {
        match attempt().into_result() {
            Ok(value) => return Ok(value),
            Err(seen) => std::thread::sleep(wait.pause(&seen)?),
        }
    }
}

struct Wait<'a> {
    what: &'a str,
    limit: Duration,
    began: Instant,
}

impl Wait<'_> {
    /// Returns the next pause. It grows with the wait, because many attempts start a process.
    fn pause(&self, seen: &str) -> Result<Duration, String> {
        let waited = self.began.elapsed();
        if waited > self.limit {
            return Err(format!("not within {:?}: {}{seen}", self.limit, self.what));
        }
        Ok((waited / 10).clamp(PAUSES.0, PAUSES.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_success_is_returned() {
        let mut numbers = 1..;
        assert_eq!(until("a multiple of 3", || numbers.next().filter(|n| n % 3 == 0)), 3);
    }

    #[test]
    fn a_failure_says_what_was_awaited_and_what_was_seen() {
        let failure = within(Duration::ZERO, "the door opens", || Err::<(), _>("locked"));
        assert_eq!(failure.unwrap_err(), "not within 0ns: the door opens; last seen: \"locked\"");
    }
}
