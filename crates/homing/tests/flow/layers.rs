//! All layers as one system: an agent on spot hosts moves eleven times in sixty days, with only its
//! key, and saves a checkpoint on each host. It does so with a chain node of its own, and behind a
//! hosted provider. One host names 300 checkpoints, and a delegate saves between two hosts.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;

use homing_testing::anvil::{self, Anvil, KEY, number};
use homing_testing::clock::{Clock, wake};
use homing_testing::swtpm::Swtpm;
use homing_testing::{ReservedPort, skip, until};
use serde_json::{Value, json};

use super::fleet::{invite, text, until_confirmed};
use super::kubo::Kubo;
use super::provider::{self, FIRST_BLOCK};
use crate::support::Home;

const TEST: &str = "the layered system";
const MOVES: i64 = 11;
const DAYS: i64 = 60;
/// The host during whose life the relay is away.
const OUTAGE: i64 = 6;
/// The host during whose life the account is empty, and the one that makes an early export.
const UNFUNDED: i64 = 4;
const EXPORTED: i64 = 2;
/// The host that gives a name to each of many checkpoints, and the one after which a delegate saves.
const NAMING: i64 = 8;
const DELEGATING: i64 = 9;
/// More than an owner announces, so that some of them rest.
const NAMED_CHECKPOINTS: usize = 300;
const LOOPBACK: [&str; 2] = ["--listen", "127.0.0.1:0"];

/// What outlives the trainer's hosts.
struct System {
    clock: Clock,
    chain: Anvil,
    /// Where the agents and the outsider reach the chain.
    rpc: String,
    contract: String,
    tpm: Swtpm,
    relay: Home,
    relay_port: ReservedPort,
    /// Administers the fleet, keeps the checkpoints, and has the TPM that the trainer requires.
    hub: Home,
    /// A member without a TPM.
    stranger: Home,
    registries: Vec<(Home, String)>,
    /// The boot script's flags.
    flags: Vec<String>,
    /// The `config.toml` in the hosts' image.
    settings: String,
}

fn home(clock: &Clock) -> Home {
    let mut home = Home::new();
    home.variables = clock.variables();
    home
}

fn start_relay(relay: &mut Home, port: &ReservedPort) -> String {
    let listen = port.address().to_string();
    relay
        .start_relay(&["--listen", &listen, "--quic-port", "0", "--hostname", "127.0.0.1"])
        .unwrap()
}

impl System {
    fn start(is_hosted: bool) -> Option<Self> {
        let clock = Clock::new().inspect_err(|reason| skip(TEST, reason)).ok()?;
        let first = (u64::from(is_hosted) * FIRST_BLOCK).to_string();
        let chain = Anvil::start_with(
            &anvil::binary(TEST)?,
            &["--number", &first, "--slots-in-an-epoch", "1"],
        );
        let tpm = Swtpm::start()?;
        let rpc = if is_hosted { provider::start(chain.port()) } else { chain.url() };
        let (mut relay, relay_port) = (home(&clock), ReservedPort::any());
        let url = start_relay(&mut relay, &relay_port);
        let mut hub = home(&clock);
        hub.variables.push(("HOMING_ATTEST_TCTI", tpm.tcti().into()));
        hub.start(&[&["--hostname", "hub", "--relay", &url], &LOOPBACK[..]].concat());
        hub.json(&["fleet", "create", "research", "--trust-relay"]);
        let token = invite(&hub, &[]);
        let mut stranger = home(&clock);
        stranger.start(&[&["--hostname", "stranger", "--join", &token], &LOOPBACK[..]].concat());

        let (mut registries, mut peer) = (Vec::new(), ["--join".to_owned(), token.clone()]);
        for _ in 0..2 {
            let mut registry = home(&clock);
            registry.spawn(&[&["registry", "serve", &peer[0], &peer[1]], &LOOPBACK[..]].concat());
            let url = text(&registry.until_ok(&["info"])["serving_registry"]["url"]);
            let ticket = registry.run(&["info", "--ticket", "-o", "name"]).stdout;
            peer = ["--peer".to_owned(), ticket.trim().to_owned()];
            registries.push((registry, url));
        }

        let account = hub.path("account.key");
        std::fs::write(&account, KEY).unwrap();
        std::fs::set_permissions(&account, std::fs::Permissions::from_mode(0o600)).unwrap();
        let account = account.display().to_string();
        let deployer = Home::new();
        let settings = [("kind", "evm"), ("mode", "update"), ("chain_id", "31337")];
        for (key, value) in settings.into_iter().chain([("url", &*rpc), ("key_file", &*account)]) {
            deployer.json(&["config", "set", &format!("audit.anchor.{key}"), value]);
        }
        let contract = text(&deployer.json(&["audit", "anchor", "deploy"])["contract"]);
        deployer.json(&["config", "set", "audit.anchor.contract", &contract]);
        let settings = std::fs::read_to_string(deployer.path("config.toml")).unwrap();
        let key = text(&hub.until_ok(&["attest"])["own"]["claims"][0]["measurements"]["ak"]);
        let flags = vec![
            format!("--expose=vault=--require tpm --measurement ak={key} -- echo the-secret"),
            format!("--join={token}"),
            "--hostname=trainer".to_owned(),
        ];
        until_confirmed(&stranger);
        let system = Self {
            clock,
            chain,
            rpc,
            contract,
            tpm,
            relay,
            relay_port,
            hub,
            stranger,
            registries,
            flags,
            settings,
        };
        Some(system)
    }

    fn boot(&self, previous: Option<&Home>) -> Home {
        let mut host = home(&self.clock);
        host.configure(&self.settings).unwrap();
        if let Some(previous) = previous {
            host.copy_key_of(previous).unwrap();
        }
        host.start(&self.flags.iter().map(String::as_str).chain(LOOPBACK).collect::<Vec<_>>());
        host
    }

    fn step_to(&mut self, day: i64) {
        self.clock.step_to(day);
        let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 + day * 86_400;
        self.chain.ask("evm_setTime", json!([now]));
        self.chain.mine(1);
        let registries = self.registries.iter().map(|(home, _)| home);
        registries.chain([&self.relay, &self.hub, &self.stranger]).for_each(|it| wake(it.dir()));
    }

    fn set_balance(&self, wei: u128) {
        let account = self.chain.ask("eth_accounts", json!([]))[0].clone();
        self.chain.ask("anvil_setBalance", json!([account, format!("{wei:#x}")]));
    }

    /// Waits until all that a host has logged is final.
    fn settle(&self, host: &Home) {
        let mut last = Value::Null;
        // Each run may send one transaction, so it takes as many as there are logs to catch up on.
        for _ in 0..10 * MOVES {
            let status = host.json(&["audit", "anchor", "now"]);
            self.chain.mine(3);
            if status == last && status["waiting"] == 0 && status["held"].is_null() {
                return;
            }
            last = status;
        }
        panic!("still waiting: {last}");
    }

    fn export(&self, host: &Home, name: &str) -> String {
        self.settle(host);
        let bundle = self.tpm.path(name).display().to_string();
        host.json(&["audit", "history", "--bundle", &bundle]);
        bundle
    }

    /// Checks that no anchor cost over twice the chain's fee, and counts the origins of checkpoints.
    fn check_events(&self) -> usize {
        let filter = json!([{ "address": self.contract, "fromBlock": "earliest" }]);
        let tip = number(&self.chain.ask("eth_maxPriorityFeePerGas", json!([])));
        let mut origins = BTreeSet::new();
        for event in self.chain.ask("eth_getLogs", filter).as_array().unwrap() {
            let receipt =
                self.chain.ask("eth_getTransactionReceipt", json!([event["transactionHash"]]));
            let block =
                self.chain.ask("eth_getBlockByNumber", json!([event["blockNumber"], false]));
            let asked = number(&block["baseFeePerGas"]) + tip;
            assert!(number(&receipt["effectiveGasPrice"]) <= 2 * asked, "{receipt}");
            origins.extend(event["topics"][3].is_null().then(|| text(&event["topics"][2])));
        }
        origins.len()
    }

    /// Checks that the caller with evidence is served, and that no attempt of the other one is.
    fn call_vault(&self) {
        let call = ["connect", "trainer.research", "vault"];
        until("the stranger is rejected", || {
            let done = self.stranger.run(&call);
            assert!(done.code != 0 && done.stdout.is_empty(), "{done:?}");
            if done.code == 9 { Ok(()) } else { Err(done) }
        });
        until("the hub is served", || match self.hub.run(&call) {
            done if done.stdout.trim() == "the-secret" => Ok(()),
            done => Err(done),
        });
    }
}

/// Publishes a checkpoint, and returns its value once that has been acknowledged.
fn save(host: &Home, step: &str) -> String {
    let file = host.path("state").display().to_string();
    std::fs::write(&file, step).unwrap();
    let published = host.until_ok(&["publish", "model", "--file", &file, "--keepers", "hub"]);
    text(&published["value"])
}

/// Gives a checkpoint many names, and returns their IPNS names.
fn name_checkpoints(host: &Home, value: &str) -> Vec<String> {
    let publish = |step| text(&host.until_ok(&["publish", &format!("run/{step}"), value])["ipns"]);
    (0..NAMED_CHECKPOINTS).map(publish).collect()
}

#[test]
fn an_outsider_verifies_every_version_after_sixty_days_and_eleven_moves() {
    story(false);
}

#[test]
fn so_does_one_behind_a_hosted_provider_and_on_a_shared_account() {
    story(true);
}

fn story(is_hosted: bool) {
    if !Kubo::is_ready_for(TEST) {
        return;
    }
    let Some(mut system) = System::start(is_hosted) else { return };
    let mut host = system.boot(None);
    let address = text(&host.json(&["info"])["address"]);
    until_confirmed(&host);
    let (mut saved, mut early, mut named) = (Vec::new(), String::new(), Vec::new());
    let delegation = system.hub.path("model.delegation").display().to_string();
    for moves in 0..=MOVES {
        println!("host {moves}");
        system.call_vault();
        system.set_balance(if moves == UNFUNDED { 1_000 } else { 10_u128.pow(18) });
        // The second one waits for the default interval, so it is still unsent when the host ends.
        saved.push(save(&host, &format!("{moves}.1")));
        if moves == OUTAGE {
            system.relay.kill();
            saved.push(save(&host, "without the relay"));
            start_relay(&mut system.relay, &system.relay_port);
            system.stranger.until_ok(&["wait", "online"]);
            host.until_json(&["audit", "history"], |it| it["problems"][0].is_null());
        }
        saved.push(save(&host, &format!("{moves}.2")));
        if moves == EXPORTED {
            early = system.export(&host, "early.json");
        }
        if moves == NAMING {
            named = name_checkpoints(&host, saved.last().unwrap());
        }
        if moves == DELEGATING {
            host.json(&["ref", "delegate", "model", "--to", &delegation]);
        }
        if moves == MOVES {
            break;
        }
        if moves % 3 == 0 && moves != OUTAGE {
            host.json(&["down"]);
        }
        host.kill();
        if moves == DELEGATING {
            for value in ["/ipfs/bafkqaalb", "/ipfs/bafkqaalc"] {
                system.hub.json(&["publish", "model", value, "--delegation", &delegation]);
                saved.push(value.to_owned());
            }
        }
        system.step_to((moves + 1) * DAYS / MOVES);
        host = system.boot(Some(&host));
    }

    // The records of those names are more than a week old, so later hosts must have renewed them.
    for name in &named {
        system.stranger.until_ok(&["resolve", name]);
    }

    // Another agent on the account starts from the last model, and trains on.
    let mut tuner = home(&system.clock);
    tuner.configure(&system.settings).unwrap();
    tuner.start(&LOOPBACK);
    for value in [saved.last().unwrap().as_str(), "/tuned"] {
        tuner.json(&["publish", "model", value]);
    }
    system.settle(&tuner);
    drop(tuner);

    let bundle = system.export(&host, "history.json");
    let model = host.path("state").display().to_string();
    let (outsider, chain) = (Home::new(), ["--rpc", &system.rpc, "--contract", &system.contract]);
    let verified = outsider
        .json(&[&["verify", &bundle, "--agent", &address, "--file", &model], &chain[..]].concat());
    drop(host);
    let outdated = outsider.run(&[&["verify", &early], &chain[..]].concat());
    assert!(outdated.code == 9 && outdated.stderr.contains("a later version"), "{outdated:?}");
    // Every host's log has a checkpoint, and so has the other agent's; and each agent has a list.
    assert_eq!(system.check_events() as i64, MOVES + 1 + 3);
    let (references, places) = (verified["references"].as_array().unwrap(), &verified["places"]);
    assert_eq!(references.len(), NAMED_CHECKPOINTS + 1);
    let reference = references.iter().find(|it| it["label"] == "model").unwrap();
    let versions = reference["versions"].as_array().unwrap();
    assert_eq!(versions.iter().map(|it| text(&it["value"])).collect::<Vec<_>>(), saved);
    assert!(versions.is_sorted_by_key(|it| it["block"].as_u64().unwrap()), "{verified}");
    assert!(verified["warnings"][0].is_null() && verified["gaps"][0].is_null(), "{verified}");
    assert!(
        reference["label"] == "model" && verified["file"] == *saved.last().unwrap(),
        "{verified}"
    );
    assert!(versions.iter().all(|it| it["block_time"].is_string()), "{verified}");
    assert_eq!(places.as_array().unwrap().len() as i64, MOVES + 1);

    let (name, latest) = (text(&reference["name"]), saved.last().unwrap());
    for (registry, url) in &system.registries {
        until("the registry serves the latest record", || {
            let mut curl = registry.program("curl");
            curl.args(["-fsS", "-H", "Accept: application/vnd.ipfs.ipns-record"]);
            let record = curl.arg(format!("{url}/routing/v1/ipns/{name}")).output().unwrap();
            String::from_utf8_lossy(&record.stdout).contains(latest)
        });
    }
    Kubo::start(&system.registries[1].1).until_resolved(&name, latest);
}
