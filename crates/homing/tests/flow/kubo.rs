//! Has kubo, the reference implementation of IPFS, exchange names with Homing through a registry.
//!
//! The program is `$HOMING_KUBO`, or else `ipfs` on the `PATH`. It runs in a network namespace that
//! has only loopback, and it has only the settings that the guide prints.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use homing_testing::namespace::in_namespace;
use homing_testing::{skip, until};

use super::fleet::{invite, text};
use crate::support::{Finished, Home, agent, finished, relay};

/// The inline CIDs of the empty file and of "a", which resolve without any content.
const VERSIONS: [&str; 2] = ["bafkqaaa", "bafkqaalb"];

const GUIDE: &str = include_str!("../../../../docs/guides/content.md");

pub(super) struct Kubo {
    repository: tempfile::TempDir,
    daemon: Option<Child>,
}

fn program() -> PathBuf {
    std::env::var_os("HOMING_KUBO").unwrap_or_else(|| "ipfs".into()).into()
}

impl Kubo {
    /// Repeats `test` in a network of its own, and returns whether this is that run.
    pub(super) fn is_ready_for(test: &str) -> bool {
        if Command::new(program()).arg("--version").output().is_err() {
            skip(test, "ipfs is not on the PATH, and HOMING_KUBO does not name it");
            return false;
        }
        in_namespace(&["--map-root-user", "--net"])
    }

    pub(super) fn start(registry: &str) -> Self {
        let mut kubo = Self { repository: tempfile::tempdir().unwrap(), daemon: None };
        let settings = GUIDE.lines().filter(|line| line.starts_with("ipfs config "));
        let script = ["ipfs() { command \"$0\" \"$@\"; }", "ipfs init"].into_iter().chain(settings);
        let mut shell = kubo.prepare(Command::new("sh"));
        shell.args(["-ec", &script.collect::<Vec<_>>().join("\n")]).arg(program());
        let configured = finished(shell.env("REGISTRY", registry).output().unwrap());
        assert_eq!(configured.code, 0, "{configured:?}");
        kubo.daemon = Some(kubo.command(&["daemon"]).stdout(Stdio::null()).spawn().unwrap());
        until("kubo has started", || kubo.repository.path().join("api").exists());
        kubo
    }

    pub(super) fn until_resolved(&self, name: &str, value: &str) {
        until("kubo resolves the name to its latest value", || {
            let resolved = self.run(&["name", "resolve", "--nocache", name]);
            if resolved.stdout.trim() == value { Ok(()) } else { Err(resolved) }
        });
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = self.prepare(Command::new(program()));
        command.args(args);
        command
    }

    fn prepare(&self, mut command: Command) -> Command {
        command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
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
fn kubo_and_a_member_resolve_each_others_names_through_the_fleets_registry() {
    if !Kubo::is_ready_for("kubo") {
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
        kubo.until_resolved(name, &format!("/ipfs/{cid}"));
    }

    let value = format!("/ipfs/{}", VERSIONS[1]);
    let published = kubo.run(&["name", "publish", "--allow-delegated", "--quieter", &value]);
    assert_eq!(published.code, 0, "{published:?}");
    trainer.until_json(&["resolve", published.stdout.trim()], |it| it.to_string().contains(&value));
}
