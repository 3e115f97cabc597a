//! The requests that callers queue for a backend's writer, and their answers.

use homing_types::{IpnsRecord, NodeId, Now, Wall};
use tokio::sync::{mpsc, oneshot};

use super::database::Database;
use super::prepare::Prepared;
use super::verified::damaged;
use super::{Outcome, Put, Registration, StorageError, SweepCounts};
use crate::entity::StoredCard;
use crate::listing::Listing;

/// Queue capacity; callers block when it is full.
pub(super) const QUEUE_MAX: usize = 2_048;
/// Maximum jobs per transaction.
pub(super) const GROUP_MAX: usize = 512;
/// Maximum expired entities, and maximum tombstones, swept per transaction.
pub(super) const SWEEP_MAX: u64 = 1_000;

/// A write request.
pub(super) enum Work<T> {
    Put(Now, Vec<Prepared<T>>),
    Card(NodeId, StoredCard, Box<Listing>),
    Sweep(Now),
    /// The backend performs these itself, and loads no rows for them.
    Signed(Signed),
}

/// A signed object that is stored in the journal.
pub(super) enum Signed {
    Heartbeat(NodeId, Wall, Vec<u8>),
    Reference(Box<IpnsRecord>),
}

impl<T> Work<T> {
    /// Returns whether it can share a batch. A sweep has to see the rows that earlier work saved.
    pub(super) fn shares_batch(&self) -> bool {
        matches!(self, Self::Put(..) | Self::Card(..))
    }
}

/// The result of a write.
pub(super) enum Answer {
    /// An error rejects one record without failing the transaction.
    Puts(Vec<Outcome<Put>>),
    Kept(bool),
    Swept(SweepCounts),
}

impl Answer {
    pub(super) fn puts(self) -> Outcome<Vec<Outcome<Put>>> {
        if let Self::Puts(puts) = self { Ok(puts) } else { Err(unexpected()) }
    }

    pub(super) fn kept(self) -> Outcome<bool> {
        if let Self::Kept(kept) = self { Ok(kept) } else { Err(unexpected()) }
    }
}

/// Work in a writer's queue.
pub(super) struct Job<W> {
    pub(super) work: W,
    pub(super) reply: oneshot::Sender<Outcome<Answer>>,
}

/// Queues work, and returns a future that resolves once the work is durable.
pub(super) async fn queue<W>(
    jobs: &mpsc::Sender<Job<W>>,
    work: W,
) -> Outcome<impl Future<Output = Outcome<Answer>> + use<W>> {
    let stopped = || damaged("the database writer has stopped");
    let (reply, answer) = oneshot::channel();
    jobs.send(Job { work, reply }).await.map_err(|_| stopped())?;
    Ok(async move { answer.await.map_err(|_| stopped())? })
}

pub(super) async fn put(db: &impl Database, now: Now, registration: Registration) -> Outcome<Put> {
    let answer = db.write(Work::Put(now, vec![Prepared::of(registration)])).await?;
    answer.puts()?.pop().ok_or_else(unexpected)?
}

/// Stores a signed object, and returns whether it was newer than the stored one.
pub(super) async fn signed(db: &impl Database, signed: Signed) -> Outcome<bool> {
    db.write(Work::Signed(signed)).await?.kept()
}

/// Sweeps in several transactions, until no more rows are due.
pub(super) async fn sweep(db: &impl Database, now: Now) -> Outcome<SweepCounts> {
    let mut sum = SweepCounts::default();
    loop {
        let Answer::Swept(swept) = db.write(Work::Sweep(now)).await? else {
            return Err(unexpected());
        };
        sum.expired += swept.expired;
        sum.tombstones += swept.tombstones;
        if swept.expired < SWEEP_MAX && swept.tombstones < SWEEP_MAX {
            return Ok(sum);
        }
    }
}

pub(super) fn unexpected() -> StorageError {
    damaged("unexpected reply from the database writer")
}
