//! Finds this log's anchors on the chain, using `eth_getLogs` only as a last resort.
//!
//! Providers limit log queries to as few as five blocks, and a lagging node omits events without an
//! error. Every anchor uses one nonce of the account, so the search ends once every nonce is
//! accounted for. It tries the receipts of journaled transactions, then a binary search of the
//! blocks by nonce, and finally a log scan, which is repeated when its blocks are final. No search
//! begins before the log did, and that for an earlier host's log ends at its last anchor.

use alloy_primitives::B256;

use super::chain::{ChainEvent, Head, tag};
use super::receipt::RpcReceipt;
use super::{EvmAnchor, Mode};
use crate::journal::{Mark, SentTransaction, Subject};
use crate::limits::{
    BISECTED_TRANSACTIONS_MAX, LAG_BLOCKS_MAX, LOG_BLOCKS_MAX, LOG_CALLS_PER_ROUND_MAX,
};
use crate::{AnchorError, Journal, JournalError};

/// Journal key: all anchors up to this final block are known.
const READ: &str = "read";
/// Journal key: all transactions with a lower nonce are accounted for.
const ACCOUNTED: &str = "accounted";
/// Journal key: the last block that was scanned before it was final.
const RESCAN: &str = "rescan";
/// Journal key: one more than the last block from before the log began, or zero if that is unknown.
const START: &str = "start";

/// Makes the next search cover `block` and all later blocks again.
pub(super) fn rewind(journal: &mut Journal, block: u64) -> Result<(), JournalError> {
    journal.set_number(ACCOUNTED, 0)?;
    journal.set_number(READ, journal.number(READ)?.min(block.saturating_sub(1)))
}

impl EvmAnchor {
    /// Records the outcome of journaled transactions below `nonce`. Returns `false` while one is
    /// unknown; nothing may be sent until then.
    pub(super) async fn settle_transactions(
        &mut self,
        journal: &mut Journal,
        head: u64,
        nonce: u64,
    ) -> Result<bool, AnchorError> {
        for sent in journal.unsettled(nonce)? {
            match self.receipt_of(&sent).await? {
                Some(receipt) if receipt.block() > head => return Ok(false),
                Some(receipt) => {
                    record(journal, &self.chain.events_in(&receipt))?;
                    if journal.number(ACCOUNTED)? == sent.nonce {
                        journal.set_number(ACCOUNTED, sent.nonce + 1)?;
                    }
                    journal.settle(sent.nonce)?;
                    if !receipt.succeeded() {
                        journal.count("reverted", 1)?;
                        return Err(AnchorError::Reverted {
                            hash: receipt.transaction_hash.to_string(),
                        });
                    }
                }
                // If there is still no receipt a block later, another transaction used the nonce.
                None if *self.unexplained.get_or_insert(head) >= head => return Ok(false),
                None => journal.settle(sent.nonce)?,
            }
            self.unexplained = None;
        }
        Ok(true)
    }

    async fn receipt_of(&self, sent: &SentTransaction) -> Result<Option<RpcReceipt>, AnchorError> {
        for hash in sent.hashes.iter().rev() {
            if let Some(receipt) = self.chain.receipt(B256::from(*hash)).await? {
                return Ok(Some(receipt));
            }
        }
        Ok(None)
    }

    /// Finds anchors that this journal did not send. Returns `false` if that needs another round.
    pub(super) async fn discover(
        &mut self,
        journal: &mut Journal,
        newest: &Head,
        last_final: u64,
        nonce: u64,
        now_ms: u64,
    ) -> Result<bool, AnchorError> {
        let (head, has_ended) = (newest.number.to(), self.has_ended);
        let tip = self.chain.tip(self.chain.origin, head).await?.0;
        let has_events = self.config.mode != Mode::Checkpoint;
        let is_complete = |journal: &Journal| -> Result<bool, JournalError> {
            let has_updates = !has_events
                || journal.number(ACCOUNTED)? >= nonce
                || (has_ended && journal.recorded(false)? >= journal.updates_wanted()?);
            Ok(has_updates && (tip == 0 || journal.has_mark(tip)?))
        };

        // No anchor is older than its log, which bounds the search.
        if let Some(listing) = self.listing
            && journal.number(START)? == 0
            && !is_complete(journal)?
        {
            let before = self.chain.block_before(listing.begun_ms, now_ms, newest).await?;
            journal.set_number(START, before + 1)?;
        }

        // Providers limit log scans, so one is made only if the search by nonce gives up. What it
        // reads before the blocks are final has to be read again.
        if !is_complete(journal)? && !self.bisect(journal, head, nonce).await? {
            let has_all = |journal: &Journal| Ok(has_ended && is_complete(journal)?);
            if !self.scan(journal, head, last_final, has_all).await? {
                return Ok(false);
            }
            if !has_all(journal)? {
                journal.set_number(RESCAN, head)?;
            }
        }
        journal.set_number(ACCOUNTED, nonce)?;

        // A node that lags omits events without an error. So if an anchor is still missing, the
        // next search goes back as far as a node may lag.
        let rescan = journal.number(RESCAN)?;
        if !is_complete(journal)? {
            rewind(journal, last_final.saturating_sub(LAG_BLOCKS_MAX))?;
        } else if rescan <= last_final {
            if !self.scan(journal, rescan, last_final, |_| Ok(false)).await? {
                return Ok(false);
            }
            journal.set_number(READ, last_final)?;
        }

        Ok(true)
    }

    fn last_read(&self, journal: &Journal) -> Result<u64, JournalError> {
        let first = journal.number(START)?.max(self.config.start_block);
        Ok(journal.number(READ)?.max(first.saturating_sub(1)))
    }

    /// Reads the blocks in which the account's nonce grew. Returns `false` if there are too many, or
    /// if the node does not keep old state.
    async fn bisect(
        &self,
        journal: &mut Journal,
        head: u64,
        nonce: u64,
    ) -> Result<bool, AnchorError> {
        let mut low = self.last_read(journal)?.min(head);
        let Some(known) = self.past_nonce(low).await? else { return Ok(false) };
        let mut known = known.max(journal.number(ACCOUNTED)?);
        if nonce.saturating_sub(known) > BISECTED_TRANSACTIONS_MAX {
            return Ok(false);
        }

        // Each pass finds the first block after `low` that has a transaction of the account.
        while known < nonce {
            let (mut high, mut reached) = (head, nonce);
            while low + 1 < high {
                let middle = low.midpoint(high);
                match self.past_nonce(middle).await? {
                    Some(found) if found > known => (high, reached) = (middle, found),
                    Some(_) => low = middle,
                    None => return Ok(false),
                }
            }

            let missing = || {
                self.chain
                    .rpc
                    .away("eth_getBlockReceipts", &format!("no data for block {high} yet"))
            };
            let hash = self.chain.hash_at(high).await?.ok_or_else(missing)?;
            for receipt in self.chain.block_content(hash).await?.ok_or_else(missing)?.1 {
                record(journal, &self.chain.events_in(&receipt))?;
            }

            // Progress is saved after each block, because the next call to the node may fail.
            (low, known) = (high, reached);
            journal.set_number(ACCOUNTED, known)?;
        }

        Ok(true)
    }

    async fn past_nonce(&self, block: u64) -> Result<Option<u64>, AnchorError> {
        match self.chain.nonce(&tag(block)).await {
            Err(AnchorError::Refused { .. }) => Ok(None),
            nonce => nonce.map(Some),
        }
    }

    /// Scans unread blocks for events. Returns whether it has reached block `end`, or `has_all`.
    async fn scan(
        &mut self,
        journal: &mut Journal,
        end: u64,
        last_final: u64,
        has_all: impl Fn(&Journal) -> Result<bool, JournalError> + Send,
    ) -> Result<bool, AnchorError> {
        let mut range = self.log_range;
        for _ in 0..LOG_CALLS_PER_ROUND_MAX {
            let done = self.last_read(journal)?.max(self.scanned);
            if done >= end || has_all(journal)? {
                self.scanned = 0;
                return Ok(true);
            }
            let to = end.min(done + range);
            match self.chain.events(done + 1, to).await {
                // There is no standard error code or message for "range too large".
                Err(AnchorError::Refused { .. }) if to - done > 1 => range = (to - done) / 2,
                events => {
                    record(journal, &events?)?;
                    journal.set_number(READ, to.min(last_final).max(journal.number(READ)?))?;
                    (self.scanned, self.log_range) = (to, range);
                }
            }
        }
        // The refusal may have been about the number of events, so the next round tries a larger range.
        self.log_range = (range * 2).min(LOG_BLOCKS_MAX);
        Ok(false)
    }
}

fn record(journal: &mut Journal, events: &[ChainEvent]) -> Result<(), JournalError> {
    marks(events).iter().try_for_each(|mark| journal.notice(mark))
}

/// Merges consecutive updates from one transaction into a single mark.
fn marks(seen: &[ChainEvent]) -> Vec<Mark> {
    let mut marks: Vec<Mark> = Vec::new();
    for event in seen {
        if let (Some(mark), Subject::Updates { first, .. }) =
            (marks.last_mut(), event.decoded.subject)
            && let Subject::Updates { last, .. } = &mut mark.subject
            && mark.transaction == event.transaction.0
            && *last + 1 == first
        {
            *last = first;
            continue;
        }
        marks.push(Mark {
            id: 0,
            subject: event.decoded.subject,
            block: event.block,
            block_hash: event.block_hash.0,
            transaction: event.transaction.0,
        });
    }
    marks
}
