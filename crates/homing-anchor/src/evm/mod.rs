//! Anchors a log on an EVM chain, with one account and one transaction at a time.
//!
//! A round removes anchors lost in a reorg, discovers new ones, builds evidence for final ones, and
//! then sends, resends or replaces the next transaction.
//!
//! **The nonce acts as a lock.** The pending work and the nonce are read at the same block, and the
//! chain accepts one transaction per nonce. Workers that share an account or restart after a crash
//! therefore cannot anchor anything twice. The contract also rejects repeated checkpoints. After a
//! reorg, a nonce is reused for the same updates.
//!
//! **An agent lists its logs.** Before a log's first anchor, one more checkpoint names it under an
//! origin that all logs of the agent share ([`LogListing`]). A verifier thus finds a later host.
//!
//! An anchor is confirmed once its block is `finalized` or has reached the configured depth. See
//! the Ethereum Execution APIs, EIP-155, EIP-1559 and EIP-2718.

mod chain;
mod choice;
mod contract;
mod deploy;
mod discovery;
mod online;
mod receipt;
mod round;
mod rpc;
mod send;
mod signer;

use std::time::Duration;

use alloy_primitives::Address;

pub use contract::{ContractEvent, creation_code, decode_event, deployed_code};
pub use deploy::{Deployed, Terms, deploy};
pub use online::{BlockStatus, Search, block_status};
pub(crate) use receipt::confirm;
pub use signer::{Account, KeySource};

use crate::limits::{LOG_BLOCKS_MAX, UPDATES_PER_TRANSACTION_MAX};
use crate::{AnchorError, LogListing, origin_hash};
use chain::Chain;
use rpc::{Caller, Rpc};

/// The kind of data to anchor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The latest checkpoint, which covers all earlier entries.
    Checkpoint,
    /// That too, and every reference update as a separate event.
    Update {
        /// The maximum number of updates per transaction. More than 500 are never sent.
        batch: usize,
    },
}

/// The rule for treating a block as final.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finality {
    /// The chain's `finalized` block tag.
    Finalized,
    /// A number of confirmations, for chains without that tag.
    Depth(u64),
}

/// The settings of this anchor.
#[derive(Clone, Debug)]
pub struct EvmConfig {
    /// JSON-RPC endpoint of a node.
    pub rpc_url: String,
    /// The contract's address.
    pub contract: [u8; 20],
    /// The expected chain ID.
    pub chain_id: u64,
    /// The account's key.
    pub key: KeySource,
    /// The kind of data to anchor.
    pub mode: Mode,
    /// The maximum fee, in wei per gas.
    pub max_fee: u128,
    /// The gas limit per transaction.
    pub max_gas: u64,
    /// The rule for treating a block as final.
    pub finality: Finality,
    /// A block before which nothing is searched, even if the log is older.
    pub start_block: u64,
    /// The pause after everything that waited has been sent.
    pub interval: Duration,
    /// The polling interval while a transaction is pending.
    pub poll: Duration,
    /// How long a transaction may stay pending before its fee is raised.
    pub replace_after: Duration,
}

/// A contract on a chain, and the account that writes to it.
#[derive(Debug)]
pub struct EvmAnchor {
    chain: Chain,
    account: Account,
    config: EvmConfig,
    /// When the log began, and what lists the logs of its agent.
    listing: Option<LogListing>,
    /// Whether the log is that of an earlier host, and so grows no more.
    has_ended: bool,
    /// The most updates in one transaction, which shrinks if the node refuses the size.
    batch: u64,
    /// Whether the chain ID and the contract have been checked.
    is_checked: bool,
    /// When a pending transaction that is not in the journal was first seen.
    foreign_since_ms: Option<u64>,
    /// The height at which a journaled nonce was first found used without a receipt.
    unexplained: Option<u64>,
    /// The largest `eth_getLogs` range that the provider has not rejected.
    log_range: u64,
    /// The last block covered by a log scan that spans several rounds.
    scanned: u64,
}

impl EvmAnchor {
    /// Loads the key without contacting the chain.
    ///
    /// # Errors
    /// [`AnchorError::Setting`].
    pub fn new(config: EvmConfig, origin: &str) -> Result<Self, AnchorError> {
        let account = Account::open(&config.key)?;
        let chain = Chain {
            rpc: Rpc::new(&config.rpc_url, Caller::Round)?,
            contract: Address::from(config.contract),
            owner: account.address(),
            origin: origin_hash(origin).into(),
        };
        Ok(Self::on(chain, account, config, origin))
    }

    fn on(chain: Chain, account: Account, config: EvmConfig, origin: &str) -> Self {
        Self {
            listing: LogListing::of(origin),
            has_ended: false,
            batch: match config.mode {
                Mode::Checkpoint => 0,
                Mode::Update { batch } => batch.clamp(1, UPDATES_PER_TRANSACTION_MAX) as u64,
            },
            chain,
            account,
            config,
            is_checked: false,
            foreign_since_ms: None,
            unexplained: None,
            log_range: LOG_BLOCKS_MAX,
            scanned: 0,
        }
    }

    /// Returns the account's address.
    #[must_use]
    pub fn owner(&self) -> [u8; 20] {
        self.chain.owner.into_array()
    }
}
