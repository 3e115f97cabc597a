//! One anchoring round: syncs the journal with the chain, confirms anchors and sends the next one.

use alloy_primitives::B256;
use async_trait::async_trait;

use super::chain::{Chain, Head, tag};
use super::{EvmAnchor, Finality, discovery, receipt};
use crate::journal::{Mark, Subject};
use crate::limits::OPEN_MARKS_PER_ROUND_MAX;
use crate::{Anchor, AnchorError, DeferralReason, Evidence, Journal, Round, origin_hash};

#[async_trait]
impl Anchor for EvmAnchor {
    fn kind(&self) -> &'static str {
        "evm"
    }

    fn for_log(&self, origin: &str) -> Box<dyn Anchor> {
        let chain = Chain { origin: origin_hash(origin).into(), ..self.chain.clone() };
        let anchor = Self::on(chain, self.account.clone(), self.config.clone(), origin);
        Box::new(Self { has_ended: true, ..anchor })
    }

    async fn round(&mut self, journal: &mut Journal, now_ms: u64) -> Result<Round, AnchorError> {
        self.check_chain(journal).await?;
        let head = self.chain.head().await?;
        let last_final = self.last_final(&head).await?;
        let mut round = Round { again: self.config.poll, ..Round::default() };

        // A node that has not reached our latest mark would report an old nonce and miss anchors.
        let height: u64 = head.number.to();
        let (last, open) = (journal.final_before(u64::MAX)?, journal.open_marks(usize::MAX >> 1)?);
        if last.iter().chain(open.last()).any(|mark| mark.block > height) {
            round.held = Some(DeferralReason::NodeBehind);
            return Ok(round);
        }

        // What the chain already has must be known before sending, or it would be paid for twice.
        round.removed = self.remove_orphans(journal).await?;
        let nonce = self.chain.nonce(&tag(height)).await?;
        let is_settled = self.settle_transactions(journal, height, nonce).await?;
        if is_settled && !self.discover(journal, &head, last_final, nonce, now_ms).await? {
            (round.held, round.again) = (Some(DeferralReason::Reading), std::time::Duration::ZERO);
        }

        // A block that yields no evidence is reported, but does not hold up later anchors.
        let confirmed = self.confirm_final(journal, last_final).await;

        // Everything read above is only valid while its block is part of the chain.
        if is_settled
            && round.held.is_none()
            && self.chain.hash_at(height).await? == Some(head.hash)
        {
            if journal.open_marks(1)?.is_empty() {
                journal.prune_transactions(nonce)?;
            }
            self.send_next(journal, &head, nonce, now_ms, &mut round).await?;
        }

        round.confirmed = confirmed?;
        Ok(round)
    }
}

impl EvmAnchor {
    async fn check_chain(&mut self, journal: &mut Journal) -> Result<(), AnchorError> {
        if self.is_checked {
            return Ok(());
        }
        self.chain.check_id(self.config.chain_id).await?;
        // Fails if there is no contract, since a transaction would cost gas and do nothing.
        self.chain.tip(self.chain.origin, self.chain.head().await?.number.to()).await?;
        journal.bind(self.config.chain_id, self.config.contract, self.owner())?;
        self.is_checked = true;
        Ok(())
    }

    async fn last_final(&self, head: &Head) -> Result<u64, AnchorError> {
        match self.config.finality {
            Finality::Depth(depth) => Ok(head.number.to::<u64>().saturating_sub(depth)),
            Finality::Finalized => self.chain.finalized().await.map_err(|error| match error {
                AnchorError::Refused { service, reason } => {
                    let hint =
                        "if the chain has no `finalized` block, set `audit.anchor.confirmations`";
                    AnchorError::Refused { service, reason: format!("{reason}; {hint}") }
                }
                other => other,
            }),
        }
    }

    /// Removes marks, even final ones, whose block the chain has replaced with a different one.
    async fn remove_orphans(&mut self, journal: &mut Journal) -> Result<usize, AnchorError> {
        while let Some(mark) = journal.final_before(u64::MAX)?
            && self.is_canonical(&mark).await? == Some(false)
        {
            journal.reopen(mark.block)?;
        }
        let mut removed = 0;
        for block in
            journal.open_marks(usize::MAX >> 1)?.chunk_by(|a, b| a.block_hash == b.block_hash)
        {
            if self.is_canonical(&block[0]).await? == Some(false) {
                discovery::rewind(journal, block[0].block)?;
                block.iter().try_for_each(|mark| journal.remove(mark))?;
                (self.scanned, removed) = (0, removed + block.len());
            }
        }
        Ok(removed)
    }

    /// Returns `None` if the node lacks that block: it may be lagging, or have pruned it.
    async fn is_canonical(&self, mark: &Mark) -> Result<Option<bool>, AnchorError> {
        Ok(self.chain.hash_at(mark.block).await?.map(|hash| hash.0 == mark.block_hash))
    }

    /// Builds evidence for the marks in final blocks.
    async fn confirm_final(
        &self,
        journal: &mut Journal,
        last_final: u64,
    ) -> Result<usize, AnchorError> {
        let mut confirmed = 0;
        let (mut block, mut failure) = (None, None);
        for mark in journal.open_marks(OPEN_MARKS_PER_ROUND_MAX)? {
            if mark.block > last_final {
                break;
            }

            // Neighbouring marks often share a block, whose receipts are then fetched only once.
            let hash = B256::from(mark.block_hash);
            if block.as_ref().is_none_or(|(known, _)| *known != hash) {
                if self.is_canonical(&mark).await? != Some(true) {
                    continue;
                }
                let Some(content) = self.chain.block_content(hash).await? else { continue };
                block = Some((hash, content));
            }
            let Some((_, (header, receipts))) = &block else { continue };

            let ours = |decoded: &super::contract::ContractEvent| {
                let starts = match (decoded.subject, mark.subject) {
                    (Subject::Updates { first: a, .. }, Subject::Updates { first: b, .. }) => {
                        a == b
                    }
                    (decoded, marked) => decoded == marked,
                };
                starts && decoded.owner == self.chain.owner && decoded.origin == self.chain.origin
            };
            let (id, contract) = (self.config.chain_id, self.chain.contract);
            let made = receipt::prove(
                id,
                contract,
                mark.transaction.into(),
                hash,
                (header, receipts),
                ours,
            );

            // One mark without evidence does not hold up the others.
            match made {
                Ok(Some(evidence)) => {
                    journal.finish(&mark, &Evidence::Evm(evidence))?;
                    confirmed += 1;
                }
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }

        failure.map_or(Ok(confirmed), |error| Err(error.into()))
    }
}
