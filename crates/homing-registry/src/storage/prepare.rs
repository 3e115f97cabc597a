//! Computes index entries, JSON and digests before a transaction, so that the single writer does not
//! have to. Imports use all processors.

use homing_types::{Name, Record};
use sha2::{Digest, Sha256};

use super::verified::damaged;
use super::{Outcome, Registration};
use crate::limits::IMPORT_MAX;
use crate::listing::Listing;

/// Minimum registrations per thread.
const SHARE_MIN: usize = 256;

/// A listing in the form that a backend indexes.
pub(super) trait SearchText: Clone + Default + Send + Sync + 'static {
    /// Tokenises a listing and its record's name.
    fn of(listing: &Listing, name: Option<&str>) -> Self;

    /// Hashes the text and the listing's category. The digest is stored, so the order must stay.
    fn hash(&self, category: &str, hasher: &mut Sha256);
}

/// A registration with its precomputed column values.
pub(super) struct Prepared<T> {
    pub(super) registration: Registration,
    pub(super) digest: [u8; 32],
    pub(super) description: Description<T>,
}

/// The stored forms of a listing.
pub(super) struct Description<T> {
    pub(super) json: String,
    /// `None` for tombstones, which are not searchable.
    pub(super) entry: Option<Entry<T>>,
}

/// An entity's index entry.
pub(super) struct Entry<T> {
    pub(super) text: T,
    /// A digest of all inputs to the index and the counts.
    pub(super) digest: Vec<u8>,
}

impl<T: SearchText> Prepared<T> {
    pub(super) fn of(registration: Registration) -> Self {
        let description = Description::of(&registration.record, &registration.listing);
        Self { digest: registration.record.digest(), description, registration }
    }
}

impl<T: SearchText> Description<T> {
    pub(super) fn of(record: &Record, listing: &Listing) -> Self {
        let name = record.name.as_ref().map(Name::as_str);
        let entry = (!record.is_withdrawn()).then(|| Entry::of(listing, name));
        Self { json: serde_json::to_string(listing).expect("a listing is plain data"), entry }
    }
}

impl<T: SearchText> Entry<T> {
    pub(super) fn of(listing: &Listing, name: Option<&str>) -> Self {
        let (text, mut hasher) = (T::of(listing, name), Sha256::new());
        text.hash(&listing.category, &mut hasher);
        for tag in &listing.tags {
            hasher.update([0]);
            hasher.update(tag);
        }
        Self { text, digest: hasher.finalize()[..16].to_vec() }
    }
}

/// Prepares the next batch of an import, which is empty at the end.
pub(super) async fn next<T: SearchText>(
    rest: &mut (impl Iterator<Item = Registration> + Send),
) -> Outcome<Vec<Prepared<T>>> {
    let part: Vec<_> = rest.take(IMPORT_MAX).collect();
    let prepared = tokio::task::spawn_blocking(|| all(part)).await;
    prepared.map_err(|_| damaged("a registration could not be prepared"))
}

fn all<T: SearchText>(mut registrations: Vec<Registration>) -> Vec<Prepared<T>> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let share = registrations.len().div_ceil(threads).max(SHARE_MIN);
    let mut shares = Vec::new();
    while registrations.len() > share {
        shares.push(registrations.split_off(registrations.len() - share));
    }
    std::thread::scope(|scope| {
        let each = |share: Vec<Registration>| share.into_iter().map(Prepared::of).collect();
        let others: Vec<_> = shares.into_iter().map(|s| scope.spawn(move || each(s))).collect();
        let mut prepared: Vec<Prepared<T>> = each(registrations);
        for other in others.into_iter().rev() {
            prepared.extend(other.join().expect("preparing does not panic"));
        }
        prepared
    })
}
