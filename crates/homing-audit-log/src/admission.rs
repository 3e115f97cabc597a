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
use crate::job::{Job, Payload, VerifiedPayload, WriterJob};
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
fn admit(mut batch: Vec<Job>) -> Vec<WriterJob> {
    // The entries of all requests are verified together, so that small requests fill the cores too.
    // `counts` tells afterwards which results belong to which request.
    let (mut unverified, mut counts) = (Vec::new(), Vec::new());
    for job in &mut batch {
        if let Job::Append { what: Payload::Unverified(entries), .. } = job {
            counts.push(entries.len());
            unverified.append(entries);
        }
    }

    let (mut verified, mut counts) = (verify_all(unverified).into_iter(), counts.into_iter());
    let mut verify = |payload: Payload| match payload {
        Payload::Facts(facts) => Ok(VerifiedPayload::Facts(facts)),
        Payload::Verified(entries) => Ok(VerifiedPayload::Verified(entries)),
        Payload::Unverified(_) => {
            // All of a request's results are taken, even after an error.
            let results: Vec<_> = verified.by_ref().take(counts.next().unwrap_or(0)).collect();
            results.into_iter().collect::<Result<_, _>>().map(VerifiedPayload::Verified)
        }
    };

    let mut admitted = Vec::with_capacity(batch.len());
    for job in batch {
        match job {
            Job::Append { what, reply } => match verify(what) {
                Ok(what) => admitted.push(Job::Append { what, reply }),
                Err(error) => reply(Err(LogError::Entry(error))),
            },
            Job::Release => admitted.push(Job::Release),
            Job::Begin(first) => admitted.push(Job::Begin(first)),
            Job::Refuse(why) => admitted.push(Job::Refuse(why)),
            Job::Stop => admitted.push(Job::Stop),
        }
    }

    admitted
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
