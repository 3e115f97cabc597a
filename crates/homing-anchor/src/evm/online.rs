//! An auditor's questions to a chain node: is this block canonical, and what has been anchored?

use alloy_primitives::{Address, B256, Bytes};
use serde_json::{Value, json};

use super::chain::Chain;
use super::contract;
use super::rpc::Rpc;
use crate::limits::{LOG_CALLS_PER_SEARCH_MAX, RECORDS_MAX};
use crate::{AnchorError, ChainRecord, EvidenceError, VerifiedAnchor};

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
    match chain.hash_at(*block).await? {
        Some(hash) if hash.0 == *block_hash => {}
        Some(_) => return other(format!("block {block} has a different hash on this chain")),
        None => {
            return other(format!(
                "the node has no block {block}: it follows a different chain, is still syncing, or has pruned the block"
            ));
        }
    }
    let Search { head, last_final, .. } = Search::on(chain, 0).await?;
    Ok(BlockStatus { is_final: last_final >= *block, depth: head.saturating_sub(*block) })
}

fn open(rpc_url: &str, contract: [u8; 20]) -> Result<Chain, AnchorError> {
    let rpc = Rpc::new(rpc_url)?;
    Ok(Chain { rpc, contract: contract.into(), owner: Address::ZERO, origin: B256::ZERO })
}

/// A search for the events of a genuine anchor contract, up to the block at which it began.
#[derive(Debug)]
pub struct Search {
    chain: Chain,
    from: u64,
    head: u64,
    last_final: u64,
}

impl Search {
    /// Checks the code of `contract`, and prepares a search that starts at block `from`.
    ///
    /// # Errors
    /// [`AnchorError::Evidence`] if it is another contract; other variants if a query fails.
    pub async fn begin(rpc_url: &str, contract: [u8; 20], from: u64) -> Result<Self, AnchorError> {
        Self::on(open(rpc_url, contract)?, from).await
    }

    async fn on(chain: Chain, from: u64) -> Result<Self, AnchorError> {
        let code: Bytes = chain.rpc.call("eth_getCode", json!([chain.contract, "latest"])).await?;
        if code != contract::deployed_code() {
            let text = format!("the code at {} is not the anchor contract", chain.contract);
            return Err(EvidenceError::Subject(text).into());
        }
        let head = chain.head().await?.number.to();
        let last_final = match chain.finalized().await {
            Err(AnchorError::Refused { .. }) => 0,
            number => number?,
        };
        Ok(Self { chain, from, head, last_final })
    }

    /// Lists what any account has anchored for these logs, in the chain's order.
    ///
    /// # Errors
    /// [`AnchorError`].
    pub async fn of_logs(&self, origins: &[[u8; 32]]) -> Result<Vec<ChainRecord>, AnchorError> {
        let origins: Vec<B256> = origins.iter().map(B256::from).collect();
        self.records(&Value::Null, &json!(origins)).await
    }

    /// Lists what these accounts have anchored for any log, in the chain's order.
    ///
    /// # Errors
    /// [`AnchorError`].
    pub async fn of_accounts(&self, owners: &[[u8; 20]]) -> Result<Vec<ChainRecord>, AnchorError> {
        let owners: Vec<B256> = owners.iter().map(|it| Address::from(*it).into_word()).collect();
        self.records(&json!(owners), &Value::Null).await
    }

    async fn records(
        &self,
        owners: &Value,
        origins: &Value,
    ) -> Result<Vec<ChainRecord>, AnchorError> {
        let (mut records, mut next, mut range) = (Vec::new(), self.from, self.head);
        for _ in 0..LOG_CALLS_PER_SEARCH_MAX {
            if next > self.head {
                return Ok(records);
            }
            let to = self.head.min(next.saturating_add(range));
            match self.chain.events_of(owners, origins, next, to).await {
                // There is no standard error code or message for "range too large".
                Err(AnchorError::Refused { .. }) if to > next => range = (to - next) / 2,
                events => {
                    records.extend(events?.into_iter().map(|event| ChainRecord {
                        account: event.decoded.owner.into_array(),
                        origin: event.decoded.origin.0,
                        subject: event.decoded.subject,
                        update: event.decoded.update,
                        block: event.block,
                        is_final: event.block <= self.last_final,
                    }));
                    next = to + 1;
                }
            }
            if records.len() > RECORDS_MAX {
                break;
            }
        }
        Err(self.chain.rpc.away("eth_getLogs", "there are too many blocks or events to search"))
    }
}
