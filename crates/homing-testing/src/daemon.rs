//! Starts the real program for the flows, the NAT lab and the benchmarks.

use std::ffi::OsString;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, fs};

use anyhow::{Context, Error, Result, bail, ensure};
pub use nix::sys::signal::Signal;
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

use crate::exec::{self, Finished};
use crate::logs;
use crate::namespace::Namespace;
use crate::polling::{WAIT_LIMIT, within};

/// The variables of every daemon and command in a Rust test or benchmark.
pub const VARIABLES: &[(&str, &str)] = &[("NO_COLOR", "1"), (MULTICAST_DNS, "false")];
/// Only a test in network namespaces of its own may turn this on.
pub const MULTICAST_DNS: &str = "HOMING_MULTICAST_DNS";
/// The flags of a relay on a free port of loopback.
pub const LOOPBACK_RELAY: [&str; 6] =
    ["--listen", "127.0.0.1:0", "--quic-port", "0", "--hostname", "127.0.0.1"];
/// The file in a home that gets the daemon's stderr.
pub const LOG: &str = "run.log";
/// How long the local API may take to answer.
const API_LIMIT: Duration = Duration::from_secs(30);
/// The lines of the log that a failure quotes.
const QUOTED_LINES: usize = 25;

/// A home directory and, while it runs, its daemon. Dropping it kills the daemon.
#[derive(Debug)]
pub struct Daemon {
    /// The program that this home's commands run.
    pub binary: PathBuf,
    /// Additional variables for this home's commands, which win over all others.
    pub variables: Vec<(&'static str, OsString)>,
    /// The soft limit on open files for this home's commands, if it is not the test's own.
    pub open_files: Option<u64>,
    name: String,
    home: PathBuf,
    log_level: Option<OsString>,
    child: Option<Child>,
    namespace: Option<Namespace>,
    temporary: Option<TempDir>,
}

impl Daemon {
    /// Creates the home `parent/name` for a benchmark. It stays, and its daemon logs as usual.
    pub fn new(binary: &Path, parent: &Path, name: &str) -> Result<Self> {
        let home = parent.join(name);
        fs::create_dir_all(&home)?;
        Ok(Self::at(binary, home, name))
    }

    /// Creates a home for a test. It is deleted on drop, and a failed test keeps its debug logs.
    pub fn temporary(binary: &Path, name: &str) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("hc-").tempdir()?;
        let mut daemon = Self::at(binary, folder.path().into(), name);
        daemon.temporary = Some(folder);
        daemon.log_level = Some(logs::level());
        Ok(daemon)
    }

    fn at(binary: &Path, home: PathBuf, name: &str) -> Self {
        Self {
            binary: binary.into(),
            variables: Vec::new(),
            open_files: None,
            name: name.into(),
            home,
            log_level: env::var_os(logs::LEVEL_VARIABLE),
            child: None,
            namespace: None,
            temporary: None,
        }
    }

    /// Makes the daemon and its commands run in a network namespace.
    pub fn in_namespace(mut self, namespace: &Namespace) -> Self {
        self.namespace = Some(namespace.clone());
        self
    }

    /// Returns the name by which failures and kept logs refer to it.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the home directory.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Copies only the key of another home, as when an agent moves.
    pub fn copy_key_of(&self, other: &Self) -> Result<()> {
        fs::copy(other.home.join("identity.json"), self.home.join("identity.json"))?;
        Ok(())
    }

    /// Writes the home's `config.toml`.
    pub fn configure(&self, text: &str) -> Result<()> {
        fs::write(self.home.join("config.toml"), text).context("writing the configuration")
    }

    /// Prepares any program, with this home's namespace and variables.
    pub fn program(&self, program: impl AsRef<Path>) -> Command {
        self.with_variables(match &self.namespace {
            Some(namespace) => namespace.command(program),
            None => Command::new(program.as_ref()),
        })
    }

    /// Prepares `homing ARGS`.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = self.program(&self.binary);
        if let Some(limit) = self.open_files {
            let script = format!("ulimit -Sn {limit} && exec \"$@\"");
            command = self.program("sh");
            command.args(["-c", &script, "sh"]).arg(&self.binary);
        }
        command.args(args).stdin(Stdio::null());
        command
    }

    /// Prepares `homing ARGS` outside the namespace, where entering would distort a measurement.
    /// It still reaches the daemon's Unix socket.
    pub fn command_outside(&self, args: &[&str]) -> Command {
        let mut command = self.with_variables(Command::new(&self.binary));
        command.args(args);
        command
    }

    /// Replaces the developer's own settings and proxies with the variables of this home.
    fn with_variables(&self, mut command: Command) -> Command {
        for (name, _) in env::vars_os() {
            let upper = name.to_string_lossy().to_uppercase();
            if upper.starts_with("HOMING_") || upper.ends_with("_PROXY") || upper == "COLUMNS" {
                command.env_remove(name);
            }
        }
        command.envs(VARIABLES.iter().copied()).env("HOMING_HOME", &self.home);
        command.envs(self.variables.iter().cloned());
        command
    }

    /// Runs a command to its end. A failing exit code is not an error.
    pub fn run(&self, args: &[&str]) -> Result<Finished> {
        exec::run(self.command(args), "", WAIT_LIMIT)
    }

    /// Runs a command that must succeed, and returns its JSON.
    pub fn json(&self, args: &[&str]) -> Result<Value> {
        let done = self.run(&[args, &["--json"]].concat())?;
        if !done.ok() {
            let line = args.join(" ");
            bail!("{}: homing {line}: {}\n{}", self.name, done.describe(), self.log_tail());
        }
        serde_json::from_str(&done.stdout).with_context(|| format!("JSON: {}", done.stdout))
    }

    /// Calls the local API, which is far cheaper than a command. With a body, the method is POST.
    pub fn request(&self, path: &str, body: Option<&Value>) -> Result<String> {
        let mut socket = UnixStream::connect(self.home.join("homing.sock"))?;
        socket.set_read_timeout(Some(API_LIMIT))?;
        let (method, body) = body.map_or(("GET", String::new()), |body| ("POST", body.to_string()));
        let headers = format!("content-type: application/json\r\ncontent-length: {}", body.len());
        // With HTTP/1.0, the answer has no chunks and ends with the connection.
        socket
            .write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").context("the answer is incomplete")?;
        ensure!(head.split(' ').nth(1) == Some("200"), "{path}: {body}");
        Ok(body.to_owned())
    }

    /// Reads JSON from the local API.
    pub fn read(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.request(path, None)?)?)
    }

    /// Starts `homing ARGS` as the daemon, without waiting for it. Its stderr is added to [`LOG`].
    pub fn spawn(&mut self, args: &[&str]) -> Result<()> {
        let log = fs::File::options().create(true).append(true).open(self.home.join(LOG))?;
        let mut command = self.command(args);
        if let Some(level) = &self.log_level {
            // A level among the home's own variables wins.
            command.env(logs::LEVEL_VARIABLE, level).envs(self.variables.iter().cloned());
        }
        command.stdout(Stdio::null()).stderr(log);
        self.child = Some(command.spawn().context("starting the daemon")?);
        Ok(())
    }

    /// Starts `homing daemon run FLAGS`, and waits until it is online.
    pub fn start(&mut self, flags: &[&str]) -> Result<()> {
        self.spawn(&[&["daemon", "run"], flags].concat())?;
        self.wait_online()
    }

    /// Starts `homing relay serve FLAGS`, and returns the URL for `--relay`.
    pub fn start_relay(&mut self, flags: &[&str]) -> Result<String> {
        self.spawn(&[&["relay", "serve"], flags].concat())?;
        let url = within(WAIT_LIMIT, "the relay has a URL", || {
            let info = self.json(&["info"])?;
            info["serving_relay"]["relay"].as_str().map(str::to_owned).context(info)
        });
        url.map_err(Error::msg)
    }

    /// Waits until the daemon answers and is online.
    pub fn wait_online(&self) -> Result<()> {
        // The command fails until the socket exists.
        let wait = || self.json(&["wait", "online", "--timeout", "5s"]).map(drop);
        within(WAIT_LIMIT, &format!("{} is online", self.name), wait).map_err(Error::msg)
    }

    /// Returns the daemon's process ID. Fails if it is not running.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("the daemon is not running")?.id())
    }

    /// Sends a signal to the daemon. Fails if it is not running.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(nix::sys::signal::kill(Pid::from_raw(self.pid()?.try_into()?), signal)?)
    }

    /// Waits until the daemon exits by itself.
    pub fn wait_exit(&mut self) -> Result<()> {
        let child = self.child.as_mut().context("the daemon is not running")?;
        let exit = within(WAIT_LIMIT, "the daemon exits", || child.try_wait().ok().flatten());
        exit.map_err(|failure| Error::msg(format!("{failure}\n{}", self.log_tail())))?;
        self.child = None;
        Ok(())
    }

    /// Kills the daemon, if it is running.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Kills the daemon and deletes its home.
    pub fn delete(mut self) -> Result<()> {
        self.kill()?;
        Ok(fs::remove_dir_all(&self.home)?)
    }

    /// Returns the tail of the daemon's log, for failure messages.
    pub fn log_tail(&self) -> String {
        self.last_log_lines(QUOTED_LINES)
    }

    /// Works like [`Self::log_tail`] with a chosen number of lines.
    pub fn last_log_lines(&self, count: usize) -> String {
        let read = |name: &str| fs::read_to_string(self.home.join(name)).unwrap_or_default();
        let text = read(LOG) + &read("daemon.log");
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(count)..].join("\n    ");
        format!("    log of {}:\n    {tail}", self.name)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.kill();
        if self.temporary.is_some() {
            logs::collect(&self.name, &self.home);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_gets_the_shared_variables_and_its_own() {
        let mut daemon = Daemon::temporary("sh".as_ref(), "shell").unwrap();
        daemon.variables.push((logs::LEVEL_VARIABLE, "own".into()));
        daemon.spawn(&["-c", "env >&2"]).unwrap();
        daemon.wait_exit().unwrap();
        let log = fs::read_to_string(daemon.home().join(LOG)).unwrap();
        for (name, value) in VARIABLES.iter().chain(&[(logs::LEVEL_VARIABLE, "own")]) {
            assert!(log.lines().any(|line| line == format!("{name}={value}")), "{name}");
        }
    }
}
