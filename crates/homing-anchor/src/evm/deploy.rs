//! Deploys the anchor contract, which is needed once per chain.

use std::time::Duration;

use alloy_consensus::TxEip1559;
use alloy_primitives::{Address, B256, TxKind, U64, U256};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::chain::{Chain, NONCE_TAKEN, says};
use super::rpc::{Caller, Rpc};
use super::{Account, contract};
use crate::AnchorError;

/// The polling interval while waiting for the receipt.
const ASK_EVERY: Duration = Duration::from_millis(500);
const WAIT_MAX: Duration = Duration::from_secs(300);

/// The target chain and cost limits of a deployment.
#[derive(Clone, Copy, Debug)]
pub struct Terms {
    /// The expected chain ID.
    pub chain_id: u64,
    /// The maximum fee, in wei per gas.
    pub max_fee: u128,
    /// The gas limit of the transaction.
    pub max_gas: u64,
}

/// The result of a deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deployed {
    /// The contract's address.
    pub contract: [u8; 20],
    /// The account that paid for the deployment.
    pub account: [u8; 20],
    /// The transaction that created it.
    pub transaction: [u8; 32],
    /// The block that holds the transaction.
    pub block: u64,
    /// The gas used.
    pub gas: u64,
}

/// Deploys the contract from `account` and waits up to five minutes for it to be mined.
/// `on_sent` gets the contract's address before that wait, which a user may interrupt.
///
/// # Errors
/// [`AnchorError`].
pub async fn deploy(
    rpc_url: &str,
    account: &Account,
    terms: &Terms,
    on_sent: impl FnOnce([u8; 20]),
) -> Result<Deployed, AnchorError> {
    let chain = Chain {
        rpc: Rpc::new(rpc_url, Caller::Command)?,
        contract: Address::ZERO,
        owner: account.address(),
        origin: B256::ZERO,
    };
    let nonce = chain.nonce("pending").await?;
    let transaction = creation(&chain, nonce, terms).await?;
    let (raw, hash) = account.sign(transaction);
    let contract = chain.owner.create(nonce);

    // After any other error, and after a repeated request, the node may have it all the same.
    if let Err(error @ (AnchorError::Refused { .. } | AnchorError::Unfunded { .. })) =
        chain.send(&raw).await
        && !says(&error, &NONCE_TAKEN)
        && matches!(chain.fees_of(hash).await, Ok(None))
    {
        return Err(error);
    }
    on_sent(contract.into_array());

    // An error here says nothing about the transaction, so only the timeout ends the wait.
    let mined = async {
        loop {
            match chain.receipt(hash).await {
                Ok(Some(receipt)) => break receipt,
                _ => sleep(ASK_EVERY).await,
            }
        }
    };
    let receipt = timeout(WAIT_MAX, mined).await.map_err(|_| AnchorError::Unconfirmed {
        hash: hash.to_string(),
        contract: format!("{contract:#x}"),
    })?;
    if !receipt.succeeded() {
        return Err(AnchorError::Reverted { hash: hash.to_string() });
    }

    Ok(Deployed {
        contract: contract.into_array(),
        account: chain.owner.into_array(),
        transaction: hash.0,
        block: receipt.block(),
        gas: receipt.gas(),
    })
}

/// Builds the deployment transaction within the cost limits.
async fn creation(chain: &Chain, nonce: u64, terms: &Terms) -> Result<TxEip1559, AnchorError> {
    chain.check_id(terms.chain_id).await?;

    let head = chain.head().await?;
    let base: u128 = head.base_fee_per_gas.map_or(0, |fee| fee.to());
    let priority = chain.priority_fee(base).await?;
    let (asked, ceiling) = (base.saturating_add(priority), terms.max_fee);
    if asked > ceiling {
        return Err(AnchorError::Fee { asked, ceiling });
    }

    let input = contract::creation_code();
    let estimate = json!([{ "from": chain.owner, "input": input }]);
    let needed: u64 = chain.paid_call::<U64>("eth_estimateGas", estimate).await?.to();
    if needed > terms.max_gas {
        return Err(AnchorError::Gas { needed, ceiling: terms.max_gas });
    }

    // The gas limit leaves 20% for an estimate that is too low, and the fee leaves room for the
    // base fee to double.
    Ok(TxEip1559 {
        chain_id: terms.chain_id,
        nonce,
        gas_limit: (needed + needed / 5).min(terms.max_gas),
        max_fee_per_gas: ceiling.min(base.saturating_mul(2).saturating_add(priority)),
        max_priority_fee_per_gas: priority,
        to: TxKind::Create,
        value: U256::ZERO,
        access_list: Default::default(),
        input,
    })
}
