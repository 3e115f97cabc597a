//! Chooses, prices, signs and resends transactions.

use alloy_consensus::TxEip1559;
use alloy_primitives::{B256, Bytes, TxKind, U256};

use super::chain::Head;
use super::{EvmAnchor, Mode, contract};
use crate::journal::{SentTransaction, Subject};
use crate::limits::IDLE_INTERVAL;
use crate::{AnchorError, DeferralReason, Journal, Point, Round};

/// EIP-1559 fees, in wei per gas.
#[derive(Clone, Copy)]
struct Price {
    fee: u128,
    priority: u128,
}

impl EvmAnchor {
    /// Sends the next anchor with `nonce`, unless it is pending, not due or too expensive.
    pub(super) async fn send_next(
        &mut self,
        journal: &mut Journal,
        head: &Head,
        nonce: u64,
        now_ms: u64,
        round: &mut Round,
    ) -> Result<(), AnchorError> {
        let before = journal.sent(nonce)?;
        let Some(subject) = self.wanted(journal, head, before.as_ref()).await? else {
            if journal.waiting(self.config.mode == Mode::Checkpoint)?.entries == 0
                && journal.open_marks(1)?.is_empty()
            {
                round.again = IDLE_INTERVAL;
            }
            return Ok(());
        };
        let is_late =
            |since: u64| now_ms.saturating_sub(since) >= millis(self.config.replace_after);
        if let Some(sent) = &before
            && sent.covers(subject)
            && !is_late(sent.sent_ms)
        {
            return self.send_again(journal, sent, round).await;
        }
        if before.is_none() && self.chain.nonce("pending").await? > nonce {
            if !is_late(*self.foreign_since_ms.get_or_insert(now_ms)) {
                round.held = Some(DeferralReason::ForeignTransaction);
                return Ok(());
            }
        } else {
            self.foreign_since_ms = None;
        }
        let remaining = journal.until_due(self.config.interval, now_ms)?;
        if before.is_none() && !remaining.is_zero() {
            if journal.open_marks(1)?.is_empty() {
                round.again = round.again.max(remaining);
            }
            return Ok(());
        }
        let Some(price) = self.price(head, before.as_ref(), round).await? else {
            return match &before {
                Some(sent) => self.send_again(journal, sent, round).await,
                None => Ok(()),
            };
        };
        let sent = self.sign(journal, subject, nonce, price, before, now_ms).await?;
        // A pause after each batch would let a busy publisher outrun the chain for good.
        let wanted = journal.updates_wanted()?;
        if !matches!(sent.subject, Subject::Updates { last, .. } if last + 1 < wanted) {
            journal.start_interval(now_ms)?;
        }
        round.sent += 1;
        self.broadcast(journal, &sent).await
    }

    /// Gives a transaction to the node. It is no error if another process was faster.
    async fn broadcast(
        &self,
        journal: &mut Journal,
        sent: &SentTransaction,
    ) -> Result<(), AnchorError> {
        match self.chain.send(&sent.raw).await {
            Err(error @ AnchorError::Refused { .. }) => {
                if !self.is_known(sent).await? {
                    let is_overtaken = self.chain.nonce("latest").await? > sent.nonce;
                    return if is_overtaken { Ok(()) } else { Err(error) };
                }
            }
            result => result?,
        }
        Ok(journal.accept(sent.subject)?)
    }

    async fn is_known(&self, sent: &SentTransaction) -> Result<bool, AnchorError> {
        self.chain.knows(B256::from(sent.hashes.last().copied().unwrap_or_default())).await
    }

    /// Returns the data not yet anchored at `head`. `before` is this nonce's earlier transaction.
    async fn wanted(
        &self,
        journal: &mut Journal,
        head: &Head,
        before: Option<&SentTransaction>,
    ) -> Result<Option<Subject>, AnchorError> {
        let Mode::Update { batch } = self.config.mode else {
            let Some((newest, _)) = journal.newest_point()? else { return Ok(None) };
            let (size, root) = self.chain.tip(head.number.to()).await?;
            return Ok(is_newer(journal, newest, size, root)?.then_some(Subject::Point(newest)));
        };
        let (first, wanted) = (journal.reached(false, false)?, journal.updates_wanted()?);
        if first >= wanted {
            return Ok(None);
        }
        if let Some(SentTransaction {
            subject: subject @ Subject::Updates { first: again, .. },
            ..
        }) = before
            && *again == first
        {
            return Ok(Some(*subject));
        }
        let last = wanted.min(first + batch as u64) - 1;
        Ok(Some(Subject::Updates { first, last }))
    }

    /// Resends the same transaction if the node has dropped it.
    async fn send_again(
        &self,
        journal: &mut Journal,
        sent: &SentTransaction,
        round: &mut Round,
    ) -> Result<(), AnchorError> {
        if self.is_known(sent).await? {
            return Ok(journal.accept(sent.subject)?);
        }
        round.sent += 1;
        self.broadcast(journal, sent).await
    }

    /// Returns the current fees, raised for a replacement, or `None` if they exceed the limit.
    async fn price(
        &self,
        head: &Head,
        before: Option<&SentTransaction>,
        round: &mut Round,
    ) -> Result<Option<Price>, AnchorError> {
        let base: u128 = head.base_fee_per_gas.map_or(0, |fee| fee.to());
        let ceiling = self.config.max_fee;
        let mut priority = self.chain.priority_fee(base).await?;
        let mut asked = base.saturating_add(priority);
        if let Some(before) = before {
            // Nodes accept a replacement only if both fees are at least 10% higher.
            priority = priority.max(before.priority + before.priority / 8 + 1);
            asked = asked.max(before.fee + before.fee / 8 + 1);
        }
        if asked > ceiling {
            round.held = Some(DeferralReason::Fee { asked, ceiling });
            return Ok(None);
        }
        // Twice the base fee: five full blocks raise it by a factor of 1.8 (EIP-1559).
        let fee = base.saturating_mul(2).saturating_add(priority).max(asked).min(ceiling);
        Ok(Some(Price { fee, priority: priority.min(fee) }))
    }

    /// Signs and journals a transaction, halving a batch until it fits the gas limit.
    async fn sign(
        &self,
        journal: &mut Journal,
        mut subject: Subject,
        nonce: u64,
        price: Price,
        before: Option<SentTransaction>,
        now_ms: u64,
    ) -> Result<SentTransaction, AnchorError> {
        let ceiling = self.config.max_gas;
        let (input, needed) = loop {
            let input = self.input(journal, subject)?;
            let needed = self.chain.estimate(&input).await?;
            match subject {
                Subject::Updates { first, last } if needed > ceiling && last > first => {
                    subject = Subject::Updates { first, last: first + (last - first) / 2 };
                }
                _ => break (input, needed),
            }
        };
        if needed > ceiling {
            return Err(AnchorError::Gas { needed, ceiling });
        }
        let transaction = TxEip1559 {
            chain_id: self.config.chain_id,
            nonce,
            // Add 20% in case the state changes after the estimate.
            gas_limit: (needed + needed / 5).min(ceiling),
            max_fee_per_gas: price.fee,
            max_priority_fee_per_gas: price.priority,
            to: TxKind::Call(self.chain.contract),
            value: U256::ZERO,
            access_list: Default::default(),
            input,
        };
        let (raw, hash) = self.account.sign(transaction);
        let mut hashes = before.map(|f| f.hashes).unwrap_or_default();
        hashes.push(hash.0);
        let sent = SentTransaction {
            nonce,
            subject,
            fee: price.fee,
            priority: price.priority,
            sent_ms: now_ms,
            raw,
            hashes,
        };
        journal.save_transaction(&sent)?;
        Ok(sent)
    }

    fn input(&self, journal: &Journal, subject: Subject) -> Result<Bytes, AnchorError> {
        match subject {
            Subject::Point(point) => Ok(contract::anchor_call(self.chain.origin, &point)),
            Subject::Updates { first, last } => {
                let count = usize::try_from(last - first + 1).unwrap_or(usize::MAX);
                let updates = journal.updates(first, count)?;
                if updates.len() != count {
                    return Err(AnchorError::Setting(format!(
                        "updates {first} to {last} are not in the journal"
                    )));
                }
                Ok(contract::update_call(self.chain.origin, first, &updates))
            }
        }
    }
}

impl SentTransaction {
    /// Returns whether this transaction covers `wanted`. A newer checkpoint waits for it to be
    /// mined.
    fn covers(&self, wanted: Subject) -> bool {
        match (self.subject, wanted) {
            (Subject::Point(_), Subject::Point(_)) => true,
            (mine, wanted) => mine == wanted,
        }
    }
}

/// Returns whether `newest` is ahead of the size and root prefix stored on the chain.
fn is_newer(
    journal: &Journal,
    newest: Point,
    size: u64,
    root: [u8; 24],
) -> Result<bool, AnchorError> {
    if size > newest.size {
        return Err(AnchorError::Behind { anchored: size, own: newest.size });
    }
    if let Some(own) = journal.root_at(size)?
        && own[..24] != root
    {
        return Err(AnchorError::Fork { size });
    }
    Ok(newest.size > size)
}

fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
