//! Has kubo, the reference implementation of IPFS, resolve a Homing reference through a registry.
//!
//! The program is `$HOMING_KUBO`, or else `ipfs` on the `PATH`. It runs in a network namespace that
//! has only loopback, and its one router is the registry.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use homing_testing::namespace::in_namespace;
use homing_testing::{skip, until};
use serde_json::{Value, json};

use super::fleet::{invite, text};
use crate::support::{Finished, Home, agent, finished, relay};

/// The inline CIDs of the empty file and of "a", which resolve without any content.
const VERSIONS: [&str; 2] = ["bafkqaaa", "bafkqaalb"];

struct Kubo {
    repository: tempfile::TempDir,
    daemon: Option<Child>,
}

fn program() -> PathBuf {
    std::env::var_os("HOMING_KUBO").unwrap_or_else(|| "ipfs".into()).into()
}

impl Kubo {
    fn start(router: &str) -> Self {
        let mut kubo = Self { repository: tempfile::tempdir().unwrap(), daemon: None };
        let created = kubo.run(&["init", "--empty-repo", "--profile=test"]);
        assert_eq!(created.code, 0, "{created:?}");
        let file = kubo.repository.path().join("config");
        let mut config: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        config["Bootstrap"] = json!([]);
        config["AutoConf"] = json!({"Enabled": false});
        config["AutoTLS"] = json!({"Enabled": false});
        config["DNS"] = json!({"Resolvers": {}});
        config["Ipns"]["DelegatedPublishers"] = json!([]);
        config["Provide"] = json!({"Enabled": false});
        config["Plugins"] = json!({"Plugins": {"telemetry": {"Config": {"Mode": "off"}}}});
        config["Routing"] = json!({"Type": "delegated", "DelegatedRouters": [router]});
        std::fs::write(&file, config.to_string()).unwrap();
        kubo.daemon = Some(kubo.command(&["daemon"]).stdout(Stdio::null()).spawn().unwrap());
        until("kubo has started", || kubo.repository.path().join("api").exists());
        kubo
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(program());
        command.args(args).env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("IPFS_PATH", self.repository.path()).env("HOME", self.repository.path());
        command.env("IPFS_TELEMETRY", "off");
        command
    }

    fn run(&self, args: &[&str]) -> Finished {
        finished(self.command(args).output().unwrap())
    }
}

impl Drop for Kubo {
    fn drop(&mut self) {
        if let Some(daemon) = &mut self.daemon {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}

#[test]
fn kubo_follows_a_members_reference_through_the_fleets_registry() {
    if Command::new(program()).arg("--version").output().is_err() {
        return skip("kubo", "ipfs is not on the PATH, and HOMING_KUBO does not name it");
    }
    if !in_namespace(&["--map-root-user", "--net"]) {
        return;
    }
    let (_relay, url) = relay();
    let trainer = agent("trainer", &url);
    trainer.json(&["fleet", "create", "research"]);
    let mut registry = Home::new();
    let token = invite(&trainer, &[]);
    registry.spawn(&["registry", "serve", "--listen", "127.0.0.1:0", "--join", &token]);
    let kubo = Kubo::start(&text(&registry.until_ok(&["info"])["serving_registry"]["url"]));

    for cid in VERSIONS {
        trainer.json(&["publish", "model", cid]);
        let shown = trainer.run(&["resolve", "trainer/model"]).stdout;
        let name = shown.split_whitespace().find(|word| word.starts_with("k51")).unwrap();

        until("kubo resolves the name to its latest value", || {
            let resolved = kubo.run(&["name", "resolve", "--nocache", name]);
            if resolved.stdout.trim() == format!("/ipfs/{cid}") {
                return Ok(());
            }
            Err(Value::from(format!("{resolved:?}")))
        });
    }
}
