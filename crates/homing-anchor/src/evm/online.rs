//! An auditor's questions to a chain node: is this block canonical, and what has been anchored?

use alloy_primitives::{Address, B256, Bytes};
use serde_json::{Value, json};

use super::chain::{Chain, Head, tag};
use super::contract;
use super::rpc::{Caller, Rpc};
use crate::limits::{LOG_CALLS_PER_ROUND_MAX, RECORDS_MAX};
use crate::{AnchorError, ChainRecord, EvidenceError, Subject, VerifiedAnchor};

/// The status of an anchor's block, according to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockStatus {
    /// Whether the block is finalized.
    pub is_final: bool,
    /// The number of confirmations.
    pub depth: u64,
}

/// Checks `verified_anchor` and the expected `contract` against the node at `rpc_url`.
///
/// # Errors
/// [`AnchorError::Evidence`] if the chain disagrees; other variants if the query fails.
pub async fn block_status(
    rpc_url: &str,
    verified_anchor: &VerifiedAnchor,
    contract: [u8; 20],
) -> Result<BlockStatus, AnchorError> {
    let VerifiedAnchor::Chain { chain_id, contract: emitter, block, block_hash, .. } =
        verified_anchor
    else {
        return Err(AnchorError::Setting("only EVM anchors can be looked up on a chain".into()));
    };
    let other = |text: String| Err(AnchorError::Evidence(EvidenceError::Subject(text)));
    if *emitter != contract {
        return other(format!("it refers to contract {}", Address::from(*emitter)));
    }

    let chain = open(rpc_url, contract)?;
    let found = chain.chain_id().await?;
    if found != *chain_id {
        return other(format!("it refers to chain {chain_id}, but the node is on chain {found}"));
    }

    // Offline, a proof only shows that the event belongs to its header. Anyone can make up a
    // header, so the chain has to confirm its hash.
    match chain.hash_at(*block).await? {
        Some(hash) if hash.0 == *block_hash => {}
        Some(_) => return other(format!("block {block} has a different hash on this chain")),
        None => {
            return other(format!(
                "the node has no block {block}: it follows a different chain, is still syncing, or has pruned the block"
            ));
        }
    }

    let Search { head, last_final, .. } = Search::on(chain).await?;
    let head: u64 = head.number.to();
    Ok(BlockStatus { is_final: last_final >= *block, depth: head.saturating_sub(*block) })
}

fn open(rpc_url: &str, contract: [u8; 20]) -> Result<Chain, AnchorError> {
    let rpc = Rpc::new(rpc_url, Caller::Command)?;
    Ok(Chain { rpc, contract: contract.into(), owner: Address::ZERO, origin: B256::ZERO })
}

/// A search for the events of a genuine anchor contract, up to the block at which it began.
#[derive(Debug)]
pub struct Search {
    chain: Chain,
    head: Head,
    last_final: u64,
}

impl Search {
    /// Checks the code of `contract`, and prepares a search.
    ///
    /// # Errors
    /// [`AnchorError::Evidence`] if it is another contract; other variants if a query fails.
    pub async fn begin(rpc_url: &str, contract: [u8; 20]) -> Result<Self, AnchorError> {
        Self::on(open(rpc_url, contract)?).await
    }

    async fn on(chain: Chain) -> Result<Self, AnchorError> {
        let code: Bytes = chain.rpc.call("eth_getCode", json!([chain.contract, "latest"])).await?;
        if code != contract::deployed_code() {
            let text = format!("the code at {} is not the anchor contract", chain.contract);
            return Err(EvidenceError::Subject(text).into());
        }
        let head = chain.head().await?;
        let last_final = match chain.finalized().await {
            Err(AnchorError::Refused { .. }) => 0,
            number => number?,
        };
        Ok(Self { chain, head, last_final })
    }

    /// Returns the number and the time of the node's newest block.
    #[must_use]
    pub fn newest(&self) -> (u64, u64) {
        (self.head.number.to(), self.head.time_ms())
    }

    /// Returns a block from before a log began, by a clock that has since shown `latest_ms`.
    ///
    /// # Errors
    /// [`AnchorError`].
    pub async fn block_before(&self, begun_ms: u64, latest_ms: u64) -> Result<u64, AnchorError> {
        self.chain.block_before(begun_ms, latest_ms, &self.head).await
    }

    /// Returns whether `records` have the latest checkpoint that the contract stores for `origin`.
    /// A node that is behind leaves events out without an error, but cannot answer for the head.
    ///
    /// # Errors
    /// [`AnchorError`].
    pub async fn has_latest(
        &self,
        records: &[ChainRecord],
        account: [u8; 20],
        origin: [u8; 32],
    ) -> Result<bool, AnchorError> {
        let chain = Chain { owner: account.into(), ..self.chain.clone() };
        let size = match chain.tip(origin.into(), self.head.number.to()).await {
            // The search took so long that this state is gone, and no node is behind it any more.
            Err(AnchorError::Refused { .. }) => return Ok(true),
            tip => tip?.0,
        };
        let mut own = records.iter().filter(|it| (it.account, it.origin) == (account, origin));
        Ok(size == 0
            || own.any(|it| matches!(it.subject, Subject::Point(point) if point.size == size)))
    }

    /// Returns the error for a node whose events stay incomplete.
    #[must_use]
    pub fn lacks_events(&self) -> AnchorError {
        let why = "an anchor that the contract reports is missing; the node is behind, or has \
                   pruned it, or the search began after it";
        self.chain.rpc.away("eth_getLogs", why)
    }

    /// Returns the time of a block in Unix milliseconds, if the node has it.
    ///
    /// # Errors
    /// [`AnchorError`].
    pub async fn time_of(&self, block: u64) -> Result<Option<u64>, AnchorError> {
        Ok(self.chain.block(&tag(block)).await?.map(|head| head.time_ms()))
    }

    /// Lists what any account has anchored for these origins from block `from` on, in the chain's
    /// order. `on_progress` gets the last block that has been read.
    ///
    /// # Errors
    /// [`AnchorError`].
    pub async fn of_origins(
        &self,
        origins: &[[u8; 32]],
        from: u64,
        mut on_progress: impl FnMut(u64),
    ) -> Result<Vec<ChainRecord>, AnchorError> {
        let origins = json!(origins.iter().map(B256::from).collect::<Vec<_>>());
        let head: u64 = self.head.number.to();

        // The provider's limit is unknown, so the first query asks for all blocks.
        let (mut records, mut next, mut range, mut successes) = (Vec::new(), from, head + 1, 0);
        while next <= head {
            let to = head.min(next.saturating_add(range - 1));
            match self.chain.events_of(&Value::Null, &origins, next, to).await {
                // There is no standard error code or message for "range too large".
                Err(AnchorError::Refused { .. }) if to > next => range = (to - next).div_ceil(2),
                events => {
                    records.extend(events?.into_iter().map(|event| ChainRecord {
                        account: event.decoded.owner.into_array(),
                        origin: event.decoded.origin.0,
                        subject: event.decoded.subject,
                        update: event.decoded.update,
                        block: event.block,
                        is_final: event.block <= self.last_final,
                    }));
                    on_progress(to);
                    (next, successes) = (to + 1, successes + 1);
                    // The refusal may have been about the number of events.
                    if successes % LOG_CALLS_PER_ROUND_MAX == 0 {
                        range = range.saturating_mul(2);
                    }
                }
            }

            if records.len() > RECORDS_MAX {
                return Err(self.chain.rpc.away("eth_getLogs", "there are too many events"));
            }
        }

        Ok(records)
    }
}
