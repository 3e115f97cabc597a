//! Computes terms, JSON and digests before a transaction, off the single writer thread. Imports use
//! all processors.

use homing_base::Record;

use super::batch::Outcome;
use crate::limits::IMPORT_MAX;
use crate::listing::Listing;
use crate::storage::Registration;
use crate::storage::rows;
use crate::storage::terms::Entry;
use crate::storage::verified::damaged;

/// Minimum registrations per thread.
const SHARE_MIN: usize = 256;

/// A registration with its precomputed column values.
pub(super) struct PreparedRow {
    pub(super) registration: Registration,
    pub(super) digest: [u8; 32],
    pub(super) name: Option<String>,
    /// The listing as JSON.
    pub(super) listing: String,
    /// `None` for tombstones, which are not searchable.
    pub(super) entry: Option<Entry>,
}

impl PreparedRow {
    pub(super) fn of(registration: Registration) -> Self {
        let record = &registration.record;
        Self {
            digest: record.digest(),
            name: record.name.as_ref().map(ToString::to_string),
            listing: rows::listing_text(&registration.listing),
            entry: entry_of(record, &registration.listing),
            registration,
        }
    }
}

/// Returns the index entry, unless the record is a tombstone.
pub(super) fn entry_of(record: &Record, listing: &Listing) -> Option<Entry> {
    let name = record.name.as_ref().map(ToString::to_string);
    (!record.is_withdrawn()).then(|| Entry::of(listing, name.as_deref()))
}

/// Prepares the next batch of an import, which is empty at the end.
pub(super) async fn next(
    rest: &mut (impl Iterator<Item = Registration> + Send),
) -> Outcome<Vec<PreparedRow>> {
    let part: Vec<_> = rest.take(IMPORT_MAX).collect();
    let prepared = tokio::task::spawn_blocking(|| all(part)).await;
    prepared.map_err(|_| damaged("a registration could not be prepared"))
}

fn all(mut registrations: Vec<Registration>) -> Vec<PreparedRow> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = registrations.len().div_ceil(threads).max(SHARE_MIN);
    let mut shares = Vec::new();
    while registrations.len() > share {
        shares.push(registrations.split_off(registrations.len() - share));
    }
    std::thread::scope(|scope| {
        let each = |share: Vec<Registration>| share.into_iter().map(PreparedRow::of).collect();
        let others: Vec<_> = shares.into_iter().map(|s| scope.spawn(move || each(s))).collect();
        let mut prepared: Vec<PreparedRow> = each(registrations);
        for other in others.into_iter().rev() {
            prepared.extend(other.join().expect("preparing does not panic"));
        }
        prepared
    })
}
