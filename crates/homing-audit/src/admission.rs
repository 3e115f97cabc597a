//! Batches append requests and verifies their signatures on all cores.
//!
//! ```text
//! callers ─► jobs ─► batch queued jobs ─► verify on every core ─► at most 4 batches ─► writer
//! ```
//! Order is preserved because each entry refers to the previous one. The next batch is verified
//! while the writer syncs the current one.

use std::sync::mpsc::{Receiver, SyncSender};

use homing_core::audit::{EntryError, SignedEntry, UnverifiedEntry};

use crate::error::LogError;
use crate::job::{Job, Payload, Reply, VerifiedPayload, WriterJob};
use crate::limits::{BATCH_ENTRIES_MAX, BATCH_VERIFIED_MAX};

/// The minimum number of signatures per thread.
const SHARE_MIN: usize = 16;

/// Processes jobs until the log is closed.
pub(crate) fn run(jobs: &Receiver<Job>, writer: &SyncSender<Vec<WriterJob>>) {
    while let Ok(job) = jobs.recv() {
        let batch = gather(job, jobs);
        let stop = matches!(batch.last(), Some(Job::Stop));
        if writer.send(admit(batch)).is_err() || stop {
            return;
        }
    }
}

/// Collects queued jobs, up to one batch.
fn gather(first: Job, jobs: &Receiver<Job>) -> Vec<Job> {
    let (mut entries, mut signatures) = (0, 0);
    let mut batch = Vec::new();
    let mut next = Some(first);
    while let Some(job) = next {
        if let Job::Append { what, .. } = &job {
            entries += what.len();
            signatures += if matches!(what, Payload::Unverified(_)) { what.len() } else { 0 };
        }
        let is_end = matches!(job, Job::Stop);
        batch.push(job);
        let full = entries >= BATCH_VERIFIED_MAX || signatures >= BATCH_ENTRIES_MAX;
        next = if is_end || full { None } else { jobs.try_recv().ok() };
    }
    batch
}

/// Verifies a batch and rejects each request that contains an invalid entry.
fn admit(batch: Vec<Job>) -> Vec<WriterJob> {
    let mut unverified = Vec::new();
    let mut calls = Vec::with_capacity(batch.len());
    for job in batch {
        match job {
            Job::Append { what: Payload::Unverified(entries), reply } => {
                calls.push((entries.len(), Call::Verify(reply)));
                unverified.extend(entries);
            }
            other => calls.push((0, Call::Pass(other))),
        }
    }
    let mut verified = verify_all(unverified).into_iter();
    let mut admitted = Vec::with_capacity(calls.len());
    for (count, call) in calls {
        match call {
            Call::Pass(job) => admitted.push(pass(job)),
            Call::Verify(reply) => {
                let entries: Vec<_> = verified.by_ref().take(count).collect();
                match entries.into_iter().collect::<Result<Vec<_>, _>>() {
                    Ok(entries) => {
                        admitted.push(WriterJob::Append {
                            what: VerifiedPayload::Verified(entries),
                            reply,
                        });
                    }
                    Err(error) => reply(Err(LogError::Entry(error))),
                }
            }
        }
    }
    admitted
}

enum Call {
    Verify(Reply),
    Pass(Job),
}

fn pass(job: Job) -> WriterJob {
    match job {
        Job::Append { what: Payload::Facts(facts), reply } => {
            WriterJob::Append { what: VerifiedPayload::Facts(facts), reply }
        }
        Job::Append { what: Payload::Verified(entries), reply } => {
            WriterJob::Append { what: VerifiedPayload::Verified(entries), reply }
        }
        Job::Append { what: Payload::Unverified(_), .. } => unreachable!("verified before"),
        Job::Release => WriterJob::Release,
        Job::Refuse(why) => WriterJob::Refuse(why),
        Job::Stop => WriterJob::Stop,
    }
}

/// Verifies signatures, strictly, on every core; the results are in order.
fn verify_all(entries: Vec<UnverifiedEntry>) -> Vec<Result<SignedEntry, EntryError>> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let share = entries.len().div_ceil(cores).max(SHARE_MIN);
    let verify = |share: Vec<UnverifiedEntry>| -> Vec<_> {
        share.into_iter().map(UnverifiedEntry::verify).collect()
    };
    if entries.len() <= share {
        return verify(entries);
    }
    let mut mine = entries;
    let mut others = Vec::new();
    while mine.len() > share {
        others.push(mine.split_off(mine.len() - share));
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            others.into_iter().map(|share| scope.spawn(move || verify(share))).collect();
        let mut all = verify(mine);
        for thread in threads.into_iter().rev() {
            all.extend(thread.join().expect("verification does not panic"));
        }
        all
    })
}
