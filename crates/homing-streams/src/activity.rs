//! Decides whether a stream carries a running request, which a drain waits for.
//!
//! ```text
//! stream                                running while
//! HTTP that is served or sent here      a response is incomplete
//! MCP on stdio, MCP's event streams     the service's ledger has a request of theirs
//! another GET event stream              an event other than a ping has passed within QUIET
//! datagrams, session                    bytes have moved within QUIET
//! anything else                         bytes have moved within QUIET, or the caller spoke last
//!                                       or has ended its input
//! ```

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use homing_api::sse::lexer::{Field, Lexer, Token};
use homing_mcp::endpoint::ENDPOINT_EVENT;
use homing_os::clock;
use homing_types::Mono;

/// How long a stream has to be silent to count as idle. Unless it is owed a farewell, a gateway
/// sends a request that cannot be repeated only on a stream that was active more recently.
pub(crate) const QUIET: Duration = Duration::from_secs(2);

/// The time without bytes from which the core is told that a stream is silent. It then goes on
/// probing the link at the fast rate for 30 s.
pub(crate) const SILENCE: Duration = Duration::from_secs(15);

/// A read or write of this size is part of a large message, and not a ping or a notification.
const BULK_BYTES_MIN: usize = 4 << 10;

/// What a drain waits for on one stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    /// The requests that a stop would cut.
    pub running: usize,
    /// Streams without a request that have not closed yet.
    pub closing: usize,
}

/// The part of a stream's requests that a ledger accounts for.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Explained {
    pub requests: usize,
    /// Whether one of them may keep the stream open for good.
    pub has_idle: bool,
}

/// What has recently happened on one stream.
#[derive(Debug, Default)]
pub struct Activity {
    /// When bytes last moved, as the number in a [`Mono`] since boot.
    moved_at: AtomicU64,
    /// When a request last ended, or a large message moved.
    worked_at: AtomicU64,
    caller_spoke_last: AtomicBool,
    caller_is_done: AtomicBool,
    /// Whether the requests are reported one by one.
    is_http: AtomicBool,
    /// Whether the caller's first byte could begin a line of JSON-RPC.
    begins_as_json: OnceLock<bool>,
    is_stdio_session: AtomicBool,
    /// Whether the stream was accepted during a drain.
    is_late: AtomicBool,
    is_needed: AtomicBool,
    owes_farewell: AtomicBool,
    requests: AtomicUsize,
    /// Responses that stay open for events and need not ever end.
    feeds: AtomicUsize,
    /// When a feed last had an event. The other bytes of its stream may belong to other requests.
    fed_at: AtomicU64,
}

impl Activity {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { moved_at: AtomicU64::new(clock::since_boot().0), ..Self::default() })
    }

    /// Notes that bytes have moved, and returns the silence before them.
    pub(crate) fn on_bytes(&self, by_caller: bool, count: usize) -> Duration {
        self.caller_spoke_last.store(by_caller, Relaxed);
        let now = clock::since_boot();
        let silence = now.since(Mono(self.moved_at.swap(now.0, Relaxed)));
        if count >= BULK_BYTES_MIN {
            self.on_work();
        }
        silence
    }

    /// Returns the time since bytes last moved.
    pub(crate) fn silence(&self, now: Mono) -> Duration {
        now.since(Mono(self.moved_at.load(Relaxed)))
    }

    fn on_work(&self) {
        self.worked_at.store(self.moved_at.load(Relaxed), Relaxed);
    }

    pub(crate) fn watch_caller(&self, bytes: &[u8]) {
        if let Some(first) = bytes.trim_ascii_start().first() {
            self.begins_as_json.get_or_init(|| matches!(first, b'{' | b'['));
        }
    }

    /// Notes a message of MCP or A2A, and returns whether the stream is a stdio session.
    pub(crate) fn on_rpc(&self) -> bool {
        let is_session = self.begins_as_json.get() == Some(&true);
        self.is_stdio_session.store(is_session, Relaxed);
        is_session
    }

    pub(crate) fn set_late(&self) {
        self.is_late.store(true, Relaxed);
    }

    /// Returns whether the stream was accepted during a drain, and so may only continue work.
    pub fn is_late(&self) -> bool {
        self.is_late.load(Relaxed)
    }

    /// Notes that unfinished work needs this late stream, so that the drain waits for it.
    pub fn set_needed(&self) {
        self.is_needed.store(true, Relaxed);
    }

    pub(crate) fn is_optional(&self) -> bool {
        self.is_late() && !self.is_needed.load(Relaxed)
    }

    pub(crate) fn has_had_request(&self) -> bool {
        self.has_open_response() || self.worked_at.load(Relaxed) != 0
    }

    /// Notes that the caller has ended its input, and so only waits for the rest of the answer.
    pub(crate) fn on_caller_done(&self) {
        self.caller_is_done.store(true, Relaxed);
    }

    pub(crate) fn is_caller_done(&self) -> bool {
        self.caller_is_done.load(Relaxed)
    }

    pub(crate) fn touch(&self) {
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
        RunningRequest { activity: self.clone(), kind: Kind::Request }
    }

    /// Returns the time until the stream has been silent for [`QUIET`].
    pub(crate) fn until_quiet(&self) -> Duration {
        QUIET.saturating_sub(self.silence(clock::since_boot()))
    }

    pub(crate) fn has_open_response(&self) -> bool {
        self.requests.load(Relaxed) + self.feeds.load(Relaxed) > 0
    }

    pub(crate) fn is_http(&self) -> bool {
        self.is_http.load(Relaxed)
    }

    /// Applies the rules. `takes_turns` is false if the caller's bytes need not get an answer.
    /// While a request `may_cross` the notice of the drain, an idle session is not finished.
    pub(crate) fn load(&self, takes_turns: bool, explained: Explained, may_cross: bool) -> Load {
        let is_recent = |at: &AtomicU64| clock::since_boot().since(Mono(at.load(Relaxed))) < QUIET;
        let has_worked = is_recent(&self.worked_at);
        if self.is_stdio_session.load(Relaxed) {
            // A large request enters the ledger with its last byte, and a response leaves it before
            // it is delivered.
            let is_running = has_worked && explained.requests == 0;
            return Load {
                running: usize::from(is_running),
                closing: usize::from(may_cross || has_worked),
            };
        }
        if !self.is_http() {
            let is_waiting =
                self.caller_spoke_last.load(Relaxed) || self.caller_is_done.load(Relaxed);
            let is_running = is_recent(&self.moved_at) || (takes_turns && is_waiting);
            return Load { running: usize::from(is_running), closing: 0 };
        }
        let has_feeds = self.feeds.load(Relaxed) > 0;
        let requests = self.requests.load(Relaxed).saturating_sub(explained.requests);
        let stays_open = has_feeds || explained.has_idle;
        Load {
            running: requests + usize::from(has_feeds && is_recent(&self.fed_at)),
            closing: usize::from(may_cross || has_worked || !stays_open),
        }
    }
}

/// An HTTP request whose response is incomplete.
#[derive(Debug)]
pub struct RunningRequest {
    activity: Arc<Activity>,
    kind: Kind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Request,
    /// Events that may be the answer to the request, such as a model's tokens.
    Feed,
    /// Events that are never work of their own.
    Subscription,
}

impl RunningRequest {
    /// Notes that the response is a series of events, which need not ever end.
    pub fn set_feed(&mut self, is_subscription: bool) {
        self.kind = if is_subscription { Kind::Subscription } else { Kind::Feed };
        // The first event may be about to come.
        self.activity.on_work();
        self.activity.feeds.fetch_add(1, Relaxed);
        self.activity.requests.fetch_sub(1, Relaxed);
    }

    /// Notes that a piece of the response is being sent.
    pub fn on_data(&mut self, mut data: &[u8]) {
        if self.kind != Kind::Feed {
            return;
        }

        // A server may send comments and pings for ever, so they must not hold up a drain.
        let mut lexer = Lexer::default();
        let mut is_ping = false;
        let mut has_content = false;
        while let Some((token, _)) = lexer.read(&mut data) {
            match token {
                // This opens a session of MCP's HTTP+SSE transport.
                Token::Line { field: Field::Event, value: ENDPOINT_EVENT, .. } => {
                    self.kind = Kind::Subscription;
                    return;
                }
                Token::Line { field: Field::Event, value, .. } => is_ping = value == b"ping",
                Token::Line { field: Field::Comment, .. } | Token::LineFeed => {}
                Token::Line { .. } | Token::Name => has_content = true,
                Token::EventEnd if has_content && !is_ping => break,
                Token::EventEnd => {
                    is_ping = false;
                    has_content = false;
                }
            }
        }

        if has_content && !is_ping {
            self.activity.fed_at.store(clock::since_boot().0, Relaxed);
        }
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.activity.touch();
        self.activity.on_work();
        let Activity { requests, feeds, .. } = &*self.activity;
        let count = if self.kind == Kind::Request { requests } else { feeds };
        count.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fall_silent(activity: &Activity) {
        activity.moved_at.store(0, Relaxed);
        activity.worked_at.store(0, Relaxed);
    }

    fn load(activity: &Activity) -> Load {
        activity.load(true, Explained::default(), false)
    }

    #[test]
    fn a_silent_stream_runs_only_while_the_caller_waits_for_an_answer() {
        let activity = Activity::new();
        activity.on_bytes(true, 1);
        fall_silent(&activity);
        assert_eq!(load(&activity).running, 1);
        assert_eq!(activity.load(false, Explained::default(), false).running, 0);
        activity.on_bytes(false, 1);
        fall_silent(&activity);
        assert_eq!(load(&activity), Load::default());
        activity.on_caller_done();
        assert_eq!(load(&activity).running, 1);
    }

    #[test]
    fn a_silent_response_runs_unless_it_is_a_feed_with_nothing_but_pings() {
        let activity = Activity::new();
        activity.set_http(true);
        let mut request = activity.request();
        fall_silent(&activity);
        assert_eq!(load(&activity).running, 1);
        request.set_feed(false);
        request.on_data(b": alive\r\n\r\nevent: ping\ndata: {}\n\ndata: 1\revent: ping\r\r");
        activity.on_bytes(false, 30);
        assert_eq!(load(&activity), Load::default());
        request.on_data(b"data: a token\n\n");
        assert_eq!(load(&activity).running, 1);
        drop(request);
        assert_eq!(load(&activity), Load { running: 0, closing: 1 });
    }
}
