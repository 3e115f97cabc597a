//! Homes whose commands fail by panicking. Dropping a home stops its processes.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]
#![allow(dead_code, reason = "the benchmark uses only a part")]

use std::io::{BufRead, BufReader};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use homing_testing::daemon::{Daemon, LOG, LOOPBACK_RELAY};
use homing_testing::until;
use serde_json::Value;

#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl Finished {
    /// Returns the error object on stderr.
    pub(crate) fn error(&self) -> Value {
        let last = self.stderr.lines().last().unwrap_or_default();
        serde_json::from_str(last).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }
}

/// Returns `$HOMING_TEST_BINARY`, or the binary that was built with the tests.
pub(crate) fn binary() -> PathBuf {
    std::env::var_os("HOMING_TEST_BINARY").unwrap_or(env!("CARGO_BIN_EXE_homing").into()).into()
}

/// One agent's directory.
pub(crate) struct Home {
    daemon: Daemon,
    signs_offline: bool,
}

impl Deref for Home {
    type Target = Daemon;

    fn deref(&self) -> &Daemon {
        &self.daemon
    }
}

impl DerefMut for Home {
    fn deref_mut(&mut self) -> &mut Daemon {
        &mut self.daemon
    }
}

impl Home {
    pub(crate) fn new() -> Self {
        Self::of(&binary())
    }

    /// Creates a home for another build of the program.
    pub(crate) fn of(binary: &Path) -> Self {
        Self { daemon: Daemon::temporary(binary, "home").unwrap(), signs_offline: false }
    }

    /// Creates a home whose fleet commands contact nobody.
    pub(crate) fn offline() -> Self {
        let mut home = Self::new();
        home.signs_offline = true;
        home
    }

    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.home().join(file)
    }

    /// Exposes a command as an MCP server without waiting for its trial, which a mock may not answer.
    pub(crate) fn expose_mock(&self, name: &str, argv: &[&str]) {
        let target = serde_json::json!({ "kind": "command", "argv": argv });
        let request = serde_json::json!({ "name": name, "protocol": "mcp", "target": target });
        self.json(&["api", "/v1/services", "--data", &request.to_string()]);
    }

    pub(crate) fn dir(&self) -> &Path {
        self.home()
    }

    /// Builds a command for this home that ignores the developer's own settings.
    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = self.daemon.command(args);
        let is_offline = self.signs_offline && args.first() == Some(&"fleet");
        command.args(is_offline.then_some("--offline"));
        command
    }

    pub(crate) fn run(&self, args: &[&str]) -> Finished {
        finished(self.command(args).output().unwrap())
    }

    /// Runs a command that must succeed and returns its JSON output.
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let done = self.run(&[args, &["--json"]].concat());
        assert_eq!(done.code, 0, "homing {}: {done:?}", args.join(" "));
        serde_json::from_str(&done.stdout).unwrap_or_else(|e| panic!("{e}: {done:?}"))
    }

    /// Runs a command that must fail and returns its error object.
    pub(crate) fn failure(&self, args: &[&str]) -> Value {
        let done = self.run(&[args, &["--json"]].concat());
        assert_eq!(done.stdout, "", "homing {}", args.join(" "));
        let error = done.error();
        assert_eq!(error["schema"], "homing.error/v1");
        assert_eq!(error["exit"], done.code, "{error}");
        error
    }

    /// Repeats a command until it fails with `code`, and returns the error.
    #[track_caller]
    pub(crate) fn until_error(&self, args: &[&str], code: &str) -> Value {
        until(&format!("homing {} fails with {code}", args.join(" ")), || {
            let done = self.run(&[args, &["--json"]].concat());
            if done.code != 0 && done.error()["code"] == code {
                Ok(done.error())
            } else {
                Err(done)
            }
        })
    }

    /// Runs every command in the error's hint, in order. Each must succeed.
    pub(crate) fn follow_hint(&self, error: &Value) {
        let hint = error["hint"].as_str().unwrap();
        assert!(hint.contains("homing "), "{error}");
        for rest in hint.split("homing ").skip(1) {
            let command = rest.split([',', ';', '(']).next().unwrap();
            let words: Vec<_> = command.split_whitespace().map(|w| w.trim_matches('\'')).collect();
            let done = self.run(&words);
            assert_eq!(done.code, 0, "{hint}: {done:?}");
        }
    }

    /// Repeats a command until it succeeds.
    #[track_caller]
    pub(crate) fn until_ok(&self, args: &[&str]) -> Value {
        self.until_json(args, |_| true)
    }

    /// Repeats a command until it succeeds with output that is `wanted`.
    #[track_caller]
    pub(crate) fn until_json(&self, args: &[&str], wanted: impl Fn(&Value) -> bool) -> Value {
        until(&format!("homing {}", args.join(" ")), || {
            let done = self.run(&[args, &["--json"]].concat());
            let output = (done.code == 0).then(|| serde_json::from_str(&done.stdout).unwrap());
            output.filter(&wanted).ok_or(done)
        })
    }

    /// Runs `args` in the background until the home is dropped; stderr goes to `run.log`.
    pub(crate) fn spawn(&mut self, args: &[&str]) {
        // A test that waits for a line must not find that of an earlier run.
        std::fs::write(self.path(LOG), "").unwrap();
        self.daemon.spawn(args).unwrap();
    }

    /// Starts a foreground daemon as a child process and waits until it is online.
    pub(crate) fn start(&mut self, args: &[&str]) {
        self.spawn(&[&["daemon", "run"], args].concat());
        self.wait_online().unwrap();
    }

    pub(crate) fn kill(&mut self) {
        self.daemon.kill().unwrap();
    }

    /// Creates a new home that contains only this one's key.
    pub(crate) fn with_same_key(&self) -> Self {
        let next = Self::new();
        next.copy_key_of(self).unwrap();
        next
    }

    pub(crate) fn node_id(&self) -> String {
        self.json(&["key", "show"])["node_id"].as_str().unwrap().to_owned()
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        self.kill();
        // A background daemon is not our child, so it has to be stopped separately.
        if self.path("daemon.pid").exists() {
            self.run(&["down", "--grace", "0", "--timeout", "5s"]);
        }
    }
}

/// A background command, killed on drop.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts `homing listen`, waits until it is ready, and forwards its messages to the test output.
pub(crate) fn listening(home: &Home, args: &[&str]) -> Running {
    let mut command = home.command(&[&["listen"], args].concat());
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    let mut said = BufReader::new(child.stderr.take().unwrap());
    let mut line = String::new();
    said.read_line(&mut line).unwrap();
    assert!(line.starts_with("listening on"), "{line}");
    std::thread::spawn(move || said.lines().for_each(|line| println!("listen: {}", line.unwrap())));
    Running(child)
}

/// Spawns a program with all three standard streams piped.
pub(crate) fn converse_with(command: &mut Command) -> Child {
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    piped.spawn().unwrap()
}

pub(crate) fn finished(output: Output) -> Finished {
    Finished {
        code: output.status.code().expect("no signal"),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Starts a relay on loopback and returns it with its URL.
pub(crate) fn relay() -> (Home, String) {
    relay_in(Home::new())
}

/// Works like [`relay`] in a given home.
pub(crate) fn relay_in(mut home: Home) -> (Home, String) {
    let url = home.start_relay(&LOOPBACK_RELAY).unwrap();
    (home, url)
}

/// Starts an agent on loopback that uses the relay.
pub(crate) fn agent(name: &str, relay: &str) -> Home {
    let mut home = Home::new();
    home.start(&["--hostname", name, "--listen", "127.0.0.1:0", "--relay", relay]);
    home
}

/// Establishes mutual trust: `asker` requests by name and `owner` approves by node ID.
pub(crate) fn establish_trust(asker: &Home, owner: &Home, owner_name: &str) {
    asker.until_ok(&["handshake", owner_name, "--reason", "a test"]);
    let id = asker.node_id();
    owner.until_ok(&["approve", &id]);
    asker.json(&["wait", "trusted", owner_name, "--timeout", "30s"]);
}
