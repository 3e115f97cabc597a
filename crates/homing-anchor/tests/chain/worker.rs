//! A test worker that runs rounds as the daemon does.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use homing_anchor::evm::{Account, EvmAnchor, EvmConfig, Finality, KeySource, Mode, Terms, deploy};
use homing_anchor::{Anchor, AnchorError, Journal, Point, Round, Update};
use homing_testing::anvil::{Anvil, CHAIN_ID, KEY};
use serde_json::json;
use sha2::{Digest, Sha256};

pub(crate) const ORIGIN: &str = "homing.example/log/1";
pub(crate) const GWEI: u128 = 1_000_000_000;

pub(crate) struct Worker {
    pub(crate) anchor: EvmAnchor,
    pub(crate) journal: Journal,
    /// The worker's clock in milliseconds, advanced by tests.
    pub(crate) now_ms: u64,
}

/// Writes the account's key to a private file.
pub(crate) fn key_file(dir: &Path) -> PathBuf {
    let path = dir.join("account.key");
    std::fs::write(&path, KEY).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).unwrap();
    path
}

pub(crate) async fn contract(chain: &Anvil, dir: &Path) -> [u8; 20] {
    let account = Account::open(&KeySource::File(key_file(dir))).unwrap();
    let terms = Terms { chain_id: CHAIN_ID, max_fee: 100 * GWEI, max_gas: 1_000_000 };
    deploy(&chain.url(), &account, &terms, drop).await.unwrap().contract
}

pub(crate) fn config(url: &str, contract: [u8; 20], dir: &Path, mode: Mode) -> EvmConfig {
    EvmConfig {
        rpc_url: url.into(),
        contract,
        chain_id: CHAIN_ID,
        key: KeySource::File(key_file(dir)),
        mode,
        max_fee: 100 * GWEI,
        max_gas: 16_000_000,
        finality: Finality::Depth(3),
        start_block: 0,
        interval: Duration::ZERO,
        poll: Duration::from_millis(1),
        replace_after: Duration::from_secs(60),
    }
}

impl Worker {
    pub(crate) fn new(config: EvmConfig, journal: &Path) -> Self {
        let anchor = EvmAnchor::new(config, ORIGIN).unwrap();
        Self { anchor, journal: Journal::open(journal, ORIGIN).unwrap(), now_ms: 1_795_000_000_000 }
    }

    pub(crate) async fn round(&mut self) -> Result<Round, AnchorError> {
        self.now_ms += 1;
        self.anchor.round(&mut self.journal, self.now_ms).await
    }

    /// Runs rounds and mines blocks until everything is final.
    pub(crate) async fn finish(&mut self, chain: &Anvil, points: bool) {
        for _ in 0..200_000 {
            let round = self.round().await.unwrap();
            if self.journal.waiting(points).unwrap().entries == 0 {
                return;
            }
            if round.sent == 0 && round.confirmed == 0 {
                chain.mine(1);
            }
        }
        panic!("still waiting: {:?}", self.journal.waiting(points));
    }
}

/// Returns the log's root at `size`.
pub(crate) fn point(size: u64) -> Point {
    Point { size, root: Sha256::digest(size.to_be_bytes()).into() }
}

/// Builds an update with realistic digests, because zero bytes cost less gas.
pub(crate) fn update(number: u64) -> Update {
    let digest = |what: &str, n: u64| -> [u8; 32] { Sha256::digest(format!("{what} {n}")).into() };
    let signature = [digest("r", number), digest("s", number)].concat().try_into().unwrap();
    Update {
        previous: digest("cid", number),
        current: digest("cid", number + 1),
        time_ms: 1_795_230_000_000 + number,
        signature,
    }
}

pub(crate) fn updates(first: u64, count: u64) -> Vec<Update> {
    (first..first + count).map(update).collect()
}

/// Returns the total gas and the count of transactions to `contract`.
pub(crate) async fn gas(chain: &Anvil, contract: [u8; 20]) -> (u64, u64) {
    let wanted = format!("0x{}", data_encoding::HEXLOWER.encode(&contract));
    let (mut gas, mut count) = (0, 0);
    for block in 0..=chain.height() {
        let receipts = chain.ask("eth_getBlockReceipts", json!([format!("{block:#x}")]));
        for receipt in receipts.as_array().into_iter().flatten() {
            if receipt["to"] == json!(wanted) {
                gas += homing_testing::anvil::number(&receipt["gasUsed"]);
                count += 1;
            }
        }
    }
    (gas, count)
}

/// Returns the update numbers on the chain, in order.
async fn numbers(chain: &Anvil, contract: [u8; 20]) -> Vec<u64> {
    let address = format!("0x{}", data_encoding::HEXLOWER.encode(&contract));
    let filter = json!([{ "address": address, "fromBlock": "0x0", "toBlock": "latest" }]);
    let logs = chain.ask("eth_getLogs", filter);
    let topics = logs.as_array().unwrap().iter().filter_map(|log| log["topics"].get(3).cloned());
    topics.map(|topic| number_of_word(&topic)).collect()
}

/// Returns the checkpoint sizes on the chain, in order.
pub(crate) async fn sizes(chain: &Anvil, contract: [u8; 20]) -> Vec<u64> {
    let address = format!("0x{}", data_encoding::HEXLOWER.encode(&contract));
    let filter = json!([{ "address": address, "fromBlock": "0x0", "toBlock": "latest" }]);
    let logs = chain.ask("eth_getLogs", filter);
    let words =
        logs.as_array().unwrap().iter().map(|log| json!(log["data"].as_str().unwrap()[..66]));
    words.map(|word| number_of_word(&word)).collect()
}

fn number_of_word(word: &serde_json::Value) -> u64 {
    u64::from_str_radix(&word.as_str().unwrap()[50..], 16).unwrap()
}

/// Asserts that the chain has updates `0..count`, each once and in order.
pub(crate) async fn assert_numbers(chain: &Anvil, contract: [u8; 20], count: u64) {
    let found = numbers(chain, contract).await;
    let wrong = found.iter().zip(0..).find(|(number, at)| *number != at);
    assert_eq!((found.len() as u64, wrong), (count, None), "each once and in order");
}
