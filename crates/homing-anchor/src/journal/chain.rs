//! The EVM part of the journal: signed transactions, and marks that a reorg can remove.

use rusqlite::{Row, params};

use super::{
    Journal, JournalError, Mark, Subject, columns, int, mark, schema, sqlite, subject, uint,
};
use crate::Evidence;
use crate::limits::{EVIDENCE_BYTES_MAX, REPLACEMENTS_KEPT_MAX, UPDATES_WAITING_MAX};

/// Journal key: marks up to this row ID belong to an earlier chain, contract or account.
const ARCHIVED: &str = "archived";

/// A signed transaction and its replacements. They share a nonce, so at most one is mined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentTransaction {
    /// The account's nonce.
    pub nonce: u64,
    /// The data that the latest version anchors.
    pub subject: Subject,
    /// The maximum fee of the latest version, in wei per gas.
    pub fee: u128,
    /// The priority fee, in wei per gas.
    pub priority: u128,
    /// When the latest version was signed, in Unix milliseconds.
    pub sent_ms: u64,
    /// The signed bytes of the latest version.
    pub raw: Vec<u8>,
    /// The hashes of all versions, oldest first.
    pub hashes: Vec<[u8; 32]>,
}

impl Journal {
    /// Ties the journal to a chain, contract and account. If they changed, final evidence is kept
    /// and everything unconfirmed is anchored again.
    pub(crate) fn bind(
        &mut self,
        chain_id: u64,
        contract: [u8; 20],
        owner: [u8; 20],
    ) -> Result<(), JournalError> {
        let hex = data_encoding::HEXLOWER.encode(&[contract, owner].concat());
        let target = format!("{chain_id}:{hex}");
        let stored = "SELECT value FROM meta WHERE key = 'target'";
        let has_moved = match self.one(stored, [], |row| row.get::<_, String>(0))? {
            Some(stored) if stored == target => return Ok(()),
            Some(_) => true,
            // Older journals record their chain only in the evidence.
            None => {
                let sql = "SELECT evidence FROM marks WHERE final = 1 ORDER BY id DESC LIMIT 1";
                let bytes: Option<Vec<u8>> = self.one(sql, [], |row| row.get(0))?;
                let latest = bytes.map(|bytes| self.evidence(&bytes)).transpose()?;
                matches!(latest, Some(Evidence::Evm(e)) if (e.chain_id, *e.contract) != (chain_id, contract))
            }
        };

        // The old state goes in the same transaction that names the new target, so that a crash
        // cannot leave one without the other.
        let failed = |error| sqlite(&self.path, error);
        let transaction = self.connection.transaction().map_err(failed)?;
        if has_moved {
            let sql = format!(
                "DELETE FROM flights;
                 DELETE FROM marks WHERE final = 0;
                 DELETE FROM meta WHERE key IN ('read', 'accounted', 'rescan', 'start', 'listed', 'taken');
                 INSERT OR REPLACE INTO meta SELECT '{ARCHIVED}', coalesce(max(id), 0) FROM marks;"
            );
            transaction.execute_batch(&sql).map_err(failed)?;
        }
        schema::set(&transaction, "target", &target).map_err(failed)?;
        transaction.commit().map_err(failed)
    }

    /// Returns whether the checkpoint of this size has a mark.
    pub(crate) fn has_mark(&self, size: u64) -> Result<bool, JournalError> {
        let sql = "SELECT 1 FROM marks WHERE root IS NOT NULL AND last = ?1";
        Ok(self.one(sql, [int(size)], |_| Ok(()))?.is_some())
    }

    /// Returns the root at `size`, if this journal was asked to anchor it.
    pub(crate) fn root_at(&self, size: u64) -> Result<Option<[u8; 32]>, JournalError> {
        self.one("SELECT root FROM points WHERE size = ?1", [int(size)], |row| row.get(0))
    }

    /// Returns the transaction signed with `nonce`.
    ///
    /// # Errors
    /// [`JournalError::Sqlite`].
    pub fn sent(&self, nonce: u64) -> Result<Option<SentTransaction>, JournalError> {
        let sql = format!("SELECT {COLUMNS} FROM flights WHERE nonce = ?1");
        self.one(&sql, [int(nonce)], sent)
    }

    /// Durably records a transaction before it is sent.
    pub(crate) fn save_transaction(&mut self, sent: &SentTransaction) -> Result<(), JournalError> {
        let (first, last, root) = columns(sent.subject);
        let kept = sent.hashes.len().saturating_sub(REPLACEMENTS_KEPT_MAX);
        let hashes = sent.hashes[kept..].concat();
        let (fee, priority) = (sent.fee.to_be_bytes(), sent.priority.to_be_bytes());
        self.run(
            "INSERT OR REPLACE INTO flights (nonce, first, last, root, fee, priority, sent_ms, raw, hashes, landed)
             VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, 0)",
            params![int(sent.nonce), first, last, root, fee, priority, int(sent.sent_ms), sent.raw, hashes],
        )?;
        self.count("sent", 1)
    }

    /// Returns transactions below `nonce` whose outcome is not recorded yet.
    pub(crate) fn unsettled(&self, nonce: u64) -> Result<Vec<SentTransaction>, JournalError> {
        let sql = format!(
            "SELECT {COLUMNS} FROM flights WHERE nonce < ?1 AND landed = 0 ORDER BY nonce LIMIT 100"
        );
        self.all(&sql, [int(nonce)], sent)
    }

    /// Marks a nonce as used. The transaction is kept in case of a reorg.
    pub(crate) fn settle(&mut self, nonce: u64) -> Result<(), JournalError> {
        self.run("UPDATE flights SET landed = 1 WHERE nonce = ?1", [int(nonce)])
    }

    /// Deletes settled transactions below `nonce`.
    pub(crate) fn prune_transactions(&mut self, nonce: u64) -> Result<(), JournalError> {
        self.run("DELETE FROM flights WHERE nonce < ?1 AND landed = 1", [int(nonce)])
    }

    /// Records a mark found on the chain and counts duplicate updates.
    pub(crate) fn notice(&mut self, mark: &Mark) -> Result<(), JournalError> {
        let (first, last, root) = columns(mark.subject);
        let sql = "INSERT OR IGNORE INTO marks (first, last, root, block, block_hash, tx, final)
                   VALUES (?1, ?2, ?3, ?4, ?5, ?6, 0)";
        let values = params![first, last, root, int(mark.block), mark.block_hash, mark.transaction];
        let new = self.connection.execute(sql, values).map_err(|e| sqlite(&self.path, e))?;
        if new == 0 || root.is_some() {
            return Ok(());
        }
        let overlap = "SELECT count(*) FROM marks WHERE root IS NULL AND first <= ?2 AND last >= ?1 AND tx != ?3";
        let twice: i64 = self
            .one(overlap, params![first, last, mark.transaction], |row| row.get(0))?
            .unwrap_or(0);
        if twice > 0 { self.count("duplicates", 1) } else { Ok(()) }
    }

    /// Makes a mark final and stores its evidence. The last million updates are kept in case of a
    /// deep reorg.
    pub(crate) fn finish(&mut self, mark: &Mark, evidence: &Evidence) -> Result<(), JournalError> {
        let bytes = evidence.to_bytes();
        assert!(bytes.len() <= EVIDENCE_BYTES_MAX, "evidence was bounded when it was made");
        self.run(
            "UPDATE marks SET final = 1, evidence = ?2 WHERE id = ?1",
            params![mark.id, bytes],
        )?;
        if let Subject::Updates { last, .. } = mark.subject {
            self.run(
                "DELETE FROM updates WHERE number < ?1",
                [int(last.saturating_sub(UPDATES_WAITING_MAX))],
            )?;
        }
        Ok(())
    }

    /// Removes a mark that was lost in a reorg.
    pub(crate) fn remove(&mut self, mark: &Mark) -> Result<(), JournalError> {
        self.run("DELETE FROM marks WHERE id = ?1", [mark.id])?;
        self.count("removed", 1)
    }

    /// Returns the newest final mark before block `block`.
    pub(crate) fn final_before(&self, block: u64) -> Result<Option<Mark>, JournalError> {
        let sql = "SELECT first, last, root, id, block, block_hash, tx FROM marks
                   WHERE final = 1 AND block < ?1 AND id > ?2
                   ORDER BY block DESC, id DESC LIMIT 1";
        self.one(sql, [int(block), int(self.number(ARCHIVED)?)], mark)
    }

    /// Reverts all marks from `block` onwards to unconfirmed.
    pub(crate) fn reopen(&mut self, block: u64) -> Result<(), JournalError> {
        self.run(
            "UPDATE marks SET final = 0 WHERE block >= ?1 AND id > ?2",
            [int(block), int(self.number(ARCHIVED)?)],
        )
    }
}

const COLUMNS: &str = "nonce, first, last, root, fee, priority, sent_ms, raw, hashes";

fn sent(row: &Row<'_>) -> rusqlite::Result<SentTransaction> {
    let hashes: Vec<u8> = row.get(8)?;
    Ok(SentTransaction {
        nonce: uint(row.get(0)?),
        subject: subject(row, 1)?,
        fee: u128::from_be_bytes(row.get(4)?),
        priority: u128::from_be_bytes(row.get(5)?),
        sent_ms: uint(row.get(6)?),
        raw: row.get(7)?,
        hashes: hashes.as_chunks().0.to_vec(),
    })
}
