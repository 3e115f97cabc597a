//! Anchors a daemon's log on anvil and verifies the proofs as an outside auditor.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use homing_testing::anvil::{self, Anvil, KEY};
use homing_testing::until;
use serde_json::{Value, json};

use crate::flow::audit::reports;
use crate::flow::fleet::{invite, text};
use crate::support::{Home, agent, finished, relay};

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
    let mut forged: Value = serde_json::from_slice(&std::fs::read(&proof).unwrap()).unwrap();
    let block = std::mem::replace(&mut forged["anchors"][0]["body"]["block"], "0".into());
    assert!(text(&anchor["by"]).contains(&format!("in block {} ", text(&block))), "{block}");
    let forged = file(&auditor.path("forged.json"), &forged.to_string(), 0o600);
    assert_eq!(auditor.failure(&["verify", &forged])["code"], "audit_chain_broken");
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
    let moves = owner.json(&["audit", "log", "--kind", "record"]);
    let proof = prove(&owner, moves["entries"][0]["index"].as_u64().unwrap(), "move.json");
    assert_eq!(owner.json(&["verify", &proof])["anchors"][0]["type"], "evm");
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
    owner
}

/// Counts the events of updates, which have their number as a fourth topic.
fn events(chain: &Anvil) -> usize {
    let all = chain.ask("eth_getLogs", json!([{"fromBlock": "0x0"}]));
    all.as_array().unwrap().iter().filter(|event| event["topics"][3].is_string()).count()
}

#[test]
fn a_backlog_is_sent_in_one_interval_and_a_stop_sends_the_rest() {
    let Some(chain) = start_chain("a backlog of updates") else { return };
    let (_relay, url) = relay();
    let owner = pausing_publisher(&chain, &url, 5);
    (0..3).for_each(|n| drop(owner.json(&["publish", "model", &cid(n)])));
    // A restarted log still waits for its witnesses here, unless the machine is very slow.
    assert_eq!(events(&chain), 5);
    owner.json(&["down"]);
    until("the last updates are on the chain", || events(&chain) == 8);
}

#[test]
fn an_update_that_a_restarted_log_holds_back_reaches_the_chain_unasked() {
    let Some(chain) = start_chain("an update after a restart") else { return };
    let (_relay, url) = relay();
    let mut owner = pausing_publisher(&chain, &url, 1);
    until_anchored(&owner, &chain, 1);
    owner.kill();
    set(&owner, &[("interval", "1s")]);
    run_daemon(&mut owner, &url);
    owner.json(&["publish", "model", &cid(0)]);
    until("the update is on the chain", || events(&chain) == 2);
}

#[test]
fn another_shell_sees_the_anchor_that_the_daemon_was_started_with() {
    let owner = Home::new();
    let mut up = owner.command(&["up", "--listen", "127.0.0.1:0"]);
    let variables = [("KIND", "evm"), ("MODE", "update"), ("URL", "http://127.0.0.1:1")];
    up.envs(variables.map(|(name, value)| (format!("HOMING_AUDIT_ANCHOR_{name}"), value)));
    assert_eq!(finished(up.output().unwrap()).code, 0);
    let status = owner.until_ok(&["audit", "anchor", "status"]);
    let error = owner.failure(&["audit", "anchor", "now"]);
    owner.json(&["down"]);
    assert_eq!(status["mode"], "update");
    assert!(text(&error["hint"]).contains("HOMING_AUDIT_ANCHOR_URL"), "{error}");
}

#[test]
fn a_stop_while_the_chain_is_away_keeps_the_updates() {
    let Some(chain) = start_chain("a stop without the chain") else { return };
    let (_relay, url) = relay();
    let owner = pausing_publisher(&chain, &url, 1);
    until_anchored(&owner, &chain, 1);
    drop(chain);
    owner.json(&["publish", "model", &cid(0)]);
    until("the health item", || reports(&owner, "anchor_backlog"));
    let status = owner.run(&["audit", "anchor", "status"]);
    assert!(status.stderr.contains("not reaching the chain\n  1 update waiting: "), "{status:?}");
    let stopped = owner.run(&["down", "--json"]);
    assert!(stopped.stderr.contains("1 update not sent to the chain"), "{stopped:?}");
    assert_eq!(serde_json::from_str::<Value>(&stopped.stdout).unwrap()["unanchored"], 1);
    assert_eq!(owner.json(&["audit", "anchor", "status"])["waiting"], 1);
}

/// A member whose relay keeps its logs, and what its next hosts boot with.
struct Mover {
    host: Home,
    relay: Home,
    _admin: Home,
    settings: Vec<u8>,
    token: String,
    contract: String,
}

impl Mover {
    fn start(chain: &Anvil, mode: &str) -> Self {
        let (relay, url) = relay();
        let admin = agent("laptop", &url);
        admin.json(&["fleet", "create", "research", "--trust-relay"]);
        let (host, token) = (Home::new(), invite(&admin, &[]));
        configure(&host, chain);
        let key = file(&admin.path("account.key"), KEY, 0o600);
        set(&host, &[("key_file", &key), ("mode", mode), ("interval", "12h")]);
        let (contract, settings) =
            (deploy(&host), std::fs::read(host.path("config.toml")).unwrap());
        let mut mover = Self { host, relay, _admin: admin, settings, token, contract };
        mover.boot();
        mover
    }

    fn boot(&mut self) {
        std::fs::write(self.host.path("config.toml"), &self.settings).unwrap();
        self.host.start(&["--hostname", "w", "--listen", "127.0.0.1:0", "--join", &self.token]);
    }

    fn publish(&self, step: u32) {
        self.host.json(&["publish", "model", &format!("/step/{step}")]);
    }

    /// Kills the host once the relay has its log, and boots another with only the key.
    fn crash(&mut self) {
        let last = |history: Value| history["places"].as_array()?.last()?["entries"].as_u64();
        let size = last(self.host.json(&["audit", "history"]));
        let of = ["audit", "history", "--of", &self.host.node_id()];
        self.relay.until_json(&of, |history| last(history.clone()) >= size);
        self.host.kill();
        self.host = self.host.with_same_key();
        self.boot();
    }

    fn until_final(&self, chain: &Anvil) {
        until("everything is final", || {
            let status = self.host.json(&["audit", "anchor", "now"]);
            chain.mine(64);
            if status["waiting"] == 0 && status["held"].is_null() { Ok(()) } else { Err(status) }
        });
    }

    fn export(&self, name: &str) -> String {
        let bundle = self.relay.path(name).display().to_string();
        self.host.until_ok(&["audit", "history", "--bundle", &bundle]);
        bundle
    }

    /// Returns the anchor in the proof of the first version.
    fn first_anchor(&self) -> Value {
        let listed = self.host.json(&["audit", "log", "--kind", "reference"]);
        let proof =
            prove(&self.host, listed["entries"][0]["index"].as_u64().unwrap(), "first.json");
        Home::new().json(&["verify", &proof])["anchors"][0].take()
    }
}

#[test]
fn a_successor_sends_what_a_crash_left_and_an_outsider_notices_what_a_file_lacks() {
    let Some(chain) = start_chain("a successor in update mode") else { return };
    let mut mover = Mover::start(&chain, "update");
    mover.publish(1);
    until("the first update is on the chain", || events(&chain) == 1);
    // The host dies with one transaction pending, and one update unsent.
    chain.ask("evm_setAutomine", json!([false]));
    mover.publish(2);
    mover.host.json(&["audit", "anchor", "now"]);
    assert_eq!(chain.ask("txpool_status", json!([]))["pending"], "0x1");
    mover.publish(3);
    let before_the_move = mover.export("old.json");
    mover.crash();
    mover.publish(4);
    let (rpc, contract) = (chain.url(), mover.contract.clone());
    let address = text(&mover.host.json(&["info"])["address"]);
    let online = ["--agent", &address, "--rpc", &rpc, "--contract", &contract];
    let refused = |file: &str, why: &str| {
        let error = Home::new().failure(&[&["verify", file], &online[..]].concat());
        assert!(error["exit"] == 9 && text(&error["why"]).contains(why), "{why}: {error}");
    };
    refused(&before_the_move, "not on the chain: 2 versions");
    until("the successor waits for the pending transaction", || {
        reports(&mover.host, "another transaction from this account is pending")
    });
    chain.mine(1);
    chain.ask("evm_setAutomine", json!([true]));
    until("the daemon has sent all", || events(&chain) >= 4);
    mover.until_final(&chain);
    assert_eq!(events(&chain), 4);
    assert_eq!(mover.first_anchor()["type"], "evm");

    let whole = mover.export("whole.json");
    let verified = Home::new().json(&[&["verify", &whole, "--strict"], &online[..]].concat());
    let versions = verified["references"][0]["versions"].as_array().unwrap();
    let values: Vec<_> = versions.iter().map(|version| text(&version["value"])).collect();
    assert_eq!(values, ["/step/1", "/step/2", "/step/3", "/step/4"]);
    assert!(versions.is_sorted_by(|a, b| a["block"].as_u64() < b["block"].as_u64()), "{verified}");
    let other = Home::new().failure(&["verify", &whole, "--agent", &mover.relay.node_id()]);
    assert!(text(&other["why"]).contains("another agent"), "{other}");

    refused(&before_the_move, "a later version");
    let mut cut: Value = serde_json::from_slice(&std::fs::read(&whole).unwrap()).unwrap();
    cut["versions"][0]["entries"].as_array_mut().unwrap().remove(1);
    refused(&file(&mover.relay.path("cut.json"), &cut.to_string(), 0o600), "was changed");
    mover.publish(5);
    mover.until_final(&chain);
    refused(&whole, "the chain has 2 versions");

    let kept = mover.relay.path("kept.json").display().to_string();
    until("the relay proves the same without the agent", || {
        mover.relay.json(&["audit", "history", "--of", &address, "--bundle", &kept]);
        let done = Home::new().run(&[&["verify", &kept], &online[..]].concat());
        if done.stdout.contains("5 versions on the chain") { Ok(()) } else { Err(done) }
    });
}

#[test]
fn a_successor_recovers_the_checkpoints_of_a_crashed_log_and_anchors_its_tail() {
    let Some(chain) = start_chain("a successor in checkpoint mode") else { return };
    let mut mover = Mover::start(&chain, "checkpoint");
    mover.publish(1);
    let anchor = until("the first version is anchored", || {
        mover.until_final(&chain);
        Some(mover.first_anchor()).filter(Value::is_object)
    });
    mover.publish(2);
    mover.crash();
    let (rpc, contract) = (chain.url(), mover.contract.clone());
    until("both versions are on the chain", || {
        mover.until_final(&chain);
        let bundle = mover.export("history.json");
        let done = Home::new().run(&["verify", &bundle, "--rpc", &rpc, "--contract", &contract]);
        if done.stdout.contains("2 versions on the chain") { Ok(()) } else { Err(done) }
    });
    assert_eq!(mover.first_anchor(), anchor);
}
