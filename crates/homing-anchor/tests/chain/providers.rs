//! The limits and quirks of hosted providers, and chains other than Ethereum.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use homing_anchor::evm::{EvmConfig, Mode};
use homing_anchor::limits::IDLE_INTERVAL;
use homing_anchor::{AnchorError, DeferralReason};
use homing_testing::anvil::{Anvil, binary, number};
use serde_json::{Value, json};

use crate::chain::proxy::{Proxy, Quirk};
use crate::chain::worker::{Worker, assert_numbers, config, contract, gas, updates};

struct Fixture {
    chain: Anvil,
    dir: tempfile::TempDir,
    config: EvmConfig,
}

impl Fixture {
    async fn start(flags: &[&str]) -> Option<Self> {
        let chain = Anvil::start_with(&binary("chain providers")?, flags);
        let dir = tempfile::tempdir().unwrap();
        let contract = contract(&chain, dir.path()).await;
        let config = config(&chain.url(), contract, dir.path(), Mode::Update { batch: 2 });
        Some(Self { chain, dir, config })
    }

    /// Returns a worker that has `count` updates to anchor through a provider with this quirk.
    async fn worker(&self, journal: &str, count: u64, quirk: Quirk) -> Worker {
        let rpc_url = Proxy::with_quirk(self.chain.port(), quirk).await.url();
        let mut worker = Worker::new(
            EvmConfig { rpc_url, ..self.config.clone() },
            &self.dir.path().join(journal),
        );
        worker.journal.enqueue_updates(0, &updates(0, count), worker.now_ms).unwrap();
        worker
    }

    async fn anchor(&self, journal: &str, count: u64, quirk: Quirk) -> Worker {
        let mut worker = self.worker(journal, count, quirk).await;
        worker.finish(&self.chain, false).await;
        assert_numbers(&self.chain, self.config.contract, count).await;
        assert!(worker.journal.evidence_of_update(0).unwrap().is_some());
        worker
    }
}

fn honest() -> Quirk {
    Arc::new(|_, _| None)
}

#[tokio::test]
async fn a_free_plan_without_old_state_or_block_receipts_recovers_a_lost_journal() {
    let Some(fixture) = Fixture::start(&[]).await else { return };
    fixture.anchor("a.db", 4, honest()).await;
    fixture.chain.mine(40);
    let free_plan = |method: &str, params: &Value| {
        let is_refused = match method {
            "eth_getLogs" => number(&params[0]["toBlock"]) - number(&params[0]["fromBlock"]) >= 5,
            "eth_getTransactionCount" => params[1] != "pending" && number(&params[1]) < 30,
            _ => matches!(method, "eth_getBlockReceipts" | "eth_maxPriorityFeePerGas"),
        };
        is_refused.then(|| json!({ "error": { "code": -32600, "message": "upgrade your plan" } }))
    };
    let mut worker = fixture.anchor("b.db", 8, Arc::new(free_plan)).await;
    assert_eq!(worker.round().await.unwrap().again, IDLE_INTERVAL);
}

#[tokio::test]
async fn missing_events_cause_no_second_payment() {
    let Some(fixture) = Fixture::start(&[]).await else { return };
    let no_events: Quirk =
        Arc::new(|method, _| (method == "eth_getLogs").then(|| json!({ "result": [] })));
    fixture.anchor("a.db", 4, no_events.clone()).await;
    fixture.anchor("b.db", 8, no_events).await;
}

#[tokio::test]
async fn a_syncing_or_pruned_node_erases_no_evidence() {
    let Some(fixture) = Fixture::start(&[]).await else { return };
    fixture.anchor("a.db", 4, honest()).await;
    for (head, held) in [("0x1", Some(DeferralReason::NodeBehind)), ("latest", None)] {
        let head = fixture.chain.ask("eth_getBlockByNumber", json!([head, false]));
        let quirk = move |method: &str, params: &Value| {
            (method == "eth_getBlockByNumber")
                .then(|| json!({ "result": (params[0] == "latest").then_some(&head) }))
        };
        let mut worker = fixture.worker("a.db", 4, Arc::new(quirk)).await;
        let round = worker.round().await.unwrap();
        assert_eq!((round.removed, round.sent, round.held), (0, 0, held));
        assert_eq!(worker.journal.waiting(false).unwrap().anchored, 4);
    }
}

#[tokio::test]
async fn moving_to_another_chain_keeps_the_evidence_and_continues() {
    let Some(old) = Fixture::start(&[]).await else { return };
    let evidence = old.anchor("a.db", 4, honest()).await.journal.evidence_of_update(3).unwrap();
    let mut new = Fixture::start(&[]).await.unwrap();
    new.chain.ask("anvil_setChainId", json!([7]));
    (new.config.chain_id, new.config.key, new.dir) = (7, old.config.key, old.dir);
    let mut worker = new.worker("a.db", 6, honest()).await;
    worker.finish(&new.chain, false).await;
    assert_eq!(worker.journal.evidence_of_update(3).unwrap(), evidence);
    let waiting = worker.journal.waiting(false).unwrap();
    assert_eq!((waiting.sent, waiting.removed), (3, 0));
}

#[tokio::test]
async fn a_block_with_an_op_stack_deposit_yields_evidence() {
    let Some(fixture) = Fixture::start(&["--optimism"]).await else { return };
    let chain = &fixture.chain;
    chain.ask("evm_setAutomine", json!([false]));
    let from = chain.ask("eth_accounts", json!([]))[1].clone();
    let deposit = json!([{
        "type": "0x7e", "from": from, "to": from, "gas": "0x5208", "value": "0x0", "mint": "0x0",
        "sourceHash": format!("0x{}", "11".repeat(32)), "isSystemTx": false,
    }]);
    chain.ask("eth_sendTransaction", deposit);
    let worker = fixture.anchor("a.db", 1, honest()).await;
    let receipts = chain.ask("eth_getBlockReceipts", json!(["0x2"]));
    let receipts = receipts.as_array().unwrap();
    assert!(
        receipts.len() == 2 && receipts.iter().any(|r| r["depositReceiptVersion"] == "0x1"),
        "{receipts:?}"
    );
    let evidence = worker.journal.evidence_of_update(0).unwrap().unwrap();
    evidence.confirm_update(crate::chain::worker::ORIGIN, 0, &updates(0, 1)[0]).unwrap();
}

fn error(message: &str) -> Value {
    json!({ "error": { "code": -32000, "message": message } })
}

#[tokio::test]
async fn a_passing_error_ends_no_round() {
    let Some(fixture) = Fixture::start(&[]).await else { return };
    let calls = AtomicUsize::new(0);
    let quirk = move |_: &str, _: &Value| {
        (calls.fetch_add(1, Ordering::Relaxed) % 7 == 3)
            .then(|| error("transaction indexing is in progress"))
    };
    fixture.anchor("a.db", 2, Arc::new(quirk)).await;
}

#[tokio::test]
async fn a_batch_shrinks_to_what_the_node_takes() {
    let Some(mut fixture) = Fixture::start(&[]).await else { return };
    fixture.config.mode = Mode::Update { batch: 1_000 };
    let quirk = |method: &str, params: &Value| {
        let is_large = method == "eth_sendRawTransaction" && params[0].as_str()?.len() > 2 * 32_768;
        is_large.then(|| error("oversized data"))
    };
    fixture.anchor("a.db", 830, Arc::new(quirk)).await;
    assert_eq!(gas(&fixture.chain, fixture.config.contract).await.1, 7, "125 in each");
}

#[tokio::test]
async fn no_fee_builds_on_a_transaction_that_the_node_has_not_accepted() {
    let Some(fixture) = Fixture::start(&[]).await else { return };
    let refuses = |method: &str, _: &Value| {
        (method == "eth_sendRawTransaction").then(|| error("insufficient funds"))
    };
    let mut worker = fixture.worker("a.db", 1, Arc::new(refuses)).await;
    let mut fees = Vec::new();
    for _ in 0..20 {
        worker.now_ms += 240_000;
        assert_matches!(worker.round().await, Err(AnchorError::Unfunded { .. }));
        fees.push(worker.journal.sent(1).unwrap().unwrap().fee);
    }
    assert_eq!(fees, [fees[0]; 20]);
}

#[tokio::test]
async fn a_stuck_transaction_is_replaced_although_the_node_does_not_show_it() {
    let Some(fixture) = Fixture::start(&[]).await else { return };
    fixture.chain.ask("evm_setAutomine", json!([false]));
    let private = |method: &str, _: &Value| {
        (method == "eth_getTransactionByHash").then(|| json!({ "result": null }))
    };
    let mut worker = fixture.worker("a.db", 1, Arc::new(private)).await;
    let mut tips = Vec::new();
    for _ in 0..2 {
        worker.round().await.unwrap();
        tips.push(worker.journal.sent(1).unwrap().unwrap().priority);
        worker.now_ms += 240_000;
    }
    assert!(tips[1] > tips[0] * 11 / 10, "{tips:?}");
    worker.finish(&fixture.chain, false).await;
    assert_numbers(&fixture.chain, fixture.config.contract, 1).await;
}
