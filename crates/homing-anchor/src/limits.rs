//! Limits for anchoring.

use std::time::Duration;

/// Maximum updates per transaction. Each takes 160 bytes, and geth takes 128 KiB (`txMaxSize`).
pub const UPDATES_PER_TRANSACTION_MAX: usize = 500;

/// How long a round repeats a request that has met a passing error. The next round goes on anyway.
pub const ROUND_PATIENCE: Duration = Duration::from_secs(15);

/// The same for a check or a deployment, which would have to start again.
pub const COMMAND_PATIENCE: Duration = Duration::from_secs(120);

/// How far the clock that dates a log may be ahead of the chain's, besides what can be measured.
pub const CLOCK_MARGIN: Duration = Duration::from_secs(15 * 60);

/// How many blocks one of a provider's nodes may be behind the others.
pub const LAG_BLOCKS_MAX: u64 = 256;

/// A replacement offers at most this multiple of the chain's fee, because more would not help.
pub const FEE_FACTOR_MAX: u128 = 2;

/// Maximum pending updates, enough for a year at 1.9 per minute. Further ones are rejected.
pub const UPDATES_WAITING_MAX: u64 = 1_000_000;

/// Maximum evidence size. A receipt with 1,000 updates, as 0.4.0 sent, takes 400 kB, and a token 1 to 8 kB.
pub const EVIDENCE_BYTES_MAX: usize = 2 << 20;

/// Maximum nodes in a receipt proof. Eight nodes and a leaf cover 16^8 receipts.
pub const PROOF_NODES_MAX: usize = 16;

/// Maximum size of a JSON-RPC response. The receipts of a full block take a few MB.
pub const RPC_ANSWER_BYTES_MAX: usize = 32 << 20;

/// Maximum size of a time-stamp response, including certificates.
pub const TSA_ANSWER_BYTES_MAX: usize = 64 << 10;

/// The timeout of one request to a chain node or an authority.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);

/// The first `eth_getLogs` range tried, in blocks. It is halved until the provider accepts it.
pub const LOG_BLOCKS_MAX: u64 = 10_000;

/// Maximum `eth_getLogs` calls per round; the scan resumes in the next round.
pub const LOG_CALLS_PER_ROUND_MAX: usize = 100;

/// Maximum events that an auditor's search collects, about 250 bytes each.
pub const RECORDS_MAX: usize = 1_000_000;

/// Maximum unknown transactions to locate by nonce. Beyond that, logs are scanned.
pub const BISECTED_TRANSACTIONS_MAX: u64 = 16;

/// Maximum receipts per block to fetch one by one from providers without `eth_getBlockReceipts`.
pub const SINGLE_RECEIPTS_MAX: usize = 4_096;

/// The interval between chain checks while there is nothing to anchor.
pub const IDLE_INTERVAL: Duration = Duration::from_secs(3_600);

/// Maximum size of a witness's response, which may hold several ML-DSA signatures.
pub const WITNESS_ANSWER_BYTES_MAX: usize = 128 << 10;

/// Unconfirmed marks processed per round.
pub const OPEN_MARKS_PER_ROUND_MAX: usize = 500;

/// Replacement transactions remembered per nonce; older ones are forgotten.
pub const REPLACEMENTS_KEPT_MAX: usize = 32;

/// Maximum size of a key, keystore or passphrase file.
pub const SECRET_BYTES_MAX: u64 = 16 << 10;

/// The length to which a service's error message is truncated.
pub const REASON_CHARS_MAX: usize = 200;

const _: () = assert!(UPDATES_PER_TRANSACTION_MAX * 2_000 <= EVIDENCE_BYTES_MAX);
