//! Decides when a stream's first bytes may follow its header without waiting for the answer.
//!
//! Bytes that get no answer cannot be sent again, so they go only to a host that is expected to
//! give one. A host that accepts a stream or a connection promises not to stop for a moment. If it
//! begins to drain meanwhile, it stays to refuse. Only a crash or an outage breaks that promise.

use std::sync::Arc;
use std::time::Duration;

use homing_os::clock;
use homing_types::Mono;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::limits::RTT_LAGGING;

/// The shortest promise.
const PROMISE_MIN: Duration = Duration::from_millis(100);
/// The round trips that a promise adds to that. Where early bytes save little, little is risked.
const PROMISE_ROUND_TRIPS: u32 = 20;
/// The longest promise. It is the time in which a dead peer is noticed anyway.
const PROMISE_MAX: Duration = Duration::from_secs(2);
/// What an answer may take besides its round trips.
const ANSWER_DELAY_MAX: Duration = Duration::from_millis(150);
/// The longest that a stop waits, however many handshakes begin meanwhile.
const STAY_MAX: Duration = Duration::from_secs(3);
/// How often a stop checks whether the promises have run out.
const CHECK_PERIOD: Duration = Duration::from_millis(20);

/// What an opener knows of one host.
#[derive(Default)]
pub(crate) struct EarlyWindow {
    until: Mono,
    /// When the first header since the host's latest answer was sent.
    unanswered_since: Option<Mono>,
}

impl EarlyWindow {
    /// Opens the window of a new connection, unless its handshake has shown an overload.
    pub(crate) fn after_handshake(ended: Mono, rtt: Duration) -> Self {
        let until = if rtt < RTT_LAGGING { ended.after(implied_promise(rtt)) } else { ended };
        Self { until, unanswered_since: None }
    }

    /// Notes that a header is being sent, and returns whether bytes may follow it.
    pub(crate) fn on_header(&mut self, now: Mono, rtt: impl FnOnce() -> Duration) -> bool {
        let waited = now.since(*self.unanswered_since.get_or_insert(now));
        now < self.until && (waited <= ANSWER_DELAY_MAX || waited <= ANSWER_DELAY_MAX + 2 * rtt())
    }

    /// Notes the answer to the header that was sent at `asked`, from which its promise counts.
    pub(crate) fn on_answer(&mut self, asked: Mono, promise: Duration) {
        self.until = self.until.max(asked.after(promise.min(PROMISE_MAX)));
        self.unanswered_since = None;
    }
}

/// What a host has promised to all its openers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Promises(Arc<Mutex<Outstanding>>);

#[derive(Debug, Default)]
struct Outstanding {
    until: Mono,
    handshakes: usize,
    latest_handshake: Mono,
}

/// A running handshake. Its opener finishes first, and may have sent bytes already.
pub(crate) struct Handshake(Promises);

impl Promises {
    /// Makes a promise to the opener of a stream, and returns its length.
    pub(crate) fn make(&self, rtt: Duration) -> Duration {
        let promise = PROMISE_MAX.min(PROMISE_MIN + PROMISE_ROUND_TRIPS * rtt);
        self.extend(promise + rtt);
        promise
    }

    pub(crate) fn on_handshake(&self) -> Handshake {
        let mut outstanding = self.0.lock();
        outstanding.handshakes += 1;
        outstanding.latest_handshake = clock::since_boot();
        Handshake(self.clone())
    }

    /// Waits until no opener counts on an answer.
    pub(crate) async fn expired(&self) {
        let expiry = async {
            while self.is_binding(clock::since_boot()) {
                sleep(CHECK_PERIOD).await;
            }
        };
        let _ = timeout(STAY_MAX, expiry).await;
    }

    fn is_binding(&self, now: Mono) -> bool {
        let outstanding = self.0.lock();
        // A slower handshake opens no window.
        let is_recent = now.since(outstanding.latest_handshake) < 2 * RTT_LAGGING;
        now < outstanding.until || (outstanding.handshakes > 0 && is_recent)
    }

    fn extend(&self, length: Duration) {
        let until = clock::since_boot().after(length + ANSWER_DELAY_MAX);
        let mut outstanding = self.0.lock();
        outstanding.until = outstanding.until.max(until);
    }
}

impl Handshake {
    pub(crate) fn complete(self, rtt: Duration) {
        self.0.extend(implied_promise(rtt.min(RTT_LAGGING)));
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.0.0.lock().handshakes -= 1;
    }
}

/// Returns the promise of a handshake, which leaves time for the greetings of a link.
fn implied_promise(rtt: Duration) -> Duration {
    PROMISE_MIN + 3 * rtt
}

#[cfg(test)]
mod tests {
    use super::*;

    const RTT: Duration = Duration::from_millis(50);

    fn at(ms: u64) -> Mono {
        Mono(ms * 1_000)
    }

    #[test]
    fn bytes_go_early_while_a_promise_lasts_and_no_answer_is_overdue() {
        let mut window = EarlyWindow::after_handshake(at(0), RTT);
        assert!(window.on_header(at(1), || RTT));
        window.on_answer(at(1), Duration::ZERO);
        assert!(!window.on_header(at(300), || RTT), "the host has promised nothing");
        window.on_answer(at(300), Duration::MAX);
        assert!(window.on_header(at(1_000), || RTT) && window.on_header(at(1_250), || RTT));
        assert!(!window.on_header(at(1_251), || RTT), "overdue");
        window.on_answer(at(1_000), Duration::ZERO);
        assert!(window.on_header(at(2_299), || RTT) && !window.on_header(at(2_300), || RTT));
        assert!(!EarlyWindow::after_handshake(at(0), RTT_LAGGING).on_header(at(0), || RTT));
    }

    #[test]
    fn a_host_is_bound_for_as_long_as_its_openers_believe() {
        let promises = Promises::default();
        let began = clock::since_boot();
        assert!(!promises.is_binding(began));
        let handshake = promises.on_handshake();
        assert!(promises.is_binding(began));
        handshake.complete(RTT);
        assert!(promises.is_binding(began.after(implied_promise(RTT))));
        let promise = promises.make(RTT);
        assert!(promises.is_binding(began.after(promise + RTT)));
        assert!(!promises.is_binding(clock::since_boot().after(STAY_MAX)));
    }
}
