//! Anchors an audit log with a third party, so that its owner cannot rewrite it unnoticed.
//!
//! ```text
//! audit log ─► Journal ─► Anchor::round ─► EVM contract or RFC 3161 authority
//!                 └─► Evidence ─► offline verification ─► Finding
//! ```
//! A **point** is a checkpoint. The latest covers all earlier entries, so at most one is pending.
//! An **update** is one change of a reference; updates are numbered from 0 and anchored once each,
//! in order. A **mark** is an anchor that has been observed.
//!
//! A mark is confirmed when its block is final or its token is verified. The chain is the source of
//! truth, and the journal records what may have been sent. The log's formats are in `homing-core`;
//! the daemon schedules rounds.

pub mod evm;

mod evidence;
mod http;
mod journal;
pub mod limits;
mod secret;
pub mod tsa;
pub mod witness;

use std::time::Duration;

use async_trait::async_trait;

pub use evidence::{Evidence, EvidenceError, EvmEvidence, TimeStamp, VerifiedAnchor};
pub use journal::SentTransaction;
pub use journal::{Anchored, Journal, JournalError, JournalStats, Mark, Subject};
pub use secret::{Secret, SecretError};

/// The size and Merkle root of a log (RFC 9162 §2.1.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The number of entries.
    pub size: u64,
    /// Root hash.
    pub root: [u8; 32],
}

/// A reference update in the form that is anchored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Update {
    /// SHA-256 of the previous CID's bytes; zero when there was none.
    pub previous: [u8; 32],
    /// SHA-256 of the new CID's bytes.
    pub current: [u8; 32],
    /// The time claimed by the owner, in Unix milliseconds.
    pub time_ms: u64,
    /// The owner's Ed25519 signature.
    pub signature: [u8; 64],
}

/// An event of the contract, as a chain node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainRecord {
    /// The account that sent it.
    pub account: [u8; 20],
    /// The [`origin_hash`] of its log.
    pub origin: [u8; 32],
    /// The checkpoint, or the number of the update.
    pub subject: Subject,
    /// The contents of an update.
    pub update: Option<Update>,
    /// The number of its block.
    pub block: u64,
    /// Whether that block is final.
    pub is_final: bool,
}

/// Returns the SHA-256 of an origin line, which identifies the log in transactions.
#[must_use]
pub fn origin_hash(origin: &str) -> [u8; 32] {
    use sha2::{Digest, Sha256};
    Sha256::digest(origin.as_bytes()).into()
}

/// The entry of a log in the list of its agent's logs.
///
/// The list is made of checkpoints of an origin of its own, so it needs no other contract, and a
/// verifier that does not know it is not disturbed. Each has a log's [`origin_hash`] as its root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogListing {
    /// The [`origin_hash`] of the list.
    pub list: [u8; 32],
    /// When the log began, in Unix milliseconds. It is the checkpoint's size, unless that has to be
    /// larger for the contract to take it.
    pub begun_ms: u64,
}

impl LogListing {
    /// Reads an origin line such as `homing.audit/NODE_ID/BEGUN`.
    #[must_use]
    pub fn of(origin: &str) -> Option<Self> {
        let (agent, begun) =
            origin.rsplit_once('/').filter(|_| origin.starts_with("homing.audit/"))?;
        Some(Self { list: origin_hash(agent), begun_ms: begun.parse().ok()? })
    }
}

/// The result of one round.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// Marks that became final.
    pub confirmed: usize,
    /// Marks that were lost in a reorg.
    pub removed: usize,
    /// Transactions or requests sent.
    pub sent: usize,
    /// Whether something is due that has to wait for the transaction in flight.
    pub has_more: bool,
    /// The reason why pending work was not sent, if any.
    pub held: Option<DeferralReason>,
    /// The suggested delay before the next round; zero if more work is ready.
    pub again: Duration,
}

/// The reason why sending is deferred even though the service is reachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeferralReason {
    /// The gas price exceeds `max_fee_gwei`.
    Fee {
        /// The current price, in wei per gas.
        asked: u128,
        /// The configured limit, in wei per gas.
        ceiling: u128,
    },
    /// The account has a pending transaction that is not in the journal.
    ForeignTransaction,
    /// Past events are still being read.
    Reading,
    /// The chain node has not reached a block that is known to contain an anchor.
    NodeBehind,
    /// The logs of earlier hosts, whose updates go first, are still being fetched.
    EarlierLogs,
}

impl std::fmt::Display for DeferralReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Fee { asked, ceiling } => {
                write!(
                    f,
                    "the gas price is {asked} wei, but `audit.anchor.max_fee_gwei` allows only {ceiling} wei"
                )
            }
            Self::ForeignTransaction => {
                f.write_str("another transaction from this account is pending")
            }
            Self::NodeBehind => f.write_str(
                "the chain node lacks a block with an earlier anchor: it is still syncing, or its chain was reset",
            ),
            Self::EarlierLogs => {
                f.write_str("the logs of earlier hosts have not arrived from the log keeper yet")
            }
            Self::Reading => f.write_str("still searching the chain for this log's earlier anchors"),
        }
    }
}

/// An external service that anchors a log.
#[async_trait]
pub trait Anchor: Send {
    /// Returns `evm` or `rfc3161`.
    fn kind(&self) -> &'static str;

    /// Returns the same anchor for the earlier log `origin`, without loading its key again.
    fn for_log(&self, origin: &str) -> Box<dyn Anchor>;

    /// Settles earlier requests, then sends pending work. A round can fail or be cancelled at any
    /// point without losing work.
    ///
    /// # Errors
    /// [`AnchorError`].
    async fn round(&mut self, journal: &mut Journal, now_ms: u64) -> Result<Round, AnchorError>;
}

/// An error that ended a round.
#[derive(Debug, thiserror::Error)]
pub enum AnchorError {
    /// The service is unreachable or sent an unusable response.
    #[error("{service} is unavailable: {reason}")]
    Away {
        /// Host of the service.
        service: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The service rejected the request.
    #[error("{service} rejected the request: {reason}")]
    Refused {
        /// Host of the service.
        service: String,
        /// The service's message, truncated.
        reason: String,
    },
    /// The account cannot pay for the transaction.
    #[error("insufficient funds for gas: send the chain's native currency to account {account}")]
    Unfunded {
        /// The address to fund.
        account: String,
    },
    /// A setting is invalid or does not match the service.
    #[error("{0}")]
    Setting(String),
    /// One transaction would take more gas than the configuration allows.
    #[error("the transaction needs {needed} gas, but `audit.anchor.max_gas` is {ceiling}")]
    Gas {
        /// The estimated gas.
        needed: u64,
        /// The configured limit.
        ceiling: u64,
    },
    /// The gas price exceeds `max_fee_gwei`.
    #[error(
        "the gas price is {asked} wei, but `audit.anchor.max_fee_gwei` allows only {ceiling} wei"
    )]
    Fee {
        /// The current price, in wei per gas.
        asked: u128,
        /// The configured limit.
        ceiling: u128,
    },
    /// A transaction was mined but reverted.
    #[error("transaction {hash} reverted")]
    Reverted {
        /// The transaction hash.
        hash: String,
    },
    /// A deployment was sent, and may still succeed.
    #[error("transaction {hash} is not in a block yet; once it is, the contract is at {contract}")]
    Unconfirmed {
        /// The transaction hash.
        hash: String,
        /// The contract's address.
        contract: String,
    },
    /// A different history of this log is anchored.
    #[error("a different root is anchored at size {size}: the log has forked")]
    Fork {
        /// The size at which the roots differ.
        size: u64,
    },
    /// A longer history is anchored, so this log was restored or copied.
    #[error(
        "{anchored} entries are anchored but this log has {own}: it was restored from a backup, \
         or a copy is running"
    )]
    Behind {
        /// The anchored size.
        anchored: u64,
        /// The local size.
        own: u64,
    },
    /// The journal failed; nothing may be sent without it.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The returned evidence is invalid.
    #[error(transparent)]
    Evidence(#[from] EvidenceError),
}
