//! Runs daemons, relays and commands inside namespaces, as a user would.
//!
//! An [`Agent`] is a home directory, a host and a name. Moving one copies only `identity.json`.
//! Commands use JSON output and have a timeout.

use std::io::{BufRead, BufReader};
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_testing::daemon::{Daemon, MULTICAST_DNS, Signal};
use homing_testing::{WAIT_LIMIT, logs};
use serde_json::Value;

use crate::topology::Host;

/// The binary under test: `HOMING_BIN`, else the newer of the workspace's release and debug builds.
///
/// # Errors
/// When no binary is found; the message is used as the skip reason.
pub fn binary() -> Result<PathBuf, String> {
    if let Some(path) = std::env::var_os("HOMING_BIN").map(PathBuf::from) {
        let missing = || format!("HOMING_BIN={} does not exist", path.display());
        return if path.is_file() { Ok(path) } else { Err(missing()) };
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let built = ["target/release/homing", "target/debug/homing"].map(|path| root.join(path));
    let age = |path: &PathBuf| path.metadata().and_then(|data| data.modified()).ok();
    let newest = built.into_iter().filter(|path| path.is_file()).max_by_key(age);
    newest.ok_or_else(|| "no homing binary: build one, or name it in HOMING_BIN".to_owned())
}

/// Creates an empty home on a host.
fn home_on(host: &Host, name: &str) -> Result<Daemon> {
    let mut daemon = Daemon::temporary(&binary().map_err(anyhow::Error::msg)?, name)?;
    // A daemon that `up` starts gets its level from that command.
    daemon.variables.push((logs::LEVEL_VARIABLE, logs::level()));
    daemon.variables.push((MULTICAST_DNS, "true".into()));
    Ok(daemon.in_namespace(host.namespace()))
}

/// One agent on one host. Dropping it kills its daemon.
#[derive(Debug)]
pub struct Agent(Daemon);

impl Deref for Agent {
    type Target = Daemon;

    fn deref(&self) -> &Daemon {
        &self.0
    }
}

impl DerefMut for Agent {
    fn deref_mut(&mut self) -> &mut Daemon {
        &mut self.0
    }
}

impl Agent {
    /// Creates an empty home, or fails if it cannot. The first start generates the identity.
    pub fn new(host: &Host, name: &str) -> Result<Self> {
        home_on(host, name).map(Self)
    }

    /// Copies the identity to another host, in a new home containing only `identity.json`.
    ///
    /// # Errors
    /// When the identity cannot be copied.
    pub fn copied_to(&self, host: &Host) -> Result<Self> {
        let copy = Self::new(host, self.name())?;
        copy.copy_key_of(self)?;
        Ok(copy)
    }

    /// Starts the daemon without waiting for it. Fails if it is already running.
    pub fn spawn(&mut self, relays: &[&Relay], extra: &[&str]) -> Result<()> {
        let name = self.name().to_owned();
        ensure!(self.pid().is_err(), "{name} runs already");
        let mut arguments = vec!["daemon", "run", "--hostname", &name];
        arguments.extend(relays.iter().flat_map(|relay| ["--relay", relay.url()]));
        arguments.extend(extra);
        self.0.spawn(&arguments)
    }

    /// Starts the daemon and waits until it is reachable.
    ///
    /// # Errors
    /// When it is not reachable in time.
    pub fn start(&mut self, relays: &[&Relay], extra: &[&str]) -> Result<()> {
        self.spawn(relays, extra)?;
        self.wait_online()
    }

    /// Kills the daemon with SIGKILL. Fails if it is not running.
    pub fn kill(&mut self) -> Result<()> {
        self.pid()?;
        self.0.kill()
    }

    /// Suspends (`true`) or resumes the daemon. Fails if it is not running.
    pub fn suspend(&self, asleep: bool) -> Result<()> {
        self.signal(if asleep { Signal::SIGSTOP } else { Signal::SIGCONT })
    }

    /// Stops the daemon as a user would.
    ///
    /// # Errors
    /// When it does not stop.
    pub fn stop(&mut self) -> Result<()> {
        self.json(&["daemon", "stop"])?;
        self.wait_exit()
    }

    /// Sends SIGTERM to the daemon without waiting for it. Fails if it is not running.
    pub fn terminate(&self) -> Result<()> {
        self.signal(Signal::SIGTERM)
    }

    /// Runs a command that must fail and returns its error object, its exit code and the time it took.
    ///
    /// # Errors
    /// When it succeeds or prints no error object.
    pub fn failure(&self, arguments: &[&str]) -> Result<(Value, i32, Duration)> {
        let finished = self.run(&[arguments, &["--json"]].concat())?;
        ensure!(!finished.ok(), "homing {} succeeded: {}", arguments.join(" "), finished.stdout);
        let last = finished.stderr.lines().last().unwrap_or_default();
        let error = serde_json::from_str(last);
        let error = error.with_context(|| format!("error object: {}", finished.stderr))?;
        Ok((error, finished.code.context("killed by a signal")?, finished.elapsed))
    }

    /// Asks the daemon for its node ID.
    pub fn node_id(&self) -> Result<String> {
        let info = self.json(&["info"])?;
        info["node_id"].as_str().map(str::to_owned).with_context(|| format!("node_id: {info}"))
    }

    /// Starts a command and streams its output lines.
    pub fn stream(&self, arguments: &[&str]) -> Result<Lines> {
        let mut command = self.command(&[arguments, &["-o", "jsonl"]].concat());
        command.stderr(Stdio::null());
        Lines::start(command)
    }
}

/// A relay on a public host. Dropping it kills it.
#[derive(Debug)]
pub struct Relay {
    url: String,
    flags: Vec<String>,
    daemon: Daemon,
}

impl Relay {
    /// Starts `homing relay serve` and waits for its URL.
    ///
    /// # Errors
    /// When it reports none.
    pub fn start(host: &Host) -> Result<Self> {
        Self::start_as(host, &host.address().to_string())
    }

    /// Like [`Self::start`], but with a host name that the agents can resolve.
    pub fn start_as(host: &Host, hostname: &str) -> Result<Self> {
        Self::start_with(host, &["--hostname", hostname])
    }

    /// Like [`Self::start`], but admits only the members of the fleet with this ID.
    pub fn start_for(host: &Host, fleet: &str) -> Result<Self> {
        Self::start_with(host, &["--hostname", &host.address().to_string(), "--fleet", fleet])
    }

    /// Like [`Self::start`], but keeps copies of the members' audit logs.
    pub fn start_as_keeper(host: &Host) -> Result<Self> {
        Self::start_with(host, &["--hostname", &host.address().to_string(), "--keep-logs"])
    }

    fn start_with(host: &Host, flags: &[&str]) -> Result<Self> {
        let mut daemon = home_on(host, "relay")?;
        let url = daemon.start_relay(flags)?;
        Ok(Self { url, flags: flags.iter().map(|flag| (*flag).to_owned()).collect(), daemon })
    }

    /// Restarts the relay after [`Self::kill`] with the same port and certificate.
    ///
    /// # Errors
    /// When it does not start, or its URL has changed.
    pub fn restart(&mut self) -> Result<()> {
        let flags: Vec<_> = self.flags.iter().map(String::as_str).collect();
        let url = self.daemon.start_relay(&flags)?;
        ensure!(url == self.url, "the relay came back as {url}, not {}", self.url);
        Ok(())
    }

    /// Returns the URL for `--relay`.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the relay's home directory.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.daemon.home()
    }

    /// Suspends the relay, so that its connections stay open but nothing answers on them.
    pub fn freeze(&self) -> Result<()> {
        self.daemon.signal(Signal::SIGSTOP)
    }

    /// Kills the relay with SIGKILL.
    pub fn kill(&mut self) {
        let _ = self.daemon.kill();
    }
}

/// A running command and its timestamped output lines. Killed on drop.
#[derive(Debug)]
pub struct Lines {
    child: Child,
    lines: Receiver<(Instant, String)>,
}

impl Lines {
    /// Starts a command and reads what it prints.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(mut command: Command) -> Result<Self> {
        Self::spawn(command.stdin(Stdio::null()))
    }

    /// Works like [`Self::start`], and also returns the command's input.
    pub fn converse(mut command: Command) -> Result<(ChildStdin, Self)> {
        let mut lines = Self::spawn(command.stdin(Stdio::piped()))?;
        Ok((lines.child.stdin.take().context("stdin is piped")?, lines))
    }

    fn spawn(command: &mut Command) -> Result<Self> {
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take().context("stdout is piped")?;
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            for line in BufReader::new(stdout).lines().map_while(Result::ok) {
                if sender.send((Instant::now(), line)).is_err() {
                    return;
                }
            }
        });
        Ok(Self { child, lines })
    }

    /// Starts `homing listen` and waits until it is ready.
    pub fn listen(agent: &Agent, arguments: &[&str]) -> Result<Self> {
        let lines =
            Self::start(agent.command(&[&["listen"], arguments, &["-o", "jsonl"]].concat()))?;
        let (_, line) = lines.next(WAIT_LIMIT).context("`listen` printed nothing")?;
        ensure!(line.contains("homing.listen_ready/v1"), "`listen` says {line}");
        Ok(lines)
    }

    /// Starts a server of `lab-probe` and waits until it listens.
    pub fn serve(command: Command) -> Result<Self> {
        let lines = Self::start(command)?;
        let (_, line) = lines.next(WAIT_LIMIT).context("the server printed nothing")?;
        ensure!(line == "ready", "the server printed {line}");
        Ok(lines)
    }

    /// Returns the next line, if one comes in time.
    #[must_use]
    pub fn next(&self, limit: Duration) -> Option<(Instant, String)> {
        self.lines.recv_timeout(limit).ok()
    }

    /// Returns the unread lines.
    pub fn so_far(&self) -> Vec<(Instant, String)> {
        self.lines.try_iter().collect()
    }

    /// Kills the command.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Lines {
    fn drop(&mut self) {
        self.kill();
    }
}
