//! Decides whether a stream carries a running request, which a drain waits for.
//!
//! ```text
//! stream                                running while
//! HTTP that is served or sent here      a response is incomplete
//! GET event stream, datagrams, session  bytes have moved within QUIET
//! anything else                         bytes have moved within QUIET, or the caller spoke last
//!                                       or has ended its input
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use homing_base::Mono;
use homing_system::clock;

/// How long a stream has to be silent to count as idle. Unless it is owed a farewell, a gateway
/// sends a request that cannot be repeated only on a stream that was active more recently.
pub(super) const QUIET: Duration = Duration::from_secs(2);

/// The work that a drain waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The requests that a stop would cut.
    pub running: usize,
    /// Streams without a request that have not closed yet.
    pub closing: usize,
}

impl Load {
    /// Returns whether every count is zero.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self { running: self.running + other.running, closing: self.closing + other.closing }
    }
}

/// What has recently happened on one stream.
#[derive(Debug, Default)]
pub struct Activity {
    /// When bytes last moved, as the number in a [`Mono`] since boot.
    moved_at: AtomicU64,
    caller_spoke_last: AtomicBool,
    caller_is_done: AtomicBool,
    /// Whether the requests are reported one by one.
    is_http: AtomicBool,
    owes_farewell: AtomicBool,
    requests: AtomicUsize,
    /// Responses that stay open for events and need not ever end.
    feeds: AtomicUsize,
    /// When a feed last moved. The other bytes of its stream may belong to other requests.
    fed_at: AtomicU64,
}

impl Activity {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { moved_at: AtomicU64::new(clock::since_boot().0), ..Self::default() })
    }

    pub(super) fn on_bytes(&self, by_caller: bool) {
        self.caller_spoke_last.store(by_caller, Relaxed);
        self.touch();
    }

    /// Notes that the caller has ended its input, and so only waits for the rest of the answer.
    pub(super) fn on_caller_done(&self) {
        self.caller_is_done.store(true, Relaxed);
    }

    pub(super) fn is_caller_done(&self) -> bool {
        self.caller_is_done.load(Relaxed)
    }

    pub(super) fn touch(&self) {
        self.moved_at.store(clock::since_boot().0, Relaxed);
    }

    /// Sets whether requests are reported: with [`Self::request`], or as calls if they go out.
    pub fn set_http(&self, is_http: bool) {
        self.is_http.store(is_http, Relaxed);
    }

    /// Sets whether the caller has been promised a farewell before the stream closes.
    pub fn set_owes_farewell(&self, owes_farewell: bool) {
        self.owes_farewell.store(owes_farewell, Relaxed);
    }

    /// Returns whether the caller has been promised a farewell.
    pub fn owes_farewell(&self) -> bool {
        self.owes_farewell.load(Relaxed)
    }

    /// Notes that the latest bytes belong to no request.
    pub fn set_quiet(&self) {
        self.moved_at.store(0, Relaxed);
    }

    /// Counts an HTTP request as running until the result is dropped.
    pub fn request(self: &Arc<Self>) -> RunningRequest {
        self.requests.fetch_add(1, Relaxed);
        RunningRequest { activity: self.clone(), is_feed: false }
    }

    /// Returns the time until the stream has been silent for [`QUIET`].
    pub(super) fn until_quiet(&self) -> Duration {
        QUIET.saturating_sub(clock::since_boot().since(Mono(self.moved_at.load(Relaxed))))
    }

    pub(super) fn has_open_response(&self) -> bool {
        self.requests.load(Relaxed) + self.feeds.load(Relaxed) > 0
    }

    pub(super) fn is_http(&self) -> bool {
        self.is_http.load(Relaxed)
    }

    /// Applies the rules. `takes_turns` is false if the caller's bytes need not get an answer.
    pub(super) fn load(&self, takes_turns: bool) -> Load {
        let is_moving = !self.until_quiet().is_zero();
        let running = |count| Load { running: count, closing: 0 };
        if !self.is_http() {
            let is_waiting =
                self.caller_spoke_last.load(Relaxed) || self.caller_is_done.load(Relaxed);
            return running(usize::from(is_moving || (takes_turns && is_waiting)));
        }
        let has_feeds = self.feeds.load(Relaxed) > 0;
        let is_fed = clock::since_boot().since(Mono(self.fed_at.load(Relaxed))) < QUIET;
        match self.requests.load(Relaxed) + usize::from(has_feeds && is_moving && is_fed) {
            0 => Load { running: 0, closing: usize::from(is_moving || !has_feeds) },
            requests => running(requests),
        }
    }
}

/// An HTTP request whose response is incomplete.
#[derive(Debug)]
pub struct RunningRequest {
    activity: Arc<Activity>,
    is_feed: bool,
}

impl RunningRequest {
    /// Notes that the response is a subscription to events.
    pub fn into_feed(self) -> Self {
        self.activity.feeds.fetch_add(1, Relaxed);
        let feed = Self { activity: self.activity.clone(), is_feed: true };
        feed.on_frame();
        feed
    }

    /// Notes that a piece of the response is being sent.
    pub fn on_frame(&self) {
        if self.is_feed {
            self.activity.fed_at.store(clock::since_boot().0, Relaxed);
        }
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.activity.touch();
        let Activity { requests, feeds, .. } = &*self.activity;
        let count = if self.is_feed { feeds } else { requests };
        count.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fall_silent(activity: &Activity) {
        activity.moved_at.store(0, Relaxed);
    }

    #[test]
    fn a_silent_stream_runs_only_while_the_caller_waits_for_an_answer() {
        let activity = Activity::new();
        activity.on_bytes(true);
        fall_silent(&activity);
        assert_eq!((activity.load(true).running, activity.load(false).running), (1, 0));
        activity.on_bytes(false);
        fall_silent(&activity);
        assert!(activity.load(true).is_empty());
        activity.on_caller_done();
        assert_eq!(activity.load(true).running, 1);
    }

    #[test]
    fn a_silent_response_runs_unless_it_is_a_feed() {
        let activity = Activity::new();
        activity.set_http(true);
        let request = activity.request();
        fall_silent(&activity);
        assert_eq!(activity.load(true), Load { running: 1, closing: 0 });
        let feed = request.into_feed();
        fall_silent(&activity);
        assert!(activity.load(true).is_empty());
        activity.fed_at.store(0, Relaxed);
        drop(activity.request());
        assert_eq!(activity.load(true), Load { running: 0, closing: 1 });
        drop(feed);
        assert_eq!(activity.load(true), Load { running: 0, closing: 1 });
    }
}
