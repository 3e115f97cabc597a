//! What draining means for streams: which are refused, and when to close.
//!
//! Not here: why and for how long the agent drains (`crate::drain`), and what it waits for (`survey`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use homing_os::{clock, task};
use homing_transport::signs_of_life;
use homing_types::{InstanceId, Service};
use tokio::time::{sleep, timeout};

use super::entry::StreamLoad;
use super::{Stream, Streams};
use crate::activity::{Activity, Load, QUIET};

/// How often a draining connection with an open response is checked.
const RESPONSE_CHECK_PERIOD: Duration = Duration::from_millis(250);
/// How often a draining HTTP/2 connection is checked for its first request.
const REQUEST_CHECK_PERIOD: Duration = Duration::from_millis(20);
/// The time in which the notice of a drain takes effect at most callers.
const NOTICE_TIME: Duration = Duration::from_millis(200);
/// How many periods of [`QUIET`] the last bytes of a closed stream may take to arrive.
const DELIVERY_PERIODS_MAX: usize = 30;

/// An HTTP request of a local program, which is running until this is dropped.
pub struct Call {
    streams: Arc<Streams>,
    id: u64,
}

impl Drop for Call {
    fn drop(&mut self) {
        self.streams.tables().calls.remove(&self.id);
    }
}

impl Streams {
    /// Registers a call that a drain waits for until the returned guard is dropped.
    pub fn begin_call(self: &Arc<Self>) -> Call {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.tables().calls.insert(id);
        Call { streams: self.clone(), id }
    }

    /// Counts the running calls that [`Self::survey`] leaves out.
    pub(crate) fn calls_from(&self, first_id: u64) -> usize {
        self.tables().calls.range(first_id..).count()
    }

    pub(crate) fn set_draining(&self, is_draining: bool) {
        if !self.is_draining() {
            self.tables().drain_began = clock::since_boot();
        }
        self.draining.send_replace(is_draining);
    }

    /// Sets whether even streams that continue work are refused, and returns the earlier setting.
    pub(crate) fn set_closed(&self, is_closed: bool) -> bool {
        std::mem::replace(&mut self.tables().is_closed, is_closed)
    }

    /// Returns whether the agent is turning away new work while running requests finish.
    pub fn is_draining(&self) -> bool {
        *self.draining.borrow()
    }

    /// Resolves when the agent drains.
    pub async fn until_draining(&self) {
        let mut draining = self.draining.subscribe();
        draining.wait_for(|is_draining| *is_draining).await.expect("this table holds the sender");
    }

    /// Returns the peer's endpoint, if the stream is open.
    pub fn endpoint_of(&self, id: u64) -> Option<InstanceId> {
        self.tables().open.get(&id).map(|entry| entry.endpoint)
    }

    /// Returns whether a stream for new work is refused. Running work may need the built-in services.
    pub(super) fn refuses(&self, service: &Service) -> bool {
        let is_console = || service.is_console() && !self.tables().listeners.contains_key(service);
        self.is_draining() && !service.is_reserved() && !is_console()
    }

    /// Returns whether a stream that continues work is accepted during a drain.
    pub(super) fn admits_late(&self, service: &Service) -> bool {
        let tables = self.tables();
        !tables.is_closed && tables.listeners.get(service).is_some_and(|it| it.admits_late)
    }

    /// Resolves when the agent drains and an HTTP/2 connection is due its `GOAWAY`, which loses
    /// nothing. A new connection first gets the time for the request that it was opened for.
    pub async fn may_go_away(&self, activity: &Activity) {
        self.until_draining().await;
        let first_request = async {
            while !activity.has_had_request() {
                sleep(REQUEST_CHECK_PERIOD).await;
            }
        };
        timeout(activity.until_quiet(), first_request).await.ok();
    }

    /// Resolves when the agent drains and an HTTP/1 connection can close without losing a request.
    pub async fn may_close(&self, activity: &Activity) {
        let mut draining = self.draining.subscribe();
        while draining.wait_for(|is_draining| *is_draining).await.is_ok() {
            if activity.owes_farewell() {
                // Such a caller stops using the stream once it has the notice. A request from before
                // is still served, because a long body could not be sent again.
                sleep(NOTICE_TIME).await;
                if activity.has_open_response() {
                    continue;
                }
                return;
            }
            let left = activity.until_quiet();
            if left.is_zero() && !activity.has_open_response() {
                return;
            }
            sleep(left.max(RESPONSE_CHECK_PERIOD)).await;
        }
    }
}

impl Stream {
    /// Returns the handle through which a drain learns of work on this stream.
    pub fn activity(&self) -> Arc<Activity> {
        self.open.entry.activity.clone()
    }

    /// Counts a response as work until the peer has received all of it, or has fallen silent.
    /// Closing the endpoint discards whatever has not been acknowledged.
    pub(super) fn watch_delivery(&mut self) {
        let entry = &self.open.entry;
        let has_answered = entry.incoming && entry.sent.load(Ordering::Relaxed) > 0;
        // A stream with an outcome was carried, which includes this wait.
        let is_due = has_answered && entry.end.lock().is_none();
        if !is_due {
            return;
        }
        let Some(streams) = self.open.streams.upgrade() else { return };
        // This runs when the stream is dropped, which may happen where no task can be spawned.
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }

        self.send.finish().ok();
        let (id, connection) = (entry.id, self.connection.clone());
        let is_recent = !entry.activity.until_quiet().is_zero();
        let load = Load { running: usize::from(is_recent), closing: usize::from(!is_recent) };
        streams.tables().undelivered.insert(id, StreamLoad::of(entry, load));

        let (switch, stopped) = (self.switch.clone(), self.send.stopped());
        task::spawn(async move {
            let mut delivered = std::pin::pin!(async {
                std::future::poll_fn(|cx| switch.poll_finish(cx)).await.ok();
                stopped.await
            });
            let mut signs = signs_of_life(&connection);
            for _ in 0..DELIVERY_PERIODS_MAX {
                if timeout(QUIET, &mut delivered).await.is_ok() {
                    break;
                }
                let received = signs_of_life(&connection);
                if std::mem::replace(&mut signs, received) == received && !switch.is_delivering() {
                    break;
                }
            }
            streams.tables().undelivered.remove(&id);
        });
    }
}
