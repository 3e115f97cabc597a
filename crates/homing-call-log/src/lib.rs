//! The call log: takes records from any task without waiting, and writes them on its own thread.
//!
//! ```text
//! record ─► queue ─► writer ─┬─► observers and followers
//!                            └─► flood ─► store ─► calls.jsonl ─► batch ─► the audit log
//! ```
//! `query` and `proof` read the files and need no lock, so they also work in another process.
//! `spec/23-calls.md` defines the formats. Not here: what makes a record (`homing-streams`).

mod batch;
mod files;
mod flood;
mod limits;
pub mod proof;
pub mod query;
mod store;
#[cfg(test)]
mod tests;
mod writer;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use homing_api::calls::Call;
use homing_core::audit::Fact;
use homing_home::config::CallsConfig;
use homing_home::health::Health;
use homing_types::Wall;
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::{broadcast, oneshot};

use self::limits::{
    FLUSH_WAIT_MAX, FOLLOW_BACKLOG, LONG_TEXT_BYTES_MAX, QUEUE_CALLS_MAX, TAGS_MAX, TEXT_BYTES_MAX,
};
use self::writer::Writer;

pub use self::store::Commit;

/// Receives every call, whether or not the log is written to disk.
pub trait Observer: Send + Sync {
    /// Takes a batch. It runs on the log's thread, so it must be quick.
    fn on_calls(&self, calls: &[Call]);
}

/// The entry to the call log.
pub struct CallLog {
    queue: Mutex<Queue>,
    wake: Condvar,
    observers: RwLock<Vec<Arc<dyn Observer>>>,
    followers: broadcast::Sender<Arc<[Call]>>,
    dropped: AtomicU64,
    exports_spans: AtomicBool,
}

/// What the writer has yet to do: first the calls, then the jobs.
#[derive(Default)]
struct Queue {
    calls: Vec<Call>,
    jobs: Vec<(Job, oneshot::Sender<std::io::Result<()>>)>,
    is_open: bool,
    /// Whether the writer sleeps until the next call.
    is_idle: bool,
}

enum Job {
    Flush,
    Seal,
    /// Seals for the last time in this run.
    SealLast,
    Commit(Wall, Box<Fact>),
}

/// The writer's thread. Dropping this blocks until the queue is written and sealed.
pub struct Writing {
    log: Arc<CallLog>,
    thread: Option<JoinHandle<()>>,
}

impl Default for CallLog {
    fn default() -> Self {
        Self {
            queue: Mutex::default(),
            wake: Condvar::new(),
            observers: RwLock::default(),
            followers: broadcast::Sender::new(FOLLOW_BACKLOG),
            dropped: AtomicU64::default(),
            exports_spans: AtomicBool::default(),
        }
    }
}

impl std::fmt::Debug for CallLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CallLog")
    }
}

impl CallLog {
    /// Starts writing to `home`. Without `commit`, the calls cannot be proven.
    pub fn start(
        self: &Arc<Self>,
        home: &Path,
        config: CallsConfig,
        commit: Option<Commit>,
        health: Arc<Health>,
    ) -> Writing {
        let (log, home) = (self.clone(), home.to_owned());
        self.queue.lock().is_open = true;
        let run = move || Writer::new(log, &home, config, commit, health).run();
        let thread = std::thread::Builder::new().name("call-log".into()).spawn(run);
        if let Err(error) = &thread {
            tracing::warn!(%error, "cannot start the call log");
            *self.queue.lock() = Queue::default();
        }
        Writing { log: self.clone(), thread: thread.ok() }
    }

    /// Queues a record, or counts it as dropped.
    pub fn record(&self, mut call: Call) {
        bound(&mut call);
        let mut queue = self.queue.lock();
        if queue.is_open && queue.calls.len() < QUEUE_CALLS_MAX {
            queue.calls.push(call);
            // Otherwise the writer is collecting, and comes back by itself.
            if std::mem::take(&mut queue.is_idle) || queue.calls.len() == QUEUE_CALLS_MAX / 4 {
                self.wake.notify_one();
            }
            return;
        }
        let has_writer = queue.is_open;
        drop(queue);
        self.count_dropped(1);
        if !has_writer {
            self.announce(&[call]);
        }
    }

    /// Adds an observer.
    pub fn observe(&self, observer: Arc<dyn Observer>) {
        self.observers.write().push(observer);
    }

    /// Subscribes to the calls from now on. Their IDs have no gaps.
    pub fn follow(&self) -> broadcast::Receiver<Arc<[Call]>> {
        self.followers.subscribe()
    }

    /// Counts the records that were dropped in this run.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Returns whether calls need span IDs.
    pub fn exports_spans(&self) -> bool {
        self.exports_spans.load(Ordering::Relaxed)
    }

    /// Records whether calls are exported as trace spans.
    pub fn set_exports_spans(&self, exports: bool) {
        self.exports_spans.store(exports, Ordering::Relaxed);
    }

    /// Waits until the calls so far are in the file, unless the disk is slow.
    pub async fn flush(&self) {
        let _ = tokio::time::timeout(FLUSH_WAIT_MAX, self.ask(Job::Flush)).await;
    }

    /// Hands the calls so far to the audit log as a batch.
    pub async fn seal(&self) -> std::io::Result<()> {
        self.ask(Job::Seal).await
    }

    /// Seals before the audit log's last entry. Later calls are sealed at the next start.
    pub async fn seal_last(&self) {
        let _ = self.ask(Job::SealLast).await;
    }

    /// Hands a batch to the audit log once more, after a crash has lost its entry.
    pub async fn commit_again(&self, time: Wall, fact: Fact) {
        let _ = self.ask(Job::Commit(time, Box::new(fact))).await;
    }

    async fn ask(&self, job: Job) -> std::io::Result<()> {
        let (reply, answer) = oneshot::channel();
        {
            let mut queue = self.queue.lock();
            if !queue.is_open {
                return Ok(());
            }
            queue.jobs.push((job, reply));
        }
        self.wake.notify_one();
        answer.await.unwrap_or(Ok(()))
    }

    /// Waits for work or until `timeout`, and takes all there is. While it `collects`, calls alone do
    /// not end the wait, so that a steady caller wakes no thread.
    fn take(&self, collects: bool, timeout: Option<Duration>) -> Queue {
        let mut queue = self.queue.lock();
        let calls_max = if collects { QUEUE_CALLS_MAX / 4 } else { 1 };
        if queue.is_open && queue.jobs.is_empty() && queue.calls.len() < calls_max {
            queue.is_idle = !collects;
            match timeout {
                Some(timeout) => _ = self.wake.wait_for(&mut queue, timeout),
                None => self.wake.wait(&mut queue),
            }
        }
        let empty = Queue { is_open: queue.is_open, ..Queue::default() };
        std::mem::replace(&mut *queue, empty)
    }

    fn announce(&self, calls: &[Call]) {
        for observer in self.observers.read().iter() {
            observer.on_calls(calls);
        }
        if self.followers.receiver_count() > 0 {
            for group in calls.chunks(FOLLOW_BACKLOG) {
                let _ = self.followers.send(group.into());
            }
        }
    }

    fn count_dropped(&self, calls: usize) {
        self.dropped.fetch_add(calls as u64, Ordering::Relaxed);
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.log.queue.lock().is_open = false;
        self.log.wake.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Cuts every text of a record, most of which the peer has chosen.
fn bound(call: &mut Call) {
    call.peer_tags.truncate(TAGS_MAX);
    let Call { peer_name, method, tool, task, error, trace_id, span_id, parent_span_id, .. } = call;
    let short = [peer_name, method, tool, task, error, trace_id, span_id, parent_span_id];
    let short =
        short.into_iter().chain([&mut call.prompt, &mut call.request_id, &mut call.reference]);
    for text in short.flatten().chain(&mut call.peer_tags).chain([&mut call.service]) {
        cut(text, TEXT_BYTES_MAX);
    }
    for text in [&mut call.path, &mut call.resource, &mut call.rule].into_iter().flatten() {
        cut(text, LONG_TEXT_BYTES_MAX);
    }
    // JSON has no infinite numbers, and the record would be unreadable.
    if !call.duration_ms.is_finite() {
        call.duration_ms = 0.0;
    }
}

fn cut(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let room = bytes_max - '…'.len_utf8();
        let end = (0..=room).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
        *text = format!("{}…", &text[..end]);
    }
}
