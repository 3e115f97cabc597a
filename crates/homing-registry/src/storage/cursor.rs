//! Pagination cursors: a position and a fingerprint of the list.
//!
//! ```text
//! list u8 ('e' entities, 'v' versions) | position u64 | mark u32 = SHA-256 of the list's filter, truncated
//! ```
//! Positions are never reused, so concurrent inserts cause no duplicates or gaps. The fingerprint
//! is not secret; a forged cursor only changes the starting position.

use homing_types::NodeId;
use sha2::{Digest, Sha256};

use super::{Cursor, StorageError};

/// The identity of a paginated list.
pub(crate) struct List {
    letter: u8,
    mark: [u8; 4],
}

impl List {
    pub(crate) fn entities(filter: &impl serde::Serialize) -> Self {
        let shown = serde_json::to_vec(filter).expect("a filter is plain data");
        Self::new(b'e', &shown)
    }

    pub(crate) fn versions(id: &NodeId) -> Self {
        Self::new(b'v', &id.0)
    }

    fn new(letter: u8, shown: &[u8]) -> Self {
        let digest = Sha256::digest(shown);
        Self { letter, mark: [digest[0], digest[1], digest[2], digest[3]] }
    }

    /// Encodes a position.
    pub(crate) fn cursor(&self, position: i64) -> Cursor {
        let mut bytes = vec![self.letter];
        bytes.extend(position.to_be_bytes());
        bytes.extend(self.mark);
        Cursor(bytes)
    }

    /// Cuts `items` down to a page, and returns the next page's cursor if there were more.
    pub(crate) fn cut<T>(
        &self,
        items: &mut Vec<T>,
        wanted: usize,
        position: fn(&T) -> i64,
    ) -> Option<Cursor> {
        let has_more = items.len() > wanted;
        items.truncate(wanted);
        items.last().filter(|_| has_more).map(|last| self.cursor(position(last)))
    }

    /// Decodes a position, rejecting cursors from other lists.
    pub(crate) fn position(&self, cursor: Option<&Cursor>) -> Result<Option<i64>, StorageError> {
        let Some(Cursor(bytes)) = cursor else { return Ok(None) };
        let (position, mark) = match bytes.split_first() {
            Some((letter, rest)) if *letter == self.letter => {
                rest.split_first_chunk::<8>().ok_or(StorageError::Cursor)?
            }
            _ => return Err(StorageError::Cursor),
        };
        if mark != self.mark {
            return Err(StorageError::Cursor);
        }
        Ok(Some(i64::from_be_bytes(*position)))
    }
}
