//! Downloads offered files and retries until they are complete.
//!
//! Up to [`FETCHED_MAX`] files selected by [`MessageState::keep_wanted`] download at once, one per
//! peer. Retries back off from 1 s to 60 s. A transfer slower than [`PACE_BYTES`] per [`PACE`]
//! loses its slot.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use homing_core::io::{FileOffer, Incoming, MessageCommand, Verdict};
use homing_core::messages::wire::file_offer;
use homing_core::writes::Subject;
use homing_core::{Agent, Command};
use homing_home::health::Health;
use homing_os::boxed;
use homing_os::task::{SpawnBoxed, blocking};
use homing_types::backoff::Backoff;
use homing_types::{MessageId, Mono, NodeId, Service};
use sha2::Digest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::timeout;
use tracing::{debug, info, warn};

use super::inbox_dir::InboxDir;
use super::{ANSWER_BYTES, ANSWER_CHANGED, CHUNK_BYTES, FETCHED_MAX, Files, GIVE_UP, IDLE_TIMEOUT};
#[cfg(doc)]
use crate::message_state::MessageState;

/// How often pending offers are checked.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The waits between attempts.
const RETRY: Backoff = Backoff::from_secs(1, 60);
/// The retry interval while the local disk blocks a download.
const BLOCKED_RETRY: Duration = Duration::from_secs(2);

/// The progress needed to reset the backoff, since every attempt rehashes the partial file.
const PROGRESS_BYTES: u64 = 1 << 20;
/// The window over which the transfer rate is measured.
const PACE: Duration = Duration::from_secs(60);
/// The minimum number of bytes per window.
const PACE_BYTES: u64 = 64 << 10;

type Key = (NodeId, MessageId);

/// How an attempt ended.
enum Outcome {
    /// The file was saved at this path.
    Complete(String),
    /// The download failed permanently.
    Failed(Verdict),
    /// The download can be resumed.
    Interrupted { why: String, progress: bool },
    /// The file cannot be written to the local disk at the moment.
    Blocked(io::Error),
}

#[derive(Default)]
struct Attempts {
    running: bool,
    failures: u32,
    retry_at: Mono,
    /// The local error that blocked the last attempt.
    blocked: Option<String>,
}

impl Files {
    /// Fetches files until the node stops.
    #[boxed]
    pub async fn download(self) {
        let mut attempts: BTreeMap<Key, Attempts> = BTreeMap::new();
        let mut running: JoinSet<Outcome> = JoinSet::new();
        let mut fetching: BTreeMap<Id, Key> = BTreeMap::new();

        loop {
            let Ok(mut offers) = self.dialer.agent.query(offers).await else { return };
            // A file whose offer a crash has lost would be downloaded twice.
            let Ok(()) = self.dialer.agent.saved(Subject::Messages).await else { return };

            let unasked = self.config.unasked_bytes_max;
            let offered = offers.len();
            self.message_state.keep_wanted(&mut offers, unasked);
            attempts.retain(|key, attempt| {
                attempt.running || offers.iter().any(|offer| key_of(offer) == *key)
            });
            report(&self.dialer.health, &attempts, offered - offers.len());

            for offer in &offers {
                if running.len() >= FETCHED_MAX {
                    break;
                }

                // One download for each peer keeps a single sender from taking every slot.
                if attempts.iter().any(|((from, _), other)| other.running && *from == offer.from) {
                    continue;
                }
                let attempt = attempts.entry(key_of(offer)).or_default();
                if attempt.retry_at > self.dialer.agent.clock.mono() {
                    continue;
                }

                attempt.running = true;
                let (files, key, offer) = (self.clone(), key_of(offer), offer.clone());
                let was_blocked = attempt.blocked.is_some();
                let task =
                    running.spawn_boxed(async move { fetch(&files, &offer, was_blocked).await });
                fetching.insert(task.id(), key);
            }

            // Without offers there is nothing to retry, so an idle agent sets no timer.
            let idle = offers.is_empty() && running.is_empty();
            tokio::select! {
                Some(joined) = running.join_next_with_id() => {
                    let (task, ended) = outcome(joined);
                    if let Some(key) = fetching.remove(&task) {
                        self.on_fetched(key, ended, attempts.entry(key).or_default()).await;
                    }
                }
                () = self.message_state.offered.notified() => {}
                () = tokio::time::sleep(POLL_INTERVAL), if !idle => {}
                _ = self.dialer.agent.ended() => return,
            }
        }
    }

    async fn on_fetched(&self, (from, id): Key, ended: Outcome, attempt: &mut Attempts) {
        attempt.running = false;
        let was_blocked = attempt.blocked.take().is_some();
        let outcome = match ended {
            Outcome::Complete(path) => Ok(path),
            Outcome::Failed(verdict) => Err(verdict),
            Outcome::Blocked(error) => {
                if !was_blocked {
                    warn!(peer = %from.fmt_short(), %error, "cannot save an incoming file");
                }
                attempt.blocked = Some(format!("file from {}: {error}", from.fmt_short()));
                attempt.retry_at = self.dialer.agent.clock.mono().after(BLOCKED_RETRY);
                return self.report_download((from, id), Err(Verdict::Full)).await;
            }
            Outcome::Interrupted { why, progress } => {
                debug!(peer = %from.fmt_short(), error = %why, "download interrupted");
                attempt.failures = if progress { 0 } else { attempt.failures + 1 };
                let wait = RETRY.nth(attempt.failures);
                attempt.retry_at = self.dialer.agent.clock.mono().after(wait);
                return;
            }
        };
        info!(peer = %from.fmt_short(), ok = outcome.is_ok(), "download ended");
        self.report_download((from, id), outcome).await;
    }

    /// Passes the state of a download to the core, which informs the sender.
    async fn report_download(&self, (from, id): Key, outcome: Result<String, Verdict>) {
        let command = Command::Messages(MessageCommand::Fetched { from, id, outcome });
        if let Err(error) = self.dialer.agent.command("the file", command).await {
            warn!(%error, "cannot record the state of a download");
        }
    }
}

/// Updates the health conditions for blocked downloads and for files that need `homing recv`.
fn report(health: &Health, attempts: &BTreeMap<Key, Attempts>, unrequested: usize) {
    let blocked = attempts.values().find_map(|attempt| attempt.blocked.clone());
    health.set("file_waiting", blocked.is_some(), || blocked.unwrap_or_default());
    health.set("file_offered", unrequested > 0, || {
        format!("files larger than messages.unasked_bytes_max: {unrequested}")
    });
}

/// Treats a panicked task as an interrupted attempt.
fn outcome(joined: Result<(Id, Outcome), JoinError>) -> (Id, Outcome) {
    joined.unwrap_or_else(|error| (error.id(), interrupted(&error, false)))
}

fn key_of(message: &Incoming) -> Key {
    (message.from, message.parcel.id)
}

fn offers(agent: &Agent) -> Vec<Incoming> {
    agent.inbox().filter(|message| !message.is_complete()).cloned().collect()
}

async fn fetch(files: &Files, message: &Incoming, was_blocked: bool) -> Outcome {
    let Some(offer) = file_offer(&message.parcel.body) else {
        return Outcome::Failed(Verdict::Corrupt);
    };
    if offer.size > files.config.file_bytes_max {
        return Outcome::Failed(Verdict::TooLarge);
    }
    if files.dialer.agent.clock.now().wall.since(message.received) > GIVE_UP {
        return Outcome::Failed(Verdict::GaveUp);
    }

    let home = files.home.clone();
    let ((from, id), size) = (key_of(message), offer.size);
    let opened = blocking(move || {
        let inbox_dir = InboxDir::open(&home)?;
        inbox_dir.check_space(from, id, size)?;
        Ok(inbox_dir)
    });
    let inbox_dir = match opened.await {
        Ok(inbox_dir) => Arc::new(inbox_dir),
        Err(error) => return Outcome::Blocked(error),
    };

    if was_blocked {
        // Ending this attempt clears the condition on both sides before a long download starts.
        files.report_download((from, id), Err(Verdict::Accepted)).await;
        return interrupted(&"the download was blocked", true);
    }

    // An error from the operating system is taken to be the disk's, and any other the peer's.
    let mut progress = false;
    match attempt(files, message, &offer, &inbox_dir, &mut progress).await {
        Ok(ended) => ended,
        Err(error) if error.raw_os_error().is_some() => Outcome::Blocked(error),
        Err(error) => interrupted(&error, progress),
    }
}

fn interrupted(why: &dyn std::fmt::Display, progress: bool) -> Outcome {
    Outcome::Interrupted { why: why.to_string(), progress }
}

async fn attempt(
    files: &Files,
    message: &Incoming,
    offer: &FileOffer,
    inbox_dir: &Arc<InboxDir>,
    progress: &mut bool,
) -> io::Result<Outcome> {
    let (from, id) = key_of(message);
    let (dir, size) = (inbox_dir.clone(), offer.size);
    let (file, mut sha256, start) = blocking(move || dir.partial(from, id, size)).await?;
    let mut at = start;

    if at < size {
        let service = Service::FILES.parse().expect("a service name");
        let connected = files.dialer.connect(&from.to_string(), &service, CONNECT_TIMEOUT).await;
        let mut stream = connected.map_err(io::Error::other)?;
        stream.allow_lanes();
        let request = [&id.0[..], &at.to_be_bytes()].concat();
        stream.write_all(&request).await?;
        stream.shutdown().await?;

        match timeout(IDLE_TIMEOUT, stream.read_u8()).await?? {
            ANSWER_BYTES => {}
            ANSWER_CHANGED => return Ok(give_up(inbox_dir, from, id, Verdict::Changed)),
            _ => return Ok(give_up(inbox_dir, from, id, Verdict::GaveUp)),
        }

        let mut to = tokio::fs::File::from_std(file.try_clone()?);
        let mut buffer = vec![0; CHUNK_BYTES];
        let clock = files.dialer.agent.clock;
        let mut pace = (clock.mono().after(PACE), at + PACE_BYTES);
        while at < size {
            let most = usize::try_from(size - at).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            let read = timeout(IDLE_TIMEOUT, stream.read(&mut buffer[..most])).await??;
            if read == 0 {
                return Ok(interrupted(&"the sender closed the stream early", *progress));
            }

            // The flush brings out a disk's error, which tokio would report only with a later
            // write.
            to.write_all(&buffer[..read]).await?;
            to.flush().await?;
            sha256.update(&buffer[..read]);
            at += read as u64;
            *progress = at - start >= PROGRESS_BYTES;

            // A sender that trickles must not keep one of the few slots.
            if at >= pace.1 {
                pace = (clock.mono().after(PACE), at + PACE_BYTES);
            } else if clock.mono() > pace.0 {
                return Ok(interrupted(&"the sender is too slow", *progress));
            }
        }
    }

    if *sha256.finalize() != offer.sha256 {
        // The partial file may be corrupt or from another version, so start over.
        inbox_dir.discard(from, id);
        return Ok(match start {
            0 => Outcome::Failed(Verdict::Corrupt),
            _ => interrupted(&"the partial download was corrupt", false),
        });
    }

    // The bytes are on the disk before the file gets its final name.
    let (dir, offer) = (inbox_dir.clone(), offer.clone());
    let path = blocking(move || {
        file.sync_all()?;
        dir.commit(from, id, &offer)
    });
    Ok(Outcome::Complete(path.await?.to_string_lossy().into_owned()))
}

fn give_up(inbox_dir: &InboxDir, from: NodeId, id: MessageId, verdict: Verdict) -> Outcome {
    inbox_dir.discard(from, id);
    Outcome::Failed(verdict)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[tokio::test]
    async fn a_panicked_attempt_is_retried() {
        let mut running: JoinSet<Outcome> = JoinSet::new();
        let task = running.spawn(async { panic!("on purpose") });
        let (id, ended) = outcome(running.join_next_with_id().await.unwrap());
        assert_eq!(id, task.id());
        assert!(matches!(ended, Outcome::Interrupted { progress: false, .. }));
    }
}
