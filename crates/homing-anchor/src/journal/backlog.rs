//! What a host owes the chain, and what a journal that was recovered from the chain lacks.

use rusqlite::params;

use super::{Journal, JournalError, UPDATE_BYTES, int, uint};
use crate::{Point, Update};

/// Journal key: a chain node has accepted transactions for this many updates.
const ACCEPTED: &str = "accepted";
/// Journal keys: one more than the nonce of the last transaction that a node took, and its two fees.
const TAKEN: [&str; 3] = ["taken", "taken_fee", "taken_priority"];
/// Journal key: the time until which earlier logs are awaited, in Unix milliseconds.
const HELD_UNTIL: &str = "held_until_ms";

impl Journal {
    /// Returns up to `count` queued updates, starting at number `first`.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn updates(&self, first: u64, count: usize) -> Result<Vec<Update>, JournalError> {
        let sql = "SELECT body FROM updates WHERE number >= ?1 ORDER BY number LIMIT ?2";
        self.all(sql, params![int(first), count as i64], |row| {
            Ok(update(&row.get::<_, [u8; UPDATE_BYTES]>(0)?))
        })
    }

    /// Returns the largest size, or with `points` unset the number of updates, that is in a block,
    /// final or not.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn recorded(&self, points: bool) -> Result<u64, JournalError> {
        self.reached(points, false)
    }

    /// Returns how many updates are neither on the chain nor in a transaction that a node has.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn unsent_updates(&self) -> Result<u64, JournalError> {
        let sql =
            "SELECT coalesce(max(last + 1), 0) FROM flights WHERE root IS NULL AND landed = 0";
        let signed = uint(self.one(sql, [], |row| row.get(0))?.unwrap_or(0));
        let sent = self.recorded(false)?.max(signed.min(self.number(ACCEPTED)?));
        Ok(self.updates_wanted()?.saturating_sub(sent))
    }

    /// Notes that a chain node has taken a transaction.
    pub(crate) fn accept(&mut self, sent: &super::SentTransaction) -> Result<(), JournalError> {
        let [fee, priority] =
            [sent.fee, sent.priority].map(|it| u64::try_from(it).unwrap_or(u64::MAX));
        self.set_number(TAKEN[1], fee)?;
        self.set_number(TAKEN[2], priority)?;
        self.set_number(TAKEN[0], sent.nonce + 1)?;
        match sent.subject {
            super::Subject::Updates { last, .. } => self.set_number(ACCEPTED, last + 1),
            super::Subject::Point(_) => Ok(()),
        }
    }

    /// Returns the maximum and the priority fee of the last transaction with `nonce` that a node took.
    pub(crate) fn taken(&self, nonce: u64) -> Result<Option<(u128, u128)>, JournalError> {
        let fees = (self.number(TAKEN[1])?.into(), self.number(TAKEN[2])?.into());
        Ok((self.number(TAKEN[0])? == nonce + 1).then_some(fees))
    }

    /// Tells everyone who uses this journal until when to wait for the logs of earlier hosts.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn hold_until(&mut self, time_ms: u64) -> Result<(), JournalError> {
        self.set_number(HELD_UNTIL, time_ms)
    }

    /// Returns whether the logs of earlier hosts are still awaited.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn is_held(&self, now_ms: u64) -> Result<bool, JournalError> {
        Ok(now_ms < self.number(HELD_UNTIL)?)
    }

    /// Lists the anchored checkpoints without a signed note, which the chain does not have.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn points_without_note(&self) -> Result<Vec<Point>, JournalError> {
        let sql = "SELECT last, root FROM marks
                   WHERE root IS NOT NULL AND last NOT IN (SELECT size FROM points)";
        self.all(sql, [], |row| Ok(Point { size: uint(row.get(0)?), root: row.get(1)? }))
    }

    /// Stores the signed note of an anchored checkpoint.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn save_note(&mut self, point: Point, note: &str, now_ms: u64) -> Result<(), JournalError> {
        let sql =
            "INSERT OR IGNORE INTO points (size, root, note, added_ms) VALUES (?1, ?2, ?3, ?4)";
        self.run(sql, params![int(point.size), point.root, note, int(now_ms)])
    }
}

fn update(bytes: &[u8; UPDATE_BYTES]) -> Update {
    let part = |from: usize, to: usize| &bytes[from..to];
    Update {
        previous: part(0, 32).try_into().expect("32 bytes"),
        current: part(32, 64).try_into().expect("32 bytes"),
        time_ms: u64::from_be_bytes(part(64, 72).try_into().expect("8 bytes")),
        signature: part(72, 136).try_into().expect("64 bytes"),
    }
}
