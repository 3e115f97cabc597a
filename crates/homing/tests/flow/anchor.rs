//! Anchors a daemon's log on anvil and verifies the proofs as an outside auditor.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use homing_testing::anvil::{self, Anvil, KEY};
use homing_testing::until;
use serde_json::{Value, json};

use crate::flow::audit::reports;
use crate::support::{Home, relay};

/// The gas needed to deploy `contracts/HomingAnchor.json`; see docs/figures.md.
const DEPLOY_GAS: u64 = 304_779;

/// [`KEY`] as a Web3 keystore, written by `eth-account` 0.14.
const KEYSTORE: &str = include_str!("keystore.json");
const PASSPHRASE: &str = "correct horse";

/// Starts a chain, or reports a skipped test.
fn start_chain(test: &str) -> Option<Anvil> {
    Some(Anvil::start(&anvil::binary(test)?))
}

/// Writes a file with the given mode and returns its path.
fn file(path: &Path, text: &str, mode: u32) -> String {
    std::fs::write(path, text).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Returns a distinct CID for each `n`.
fn cid(n: usize) -> String {
    format!("bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyk{}", ["u", "e", "a", "q"][n])
}

fn set(home: &Home, settings: &[(&str, &str)]) {
    for (key, value) in settings {
        home.json(&["config", "set", &format!("audit.anchor.{key}"), value]);
    }
}

/// Sets all anchor settings except the account and the contract.
fn configure(home: &Home, chain: &Anvil) {
    set(
        home,
        &[
            ("kind", "evm"),
            ("url", &chain.url()),
            ("chain_id", "31337"),
            ("confirmations", "2"),
            ("interval", "1s"),
        ],
    );
}

/// Deploys the contract and stores its address in the home's settings.
fn deploy(home: &Home) -> String {
    let deployed = home.json(&["audit", "anchor", "deploy"]);
    assert_eq!(deployed["schema"], "homing.audit_contract/v1");
    assert_eq!(deployed["gas"], DEPLOY_GAS, "{deployed}");
    let contract = deployed["contract"].as_str().unwrap().to_owned();
    set(home, &[("contract", &contract)]);
    contract
}

fn run_daemon(home: &mut Home, relay: &str) {
    home.start(&["--hostname", "owner", "--listen", "127.0.0.1:0", "--relay", relay]);
}

/// Mines blocks until everything is anchored and final.
fn until_anchored(home: &Home, chain: &Anvil, least: u64) -> Value {
    until("the log is anchored", || {
        chain.mine(1);
        let status = home.json(&["audit", "anchor", "status"]);
        if status["waiting"] == 0 && status["anchored"].as_u64() >= Some(least) {
            return Ok(status);
        }
        Err((status, home.run(&["status"]).stdout))
    })
}

fn prove(home: &Home, id: u64, name: &str) -> String {
    let proof = home.path(name).to_str().unwrap().to_owned();
    home.json(&["audit", "prove", &id.to_string(), "--to", &proof]);
    proof
}

#[test]
fn bad_settings_are_reported_before_anything_is_sent() {
    let Some(chain) = start_chain("anchor settings") else { return };
    let home = Home::new();
    let refused = |code: &str, words: &str| {
        let error = home.failure(&["audit", "anchor", "deploy"]);
        assert_eq!(error["code"], code, "{error}");
        assert!(error.to_string().contains(words), "{words}: {error}");
    };
    refused("config_invalid", "audit.anchor.kind");
    set(&home, &[("kind", "evm")]);
    refused("config_invalid", "audit.anchor.url");
    set(&home, &[("url", "http://127.0.0.1:1")]);
    refused("config_invalid", "audit.anchor.chain_id");
    set(&home, &[("chain_id", "31338")]);
    refused("config_invalid", "audit.anchor.key_file or audit.anchor.keystore");
    let open = file(&home.path("open.key"), KEY, 0o644);
    set(&home, &[("key_file", &open)]);
    refused("config_invalid", "its mode to 600");
    let key = file(&home.path("account.key"), &format!("\u{feff}{KEY}\r\n"), 0o600);
    set(&home, &[("key_file", &key)]);
    refused("peer_offline", "127.0.0.1:1");
    set(&home, &[("url", &chain.url())]);
    refused("config_invalid", "the node is on chain 31337, but `audit.anchor.chain_id` is 31338");
    set(&home, &[("chain_id", "31337"), ("max_gas", "100000")]);
    refused("limit_reached", "needs 304779 gas");
    set(&home, &[("max_gas", "1000000")]);
    // An unfunded account.
    let poor = file(&home.path("poor.key"), &"17".repeat(32), 0o600);
    set(&home, &[("key_file", &poor)]);
    refused("agent_failed", "nsufficient funds");
    refused("agent_failed", "to account 0x");
    set(&home, &[("key_file", &key)]);
    // There is no log to anchor yet.
    assert_eq!(home.failure(&["audit", "anchor", "now"])["code"], "not_found");
    deploy(&home);
    refused("already_exists", "0x");
}

#[test]
fn a_daemon_anchors_with_a_keystore_and_an_auditor_needs_the_proof_alone() {
    let Some(chain) = start_chain("a daemon that anchors") else { return };
    let (_relay, url) = relay();
    let mut owner = Home::new();
    configure(&owner, &chain);
    let keystore = file(&owner.path("keystore.json"), &format!("\u{feff}{KEYSTORE}"), 0o600);
    let wrong = file(&owner.path("wrong"), "another horse", 0o600);
    let passphrase = file(&owner.path("passphrase"), &format!("{PASSPHRASE}\n"), 0o600);
    set(&owner, &[("keystore", &keystore)]);
    let error = owner.failure(&["audit", "anchor", "deploy"]);
    assert!(error.to_string().contains("audit.anchor.passphrase_file is not set"), "{error}");
    set(&owner, &[("passphrase_file", &wrong)]);
    let error = owner.failure(&["audit", "anchor", "deploy"]);
    assert_eq!(error["code"], "config_invalid", "{error}");
    assert!(!error.to_string().contains("another horse"), "{error}");
    set(&owner, &[("passphrase_file", &passphrase)]);
    let contract = deploy(&owner);

    // The journal cannot be opened at first.
    std::fs::create_dir(owner.path("anchor-evm.db")).unwrap();
    run_daemon(&mut owner, &url);
    until("the health item", || reports(&owner, "anchor_off"));
    std::fs::remove_dir(owner.path("anchor-evm.db")).unwrap();
    until("the health item to clear", || !reports(&owner, "anchor_off"));
    (0..3).for_each(|n| drop(owner.json(&["publish", "planner/checkpoint", &cid(n)])));
    let listed = owner.json(&["audit", "log", "--kind", "reference"]);
    let updates: Vec<u64> = listed["entries"]
        .as_array()
        .unwrap()
        .iter()
        .map(|e| e["index"].as_u64().unwrap())
        .collect();
    assert_eq!(updates.len(), 3, "{listed}");
    let status = until_anchored(&owner, &chain, updates[2] + 1);
    assert_eq!((&status["duplicates"], &status["reverted"]), (&0.into(), &0.into()), "{status}");
    let proof = prove(&owner, updates[1], "update.json");
    owner.kill();

    // An auditor: another home, no daemon, no network.
    let auditor = Home::new();
    let verified = auditor.json(&["verify", &proof]);
    let anchor = &verified["anchors"][0];
    assert_eq!((&anchor["type"], &verified["owner"]), (&"evm".into(), &owner.node_id().into()));
    let by = anchor["by"].as_str().unwrap();
    assert!(by.contains("chain 31337") && by.contains(&contract), "{verified}");
    assert_eq!(verified["entry"]["fact"]["value"], format!("/ipfs/{}", cid(1)));
    // The contract's address, and a node of the auditor's choice.
    let rpc = chain.url();
    let online = ["verify", &proof, "--rpc", &rpc, "--contract", &contract];
    let checked = auditor.json(&online)["anchors"][0]["checked"].as_str().unwrap().to_owned();
    assert!(checked.starts_with("on its chain"), "{checked}");
    let other = format!("0x{}", "07".repeat(20));
    let error = auditor.failure(&["verify", &proof, "--rpc", &rpc, "--contract", &other]);
    assert_eq!(error["code"], "audit_chain_broken", "{error}");
    let elsewhere = start_chain("another chain").unwrap();
    let error =
        auditor.failure(&["verify", &proof, "--rpc", &elsewhere.url(), "--contract", &contract]);
    assert_eq!(error["code"], "audit_chain_broken", "{error}");
    drop(chain);
    assert_eq!(auditor.failure(&online)["code"], "peer_offline");
    assert_eq!(auditor.json(&["verify", &proof])["anchors"][0]["type"], "evm");
}

#[test]
fn update_mode_anchors_without_a_daemon() {
    let Some(chain) = start_chain("update mode and `anchor now`") else { return };
    let (_relay, url) = relay();
    let mut owner = Home::new();
    configure(&owner, &chain);
    let key = file(&owner.path("account.key"), KEY, 0o600);
    set(&owner, &[("key_file", &key), ("mode", "update")]);
    deploy(&owner);
    // The daemon cannot anchor because its chain URL is unreachable.
    set(&owner, &[("url", "http://127.0.0.1:1")]);
    run_daemon(&mut owner, &url);
    (0..2).for_each(|n| drop(owner.json(&["publish", "planner/checkpoint", &cid(n)])));
    owner.kill();
    let away = owner.failure(&["audit", "anchor", "now"]);
    assert_eq!((&away["code"], &away["exit"]), (&"peer_offline".into(), &7.into()), "{away}");
    let status = owner.json(&["audit", "anchor", "status"]);
    assert_eq!((&status["waiting"], &status["anchored"]), (&2.into(), &0.into()), "{status}");

    set(&owner, &[("url", &chain.url())]);
    let sent = owner.json(&["audit", "anchor", "now"]);
    assert_eq!(sent["mode"], "update");
    assert!(sent["sent"].as_u64() >= Some(1), "{sent}");
    let late = owner.failure(&["audit", "anchor", "now", "--wait", "1s"]);
    assert_eq!((&late["code"], &late["exit"]), (&"timeout".into(), &6.into()), "{late}");
    let done = std::thread::scope(|scope| {
        let waiter = scope.spawn(|| owner.json(&["audit", "anchor", "now", "--wait", "2m"]));
        while !waiter.is_finished() {
            chain.mine(1);
            std::thread::sleep(Duration::from_millis(200));
        }
        waiter.join().unwrap()
    });
    assert_eq!((&done["waiting"], &done["anchored"]), (&0.into(), &2.into()), "{done}");
    assert_eq!(owner.json(&["audit", "anchor", "now"])["anchored"], 2, "nothing waits");
    let listed = owner.json(&["audit", "log", "--kind", "reference"]);
    for entry in listed["entries"].as_array().unwrap() {
        let proof = prove(&owner, entry["index"].as_u64().unwrap(), "update.json");
        let verified = owner.json(&["verify", &proof]);
        assert_eq!(verified["anchors"][0]["type"], "evm", "{verified}");
    }
}

/// Starts an agent that anchors each update, and has begun an interval that outlasts the test.
fn pausing_publisher(chain: &Anvil, relay: &str, backlog: usize) -> Home {
    let mut owner = Home::new();
    run_daemon(&mut owner, relay);
    (0..backlog).for_each(|n| drop(owner.json(&["publish", "model", &format!("/step/{n}")])));
    owner.kill();
    configure(&owner, chain);
    let key = file(&owner.path("account.key"), KEY, 0o600);
    set(&owner, &[("key_file", &key), ("mode", "update"), ("interval", "12h"), ("batch", "2")]);
    deploy(&owner);
    run_daemon(&mut owner, relay);
    until("the backlog is on the chain", || events(chain) == backlog);
    // A restarted agent logs nothing until it has given its witnesses time to answer.
    until("the log has resumed", || !owner.path("audit/pending").exists());
    owner
}

fn events(chain: &Anvil) -> usize {
    chain.ask("eth_getLogs", json!([{"fromBlock": "0x0"}])).as_array().unwrap().len()
}

#[test]
fn a_backlog_is_sent_in_one_interval_and_a_stop_sends_the_rest() {
    let Some(chain) = start_chain("a backlog of updates") else { return };
    let (_relay, url) = relay();
    let owner = pausing_publisher(&chain, &url, 5);
    (0..3).for_each(|n| drop(owner.json(&["publish", "model", &cid(n)])));
    assert_eq!(events(&chain), 5);
    owner.json(&["down"]);
    until("the last updates are on the chain", || events(&chain) == 8);
}

#[test]
fn a_stop_while_the_chain_is_away_keeps_the_updates() {
    let Some(chain) = start_chain("a stop without the chain") else { return };
    let (_relay, url) = relay();
    let owner = pausing_publisher(&chain, &url, 1);
    until_anchored(&owner, &chain, 1);
    drop(chain);
    owner.json(&["publish", "model", &cid(0)]);
    owner.json(&["down"]);
    assert_eq!(owner.json(&["audit", "anchor", "status"])["waiting"], 1);
}
