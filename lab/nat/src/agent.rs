//! Runs daemons, relays and commands inside namespaces, as a user would.
//!
//! An [`Agent`] is a home directory, a host and a name. Moving one copies only `identity.json`.
//! Commands use JSON output and have a timeout.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use homing_testing::{WAIT_LIMIT, logs, within};
use serde_json::Value;
use tempfile::TempDir;

use crate::exec::{self, Finished};
use crate::namespace::Namespace;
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

/// One agent on one host. Dropping it kills its daemon.
#[derive(Debug)]
pub struct Agent {
    name: String,
    namespace: Namespace,
    home: TempDir,
    daemon: Option<Child>,
}

impl Agent {
    /// Creates an empty home, or fails if it cannot. The first start generates the identity.
    pub fn new(host: &Host, name: &str) -> Result<Self> {
        let home = tempfile::Builder::new().prefix("hl-").tempdir()?;
        let namespace = host.namespace().clone();
        Ok(Self { name: name.to_owned(), namespace, home, daemon: None })
    }

    /// Copies the identity to another host, in a new home containing only `identity.json`.
    ///
    /// # Errors
    /// When the identity cannot be copied.
    pub fn copied_to(&self, host: &Host) -> Result<Self> {
        let copy = Self::new(host, &self.name)?;
        fs::copy(self.home.path().join("identity.json"), copy.home.path().join("identity.json"))?;
        Ok(copy)
    }

    /// Returns the agent's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the agent's home directory.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Builds a `homing` command for this agent. Fails if the binary is missing.
    pub fn command(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = self.program(binary().map_err(anyhow::Error::msg)?);
        command.args(arguments);
        Ok(command)
    }

    /// Builds a command in the agent's namespace, with its home set and proxies disabled.
    #[must_use]
    pub fn program(&self, program: impl AsRef<Path>) -> Command {
        let mut command = self.namespace.command(program);
        for name in ["http_proxy", "https_proxy", "all_proxy", "no_proxy"] {
            command.env_remove(name).env_remove(name.to_uppercase());
        }
        command.env("HOMING_HOME", self.home.path()).env(logs::LEVEL_VARIABLE, logs::level());
        command
    }

    /// Starts the daemon as a direct child, so that it can be killed reliably, without waiting for
    /// it. Fails if it is already running.
    pub fn spawn(&mut self, relays: &[&Relay], extra: &[&str]) -> Result<()> {
        ensure!(self.daemon.is_none(), "{} runs already", self.name);
        let mut command = self.command(&["daemon", "run", "--hostname", &self.name])?;
        for relay in relays {
            command.args(["--relay", relay.url()]);
        }
        let log = fs::File::options().create(true).append(true).open(self.log_path())?;
        command.args(extra).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.daemon = Some(command.spawn()?);
        Ok(())
    }

    /// Starts the daemon and waits until it is reachable.
    ///
    /// # Errors
    /// When it is not reachable in time.
    pub fn start(&mut self, relays: &[&Relay], extra: &[&str]) -> Result<()> {
        self.spawn(relays, extra)?;
        self.wait_online()
    }

    /// Waits until the daemon answers and is online.
    ///
    /// # Errors
    /// When that never happens. The error includes the tail of the log.
    pub fn wait_online(&self) -> Result<()> {
        let online = within(WAIT_LIMIT, &format!("{} is online", self.name), || {
            self.json(&["wait", "online", "--timeout", "5s"])
        });
        online.map(drop).map_err(anyhow::Error::msg)
    }

    /// Kills the daemon with SIGKILL. Fails if it is not running.
    pub fn kill(&mut self) -> Result<()> {
        let mut child = self.daemon.take().context("no daemon to kill")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Suspends (`true`) or resumes the daemon. Fails if it is not running.
    pub fn suspend(&self, asleep: bool) -> Result<()> {
        let child = self.daemon.as_ref().context("no daemon to suspend")?;
        signal(child, if asleep { "-STOP" } else { "-CONT" })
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
        signal(self.daemon.as_ref().context("no daemon to terminate")?, "-TERM")
    }

    /// Waits until the daemon exits by itself. Fails if it does not.
    pub fn wait_exit(&mut self) -> Result<()> {
        let child = self.daemon.as_mut().context("no daemon to stop")?;
        within(WAIT_LIMIT, "the daemon exits", || child.try_wait().ok().flatten())
            .map_err(|failure| anyhow!("{failure}\n{}", self.log_tail()))?;
        self.daemon = None;
        Ok(())
    }

    /// Runs a command to completion.
    ///
    /// # Errors
    /// When it cannot be started. A non-zero exit is reported in the result.
    pub fn run(&self, arguments: &[&str]) -> Result<Finished> {
        exec::run(self.command(arguments)?, "", WAIT_LIMIT)
    }

    /// Runs a command and parses its JSON output. Fails if either step does.
    pub fn json(&self, arguments: &[&str]) -> Result<Value> {
        let finished = self.run(&[arguments, &["--json"]].concat())?;
        if !finished.ok() {
            let Finished { code, stderr, elapsed, .. } = finished;
            bail!(
                "{}: homing {}: exit {code:?} after {elapsed:?}: {}\n{}",
                self.name,
                arguments.join(" "),
                stderr.trim(),
                self.log_tail()
            );
        }
        serde_json::from_str(&finished.stdout).with_context(|| format!("JSON: {}", finished.stdout))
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
        let mut command = self.command(&[arguments, &["-o", "jsonl"]].concat())?;
        command.stderr(Stdio::null());
        Lines::start(command)
    }

    fn log_path(&self) -> PathBuf {
        self.home.path().join("lab.log")
    }

    /// Returns the tail of the daemon's log, for failure messages.
    #[must_use]
    pub fn log_tail(&self) -> String {
        self.last_log_lines(25)
    }

    /// Works like [`Self::log_tail`] with a chosen number of lines.
    #[must_use]
    pub fn last_log_lines(&self, count: usize) -> String {
        let read = |name: &str| fs::read_to_string(self.home.path().join(name)).unwrap_or_default();
        let text = read("lab.log") + &read("daemon.log");
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(count)..].join("\n    ");
        format!("    log of {}:\n    {tail}", self.name)
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        if self.daemon.is_some() {
            let _ = self.kill();
        }
        logs::collect(&self.name, self.home.path());
    }
}

fn signal(child: &Child, flag: &str) -> Result<()> {
    let mut kill = Command::new("kill");
    kill.args([flag, &child.id().to_string()]);
    exec::must(kill, "").map(drop)
}

/// A relay on a public host. Dropping it kills it.
#[derive(Debug)]
pub struct Relay {
    url: String,
    process: Lines,
    namespace: Namespace,
    flags: Vec<String>,
    home: TempDir,
}

impl Drop for Relay {
    fn drop(&mut self) {
        logs::collect("relay", self.home.path());
    }
}

impl Relay {
    /// Starts `homing relay serve` and waits for the URL that it prints.
    ///
    /// # Errors
    /// When it prints none.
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
        let home = tempfile::Builder::new().prefix("hl-").tempdir()?;
        let namespace = host.namespace().clone();
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let (url, process) = Self::run(&namespace, &flags, home.path())?;
        Ok(Self { url, process, namespace, flags, home })
    }

    /// Restarts the relay after [`Self::kill`] with the same port and certificate.
    ///
    /// # Errors
    /// When it does not start, or its URL has changed.
    pub fn restart(&mut self) -> Result<()> {
        let (url, process) = Self::run(&self.namespace, &self.flags, self.home.path())?;
        ensure!(url == self.url, "the relay came back as {url}, not {}", self.url);
        self.process = process;
        Ok(())
    }

    fn run(namespace: &Namespace, flags: &[String], home: &Path) -> Result<(String, Lines)> {
        let mut command = namespace.command(binary().map_err(anyhow::Error::msg)?);
        command.args(["relay", "serve", "-o", "jsonl"]).args(flags);
        command.env("HOMING_HOME", home).env(logs::LEVEL_VARIABLE, logs::level());
        let log = fs::File::create(home.join("lab.log"))?;
        command.stderr(log);
        let process = Lines::start(command)?;
        let Some((_, line)) = process.next(WAIT_LIMIT) else {
            let log = fs::read_to_string(home.join("lab.log")).unwrap_or_default();
            bail!("the relay printed nothing: {log}");
        };
        let said: Value = serde_json::from_str(&line).with_context(|| line.clone())?;
        let url = said["relay"].as_str().with_context(|| format!("no relay URL in {line}"))?;
        Ok((url.to_owned(), process))
    }

    /// Returns the URL for `--relay`.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the relay's home directory.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Suspends the relay, so that its connections stay open but nothing answers on them.
    pub fn freeze(&self) -> Result<()> {
        signal(&self.process.child, "-STOP")
    }

    /// Kills the relay with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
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
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn()?;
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
            Self::start(agent.command(&[&["listen"], arguments, &["-o", "jsonl"]].concat())?)?;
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
