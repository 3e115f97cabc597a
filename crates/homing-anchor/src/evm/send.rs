//! Prices, signs and resends transactions.
//!
//! The journal has every transaction that may have been sent, also those that no node took. A fee
//! builds only on one that a node shows or has taken, and otherwise on the market alone.

use std::time::Duration;

use alloy_consensus::TxEip1559;
use alloy_primitives::{B256, Bytes, TxKind, U256};

use super::chain::{Head, NONCE_TAKEN, Price, says};
use super::choice::Choice;
use super::{EvmAnchor, contract};
use crate::journal::{SentTransaction, Subject};
use crate::limits::FEE_FACTOR_MAX;
use crate::{AnchorError, DeferralReason, Journal, Round};

/// Geth's "oversized data", and what other nodes and proxies say for it.
const OVERSIZED: [&str; 3] = ["oversized", "size limit", "too large"];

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
        let subject = match self.choose(journal, head.number.to(), before.as_ref(), now_ms).await? {
            Choice::Send(subject) => subject,
            Choice::Wait(wait) => {
                if journal.open_marks(1)?.is_empty() {
                    round.again = round.again.max(wait);
                }
                return Ok(());
            }
        };
        round.has_more = match subject {
            Subject::Point(point) => self.origin_of(point) != self.chain.origin,
            Subject::Updates { .. } => journal.waiting(true)?.entries > 0,
        };

        let late = millis(self.config.replace_after);
        let is_late = |since: u64| now_ms.saturating_sub(since) >= late;
        let shown = self.shown(before.as_ref()).await?;
        // The sequencer of a rollup shows no pending transaction, and any node may have dropped one.
        let taken = journal.taken(nonce)?.map(|(fee, priority)| Price { fee, priority });
        let accepted = if before.is_some() { shown.or(taken) } else { shown };
        let latest = before
            .clone()
            .filter(|sent| accepted == Some(Price { fee: sent.fee, priority: sent.priority }));
        let is_kept =
            latest.as_ref().is_some_and(|sent| sent.covers(subject) && !is_late(sent.sent_ms));

        // A pending transaction that is not ours has the nonce. It gets as long to be mined as one
        // of ours would, before we compete with it.
        if accepted.is_none() && self.chain.nonce("pending").await? > nonce {
            if !is_late(*self.foreign_since_ms.get_or_insert(now_ms)) {
                round.held = Some(DeferralReason::ForeignTransaction);
                return Ok(());
            }
        } else {
            self.foreign_since_ms = None;
        }

        // Without a new price, the latest transaction stands. It is sent again if the node does not
        // show it.
        let price = if is_kept { None } else { self.price(head, accepted, round).await? };
        let signed = match (price, latest) {
            (Some(price), _) => self.sign(journal, subject, nonce, price, before, now_ms).await,
            (None, Some(latest)) if shown.is_none() => Ok(latest),
            (None, Some(latest)) => return Ok(journal.accept(&latest)?),
            (None, None) => {
                round.has_more = false;
                return Ok(());
            }
        };

        let error = match signed {
            Ok(sent) => {
                // Sending it again is not progress, so the worker may still slow down.
                round.sent += usize::from(price.is_some());
                let Err(error) = self.broadcast(journal, &sent).await else { return Ok(()) };
                if let Subject::Updates { first, last } = sent.subject
                    && last > first
                    && says(&error, &OVERSIZED)
                {
                    (self.batch, round.again) = ((last - first).div_ceil(2), Duration::ZERO);
                    return Ok(());
                }
                error
            }
            Err(error) => error,
        };

        // Another process or agent may have been faster, which fails the estimate or the transaction.
        let is_refusal = matches!(error, AnchorError::Refused { .. });
        if says(&error, &NONCE_TAKEN) || (is_refusal && self.chain.nonce("pending").await? > nonce)
        {
            round.held = accepted.is_none().then_some(DeferralReason::ForeignTransaction);
            return Ok(());
        }
        Err(error)
    }

    /// Returns the fees of the latest version that the node shows.
    async fn shown(&self, sent: Option<&SentTransaction>) -> Result<Option<Price>, AnchorError> {
        for hash in sent.map_or(&[][..], |sent| &sent.hashes).iter().rev() {
            if let Some(price) = self.chain.fees_of(B256::from(*hash)).await? {
                return Ok(Some(price));
            }
        }
        Ok(None)
    }

    /// Gives a transaction to the node, and begins the pause after it.
    async fn broadcast(
        &self,
        journal: &mut Journal,
        sent: &SentTransaction,
    ) -> Result<(), AnchorError> {
        self.chain.send(&sent.raw).await?;
        match sent.subject {
            Subject::Point(point) if self.origin_of(point) != self.chain.origin => {}
            Subject::Point(_) => journal.start_interval(true, sent.sent_ms)?,
            // A pause after each batch would let a busy publisher outrun the chain for good.
            Subject::Updates { last, .. } if last + 1 < journal.updates_wanted()? => {}
            Subject::Updates { .. } => journal.start_interval(false, sent.sent_ms)?,
        }
        Ok(journal.accept(sent)?)
    }

    /// Returns the current fees, raised over the `accepted` ones, or `None` if that is too much.
    async fn price(
        &self,
        head: &Head,
        accepted: Option<Price>,
        round: &mut Round,
    ) -> Result<Option<Price>, AnchorError> {
        let base: u128 = head.base_fee_per_gas.map_or(0, |fee| fee.to());
        let ceiling = self.config.max_fee;
        let mut priority = self.chain.priority_fee(base).await?;
        let market = base.saturating_add(priority);
        let mut asked = market;
        if let Some(accepted) = accepted {
            // Nodes accept a replacement only if both fees are at least 10% higher.
            priority = priority.max(accepted.priority + accepted.priority / 8 + 1);
            asked = asked.max(accepted.fee + accepted.fee / 8 + 1);
        }
        if base.saturating_add(priority) > market.saturating_mul(FEE_FACTOR_MAX) {
            return Ok(None);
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

        // Add 20% in case the state changes after the estimate.
        let gas_limit = (needed + needed / 5).min(ceiling);
        self.chain.check_funds(gas_limit, price).await?;
        let transaction = TxEip1559 {
            chain_id: self.config.chain_id,
            nonce,
            gas_limit,
            max_fee_per_gas: price.fee,
            max_priority_fee_per_gas: price.priority,
            to: TxKind::Call(self.chain.contract),
            value: U256::ZERO,
            access_list: Default::default(),
            input,
        };
        let (raw, hash) = self.account.sign(transaction);

        // The same bytes are the same transaction, which keeps its original time of sending.
        if let Some(same) = before.as_ref().filter(|sent| sent.raw == raw) {
            return Ok(same.clone());
        }

        // Any version of the transaction may be the one that is mined, so all hashes are kept. They
        // are saved before it is sent, so that a crash cannot lose track of it.
        let mut hashes = before.map_or_default(|sent| sent.hashes);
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
            Subject::Point(point) => {
                Ok(contract::anchor_call(self.origin_of(point).into(), &point))
            }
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

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
