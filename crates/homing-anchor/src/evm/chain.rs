//! Typed chain queries, each made at an explicit block.

use alloy_consensus::Header;
use alloy_primitives::{Address, B256, Bytes, U64, U128, U256};
use serde::Deserialize;
use serde_json::{Value, json};

use super::contract::{self, ContractEvent};
use super::receipt::RpcReceipt;
use super::rpc::Rpc;
use crate::AnchorError;
use crate::limits::{CLOCK_MARGIN, LAG_BLOCKS_MAX, SINGLE_RECEIPTS_MAX};

/// What nodes answer to a transaction that they have already.
const KNOWN: [&str; 3] = ["already known", "known transaction", "already imported"];
/// What they answer if they have one with its nonce, which may be the same.
pub(crate) const NONCE_TAKEN: [&str; 2] = ["nonce too low", "replacement transaction underpriced"];

/// A chain node plus the contract, account and log to query.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    pub(crate) rpc: Rpc,
    pub(crate) contract: Address,
    pub(crate) owner: Address,
    pub(crate) origin: B256,
}

/// The header fields that a round needs.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Head {
    pub(crate) number: U64,
    pub(crate) hash: B256,
    pub(crate) timestamp: U64,
    #[serde(default)]
    pub(crate) base_fee_per_gas: Option<U128>,
}

impl Head {
    pub(crate) fn time_ms(&self) -> u64 {
        self.timestamp.to::<u64>().saturating_mul(1_000)
    }
}

/// EIP-1559 fees, in wei per gas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Price {
    pub(crate) fee: u128,
    pub(crate) priority: u128,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RpcTransaction {
    max_fee_per_gas: U128,
    max_priority_fee_per_gas: U128,
}

/// A contract event and its position on the chain.
#[derive(Clone, Debug)]
pub(crate) struct ChainEvent {
    pub(crate) decoded: ContractEvent,
    pub(crate) block: u64,
    pub(crate) block_hash: B256,
    pub(crate) transaction: B256,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct RpcLog {
    topics: Vec<B256>,
    data: Bytes,
    block_number: U64,
    block_hash: B256,
    transaction_hash: B256,
    #[serde(default)]
    removed: bool,
}

impl Chain {
    pub(crate) async fn chain_id(&self) -> Result<u64, AnchorError> {
        Ok(self.rpc.call::<U64>("eth_chainId", json!([])).await?.to())
    }

    /// Fails if the node is on another chain than the configured one.
    pub(crate) async fn check_id(&self, wanted: u64) -> Result<(), AnchorError> {
        let found = self.chain_id().await?;
        if found == wanted {
            return Ok(());
        }
        let text = format!("the node is on chain {found}, but `audit.anchor.chain_id` is {wanted}");
        Err(AnchorError::Setting(text))
    }

    /// Fetches a block by hexadecimal number, `latest` or `finalized`. A pruned one is `None`.
    pub(crate) async fn block(&self, tag: &str) -> Result<Option<Head>, AnchorError> {
        match self.rpc.call("eth_getBlockByNumber", json!([tag, false])).await {
            Err(error) if says(&error, &["pruned"]) => Ok(None),
            block => block,
        }
    }

    pub(crate) async fn head(&self) -> Result<Head, AnchorError> {
        self.block("latest").await?.ok_or_else(|| {
            self.rpc.away("eth_getBlockByNumber", "the node returned no latest block")
        })
    }

    /// Returns the latest finalized block number.
    pub(crate) async fn finalized(&self) -> Result<u64, AnchorError> {
        Ok(self.block("finalized").await?.map_or(0, |block| block.number.to()))
    }

    pub(crate) async fn hash_at(&self, number: u64) -> Result<Option<B256>, AnchorError> {
        Ok(self.block(&tag(number)).await?.map(|head| head.hash))
    }

    /// Returns a block from shortly before a log began, by a clock that has since shown `now_ms`.
    ///
    /// It steps back from the head, so that it needs no block much older than the log, and ends at
    /// the oldest that a pruned node has.
    pub(crate) async fn block_before(
        &self,
        begun_ms: u64,
        now_ms: u64,
        head: &Head,
    ) -> Result<u64, AnchorError> {
        let ahead = now_ms.saturating_sub(head.time_ms()) + CLOCK_MARGIN.as_millis() as u64;
        let begun_ms = begun_ms.saturating_sub(ahead);
        // The log began after `low`, which the node may lack, and before `high`.
        let (mut low, mut high, mut has_low) = (0, head.number.to::<u64>(), true);
        let mut step = LAG_BLOCKS_MAX;
        while high - low > if has_low { LAG_BLOCKS_MAX } else { 1 } {
            let probe = high.saturating_sub(step).max(low.midpoint(high));
            match self.block(&tag(probe)).await?.map(|block| block.time_ms()) {
                Some(time) if time >= begun_ms => (high, step) = (probe, step.saturating_mul(2)),
                time => (low, has_low) = (probe, time.is_some()),
            }
        }
        Ok(if has_low { low } else { high })
    }

    /// Returns the owner's next nonce after block `tag`.
    pub(crate) async fn nonce(&self, tag: &str) -> Result<u64, AnchorError> {
        let nonce: U64 = self.rpc.call("eth_getTransactionCount", json!([self.owner, tag])).await?;
        Ok(nonce.to())
    }

    /// Returns the size and root prefix that the contract stores for `origin` at block `number`.
    pub(crate) async fn tip(
        &self,
        origin: B256,
        number: u64,
    ) -> Result<(u64, [u8; 24]), AnchorError> {
        let call = json!({ "to": self.contract, "input": contract::tip_call(self.owner, origin) });
        let answer: Bytes = self.rpc.call("eth_call", json!([call, tag(number)])).await?;
        contract::tip_answer(&answer).ok_or_else(|| {
            AnchorError::Setting(format!(
                "there is no anchor contract at {} on this chain",
                self.contract
            ))
        })
    }

    /// Fetches this log's events in blocks `from..=to`.
    pub(crate) async fn events(&self, from: u64, to: u64) -> Result<Vec<ChainEvent>, AnchorError> {
        self.events_of(&json!(self.owner.into_word()), &json!(self.origin), from, to).await
    }

    /// Fetches the events in blocks `from..=to` that fit two topics: one word, a list or `null`.
    pub(crate) async fn events_of(
        &self,
        owners: &Value,
        origins: &Value,
        from: u64,
        to: u64,
    ) -> Result<Vec<ChainEvent>, AnchorError> {
        let filter = json!([{
            "address": self.contract, "fromBlock": tag(from), "toBlock": tag(to),
            "topics": [contract::event_topics(), owners, origins],
        }]);
        let logs: Vec<RpcLog> = self.rpc.call("eth_getLogs", filter).await?;
        let seen = logs.into_iter().filter(|log| !log.removed).filter_map(|log| {
            Some(ChainEvent {
                decoded: contract::decode_event(&log.topics, &log.data)?,
                block: log.block_number.to(),
                block_hash: log.block_hash,
                transaction: log.transaction_hash,
            })
        });
        Ok(seen.collect())
    }

    /// Fetches a block's header and its receipts, in order.
    pub(crate) async fn block_content(
        &self,
        hash: B256,
    ) -> Result<Option<(Header, Vec<RpcReceipt>)>, AnchorError> {
        let block: Option<Value> =
            self.rpc.call("eth_getBlockByHash", json!([hash, false])).await?;
        let Some(block) = block else { return Ok(None) };
        let receipts = match self.rpc.call("eth_getBlockReceipts", json!([hash])).await {
            Err(AnchorError::Refused { .. }) => self.single_receipts(&block).await?,
            receipts => receipts?,
        };
        // A node that is still indexing the block may return too few.
        let count = block["transactions"].as_array().map_or(0, Vec::len);
        let Some(receipts) = receipts.filter(|all| all.len() >= count) else { return Ok(None) };
        let header = serde_json::from_value(block);
        Ok(Some((
            header.map_err(|e| self.rpc.away("eth_getBlockByHash", &e.to_string()))?,
            receipts,
        )))
    }

    async fn single_receipts(&self, block: &Value) -> Result<Option<Vec<RpcReceipt>>, AnchorError> {
        let hashes = Vec::<B256>::deserialize(&block["transactions"]).unwrap_or_default();
        if hashes.len() > SINGLE_RECEIPTS_MAX {
            return Err(self.rpc.away("eth_getBlockReceipts", "required for blocks this large"));
        }
        let mut receipts = Vec::new();
        for hash in hashes {
            let Some(receipt) = self.receipt(hash).await? else { return Ok(None) };
            receipts.push(receipt);
        }
        Ok(Some(receipts))
    }

    /// Returns the events in `receipt` that belong to this contract, account and log.
    pub(crate) fn events_in(&self, receipt: &RpcReceipt) -> Vec<ChainEvent> {
        let (block_hash, transaction) =
            (receipt.block_hash.unwrap_or_default(), receipt.transaction_hash);
        let events = receipt.events(self.contract);
        let ours =
            events.filter(|decoded| decoded.owner == self.owner && decoded.origin == self.origin);
        ours.map(|decoded| ChainEvent { decoded, block: receipt.block(), block_hash, transaction })
            .collect()
    }

    /// Returns the receipt of transaction `hash`, once it is included.
    pub(crate) async fn receipt(&self, hash: B256) -> Result<Option<RpcReceipt>, AnchorError> {
        let receipt: Option<RpcReceipt> =
            self.rpc.call("eth_getTransactionReceipt", json!([hash])).await?;
        // Some providers return preconfirmations, which are not in a block yet.
        Ok(receipt.filter(|receipt| receipt.block_hash.is_some_and(|hash| !hash.is_zero())))
    }

    /// Returns the fees of a transaction if the node has it, mined or pending.
    pub(crate) async fn fees_of(&self, hash: B256) -> Result<Option<Price>, AnchorError> {
        let found: Option<RpcTransaction> =
            self.rpc.call("eth_getTransactionByHash", json!([hash])).await?;
        Ok(found.map(|it| Price {
            fee: it.max_fee_per_gas.to(),
            priority: it.max_priority_fee_per_gas.to(),
        }))
    }

    /// Fails unless the account can pay for this much gas.
    pub(crate) async fn check_funds(&self, gas: u64, price: Price) -> Result<(), AnchorError> {
        let balance: U256 = self.rpc.call("eth_getBalance", json!([self.owner, "latest"])).await?;
        if balance < U256::from(gas) * U256::from(price.fee) {
            return Err(AnchorError::Unfunded { account: format!("{:#x}", self.owner) });
        }
        Ok(())
    }

    /// Estimates the gas for calling the contract with `input`.
    pub(crate) async fn estimate(&self, input: &Bytes) -> Result<u64, AnchorError> {
        let call = json!([{ "from": self.owner, "to": self.contract, "input": input }]);
        Ok(self.paid_call::<U64>("eth_estimateGas", call).await?.to())
    }

    /// Returns the suggested priority fee, in wei per gas.
    pub(crate) async fn priority_fee(&self, base: u128) -> Result<u128, AnchorError> {
        match self.rpc.call::<U128>("eth_maxPriorityFeePerGas", json!([])).await {
            Err(AnchorError::Refused { .. }) => {
                let price: U128 = self.rpc.call("eth_gasPrice", json!([])).await?;
                Ok(price.to::<u128>().saturating_sub(base))
            }
            fee => Ok(fee?.to()),
        }
    }

    /// Makes a call that fails if the account cannot pay. The error text varies between nodes.
    pub(crate) async fn paid_call<T: serde::de::DeserializeOwned>(
        &self,
        method: &str,
        params: Value,
    ) -> Result<T, AnchorError> {
        let error = match self.rpc.call(method, params).await {
            Err(error @ AnchorError::Refused { .. }) => error,
            other => return other,
        };
        let text = error.to_string().to_lowercase();
        let balance = self.rpc.call::<U256>("eth_getBalance", json!([self.owner, "latest"]));
        if ["insufficient funds", "insufficientfunds", "account balance"]
            .iter()
            .any(|phrase| text.contains(phrase))
            || balance.await.is_ok_and(|balance| balance.is_zero())
        {
            return Err(AnchorError::Unfunded { account: format!("{:#x}", self.owner) });
        }
        Err(error)
    }

    pub(crate) async fn send(&self, raw: &[u8]) -> Result<(), AnchorError> {
        let raw = Bytes::copy_from_slice(raw);
        match self.paid_call::<B256>("eth_sendRawTransaction", json!([raw])).await {
            Err(error) if says(&error, &KNOWN) => Ok(()),
            result => result.map(drop),
        }
    }
}

/// Returns whether a node has refused a request with any of these words. Its codes do not tell why.
pub(crate) fn says(error: &AnchorError, words: &[&str]) -> bool {
    let AnchorError::Refused { reason, .. } = error else { return false };
    words.iter().any(|it| reason.to_lowercase().contains(it))
}

/// Formats a block number for JSON-RPC.
pub(crate) fn tag(number: u64) -> String {
    format!("{number:#x}")
}
