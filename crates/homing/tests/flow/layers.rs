//! All layers as one system: an agent on spot hosts moves eleven times in sixty days, with only its
//! key, and saves a checkpoint on each host.

use std::os::unix::fs::PermissionsExt;

use homing_testing::anvil::{self, Anvil, KEY};
use homing_testing::clock::{Clock, wake};
use homing_testing::swtpm::Swtpm;
use homing_testing::{ReservedPort, skip, until};

use super::fleet::{invite, text, until_confirmed};
use super::kubo::Kubo;
use crate::support::Home;

const TEST: &str = "the layered system";
const MOVES: i64 = 11;
const DAYS: i64 = 60;
/// The host during whose life the relay is away.
const OUTAGE: i64 = 6;
const LOOPBACK: [&str; 2] = ["--listen", "127.0.0.1:0"];

/// What outlives the trainer's hosts.
struct System {
    clock: Clock,
    chain: Anvil,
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
    fn start() -> Option<Self> {
        let clock = Clock::new().inspect_err(|reason| skip(TEST, reason)).ok()?;
        let (chain, tpm) = (Anvil::start(&anvil::binary(TEST)?), Swtpm::start()?);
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
        let (rpc, account) = (chain.url(), account.display().to_string());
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
        let registries = self.registries.iter().map(|(home, _)| home);
        registries.chain([&self.relay, &self.hub, &self.stranger]).for_each(|it| wake(it.dir()));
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
    let published =
        host.until_ok(&["publish", "model", "--file", &file, "--keepers", "hub", "--wait"]);
    text(&published["value"])
}

#[test]
fn an_outsider_verifies_every_version_after_sixty_days_and_eleven_moves() {
    if !Kubo::is_ready_for(TEST) {
        return;
    }
    let Some(mut system) = System::start() else { return };
    let mut host = system.boot(None);
    let address = text(&host.json(&["info"])["address"]);
    until_confirmed(&host);
    let mut saved = Vec::new();
    for moves in 0..=MOVES {
        println!("host {moves}");
        system.call_vault();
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
        if moves == MOVES {
            break;
        }
        if moves % 3 == 0 && moves != OUTAGE {
            host.json(&["down"]);
        }
        host.kill();
        system.step_to((moves + 1) * DAYS / MOVES);
        host = system.boot(Some(&host));
    }

    let bundle = system.tpm.path("history.json").display().to_string();
    until("every version is final", || {
        let status = host.json(&["audit", "anchor", "now"]);
        system.chain.mine(64);
        if status["waiting"] == 0 && status["held"].is_null() { Ok(()) } else { Err(status) }
    });
    host.json(&["audit", "history", "--bundle", &bundle]);
    drop(host);

    let chain = ["--rpc", &system.chain.url(), "--contract", &system.contract];
    let verified =
        Home::new().json(&[&["verify", &bundle, "--agent", &address], &chain[..]].concat());
    let (reference, places) = (&verified["references"][0], &verified["places"]);
    let versions = reference["versions"].as_array().unwrap();
    assert_eq!(versions.iter().map(|it| text(&it["value"])).collect::<Vec<_>>(), saved);
    assert!(versions.is_sorted_by_key(|it| it["block"].as_u64().unwrap()), "{verified}");
    assert!(verified["warnings"][0].is_null() && verified["gaps"][0].is_null(), "{verified}");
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
