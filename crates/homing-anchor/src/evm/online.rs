//! Checks with a chain node that an anchor's block is canonical and its contract is genuine.

use alloy_primitives::{Address, B256, Bytes};
use serde_json::json;

use super::chain::Chain;
use super::contract;
use super::rpc::Rpc;
use crate::{AnchorError, EvidenceError, VerifiedAnchor};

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
    let VerifiedAnchor::Chain { chain_id, contract: emitter, owner, block, block_hash, .. } =
        verified_anchor
    else {
        return Err(AnchorError::Setting("only EVM anchors can be looked up on a chain".into()));
    };
    let other = |text: String| Err(AnchorError::Evidence(EvidenceError::Subject(text)));
    if *emitter != contract {
        return other(format!("it refers to contract {}", Address::from(*emitter)));
    }
    let chain = Chain {
        rpc: Rpc::new(rpc_url)?,
        contract: contract.into(),
        owner: Address::from(*owner),
        origin: B256::ZERO,
    };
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
    let code: Bytes = chain.rpc.call("eth_getCode", json!([chain.contract, "latest"])).await?;
    if code != contract::deployed_code() {
        return other(format!("the code at {} is not the anchor contract", chain.contract));
    }
    let head: u64 = chain.head().await?.number.to();
    let last_final = match chain.finalized().await {
        Err(AnchorError::Refused { .. }) => 0,
        number => number?,
    };
    Ok(BlockStatus { is_final: last_final >= *block, depth: head.saturating_sub(*block) })
}
