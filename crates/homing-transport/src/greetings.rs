//! Lets new peers take turns after their handshake.
//!
//! If hundreds were served at once, each packet would be answered so late that it had been sent several
//! times. A turn lasts until the peer has answered our greeting. Only an admitted peer may take its time
//! for that, so silent strangers do not keep the others waiting.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::timeout;

/// The new peers that are greeted at once.
const TURNS_MAX: usize = 8;
/// The time in which the core admits a peer that it knows, unless it is behind.
const CHECK_PERIOD: Duration = Duration::from_millis(25);
/// The periods after which any turn ends, which make one second.
const CHECKS_MAX: usize = 40;

/// The queue of a private node's new peers.
pub(crate) struct Greetings(Semaphore);

/// One peer's turn.
pub(crate) struct Turn<'a>(SemaphorePermit<'a>);

impl Greetings {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(TURNS_MAX))
    }

    /// Waits for a turn, in the order of arrival.
    pub(crate) async fn turn(&self) -> Turn<'_> {
        Turn(self.0.acquire().await.expect("the semaphore is never closed"))
    }
}

impl Turn<'_> {
    /// Keeps the turn until the peer has answered, has proved to be a stranger, or has had its time.
    pub(crate) async fn hold(
        self,
        mut answered: oneshot::Receiver<()>,
        is_stranger: impl Fn() -> bool,
    ) {
        for _ in 0..CHECKS_MAX {
            if timeout(CHECK_PERIOD, &mut answered).await.is_ok() || is_stranger() {
                break;
            }
        }
        drop(self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_further_peer_waits_until_one_has_answered() {
        let greetings = Greetings::new();
        let turns = std::iter::from_fn(|| greetings.turn().now_or_never());
        let mut turns: Vec<_> = turns.collect();
        assert_eq!(turns.len(), TURNS_MAX);
        let (_, answered) = oneshot::channel();
        turns.remove(0).hold(answered, || unreachable!()).await;
        assert!(greetings.turn().now_or_never().is_some());
    }

    #[tokio::test]
    async fn only_an_admitted_peer_keeps_its_turn_in_silence_and_not_for_ever() {
        let greetings = Greetings::new();
        for (is_stranger, expected) in [(true, 1), (false, CHECKS_MAX)] {
            let checks = Cell::new(0);
            let check = || {
                checks.set(checks.get() + 1);
                is_stranger
            };
            let (_silent, answered) = oneshot::channel();
            greetings.turn().await.hold(answered, check).await;
            assert_eq!(checks.get(), expected);
        }
    }
}
