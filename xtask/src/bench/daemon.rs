//! Runs a release daemon with its own home directory for benchmarks.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

/// How long the local API may take to answer.
const API_LIMIT: Duration = Duration::from_secs(30);

/// A home directory and, while it runs, its daemon. Dropping it kills the daemon by its pid.
pub struct Daemon {
    binary: PathBuf,
    home: PathBuf,
    namespace: Option<PathBuf>,
    child: Option<Child>,
}

/// Runs a benchmark in a temporary directory whose path is short enough for Unix sockets.
pub fn in_scratch(measure: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let scratch = std::env::temp_dir().join(format!("hb-{}", std::process::id()));
    std::fs::create_dir_all(&scratch)?;
    let result = measure(&scratch);
    std::fs::remove_dir_all(&scratch)?;
    result
}

/// Returns the agent count from `HOMING_SWARM`, or the given default.
pub fn agents_or(usual: usize) -> Result<usize> {
    match std::env::var("HOMING_SWARM") {
        Ok(text) => text.parse().context("HOMING_SWARM must be a number"),
        Err(_) => Ok(usual),
    }
}

impl Daemon {
    /// Creates a fresh home below `scratch`.
    pub fn new(binary: &Path, scratch: &Path, name: &str) -> Result<Self> {
        let home = scratch.join(name);
        std::fs::create_dir_all(&home)?;
        Ok(Self { binary: binary.to_owned(), home, namespace: None, child: None })
    }

    /// Makes the daemon run in the network namespace that is mounted at `path`.
    pub fn in_namespace(mut self, path: PathBuf) -> Self {
        self.namespace = Some(path);
        self
    }

    pub fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().context("the daemon is not running")?.id())
    }

    /// Returns what the daemon has printed since its start.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.home.join("run.log")).unwrap_or_default()
    }

    pub fn configure(&self, text: &str) -> Result<()> {
        std::fs::write(self.home.join("config.toml"), text).context("writing the configuration")
    }

    /// Spawns `homing ARGS…` without waiting for it.
    pub fn spawn(&mut self, args: &[&str]) -> Result<()> {
        let log = std::fs::File::create(self.home.join("run.log"))?;
        let mut command = self.command(args);
        if let Some(path) = &self.namespace {
            // `nsenter` replaces itself with the daemon, so the pid stays the same.
            command = Command::new("nsenter");
            command.arg(format!("--net={}", path.display())).arg(&self.binary);
            command.args(args).env("HOMING_HOME", &self.home);
        }
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().context("starting the daemon")?);
        Ok(())
    }

    /// Starts the daemon and returns the time until it is online.
    pub fn start(&mut self, args: &[&str]) -> Result<Duration> {
        let began = Instant::now();
        self.spawn(&[&["daemon", "run"], args].concat())?;
        // Retry, because the command fails until the socket exists.
        self.until_ok(&["wait", "online", "--timeout", "10s"], Duration::from_secs(10))?;
        Ok(began.elapsed())
    }

    /// Starts the daemon on loopback, joins through the ticket `peer` and returns `homing info`
    /// once online.
    pub fn enter(&mut self, peer: Option<&str>, limit: Duration) -> Result<Value> {
        let mut args = vec!["daemon", "run", "--listen", "127.0.0.1:0"];
        args.extend(peer.iter().flat_map(|ticket| ["--peer", ticket]));
        self.spawn(&args)?;
        self.until_ok(&["wait", "online", "--timeout", "10s"], limit)?;
        self.json(&["info"])
    }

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
        Ok(std::fs::remove_dir_all(&self.home)?)
    }

    pub fn has_exited(&mut self) -> Result<bool> {
        let Some(child) = &mut self.child else { return Ok(true) };
        Ok(child.try_wait()?.is_some())
    }

    /// Sends a signal such as `TERM` to the daemon.
    pub fn signal(&self, name: &str) -> Result<()> {
        let script = format!("kill -s {name} {}", self.pid()?);
        ensure!(Command::new("sh").args(["-c", &script]).status()?.success(), "`{script}` failed");
        Ok(())
    }

    /// Copies the identity into a new home, as when moving to another host.
    pub fn replace_agent(&self, scratch: &Path, name: &str) -> Result<Self> {
        let next = Self::new(&self.binary, scratch, name)?;
        std::fs::copy(self.home.join("identity.json"), next.home.join("identity.json"))?;
        Ok(next)
    }

    /// Returns resident memory in bytes (`VmRSS` of the daemon).
    pub fn memory_bytes(&self) -> Result<u64> {
        let pid = self.pid()?;
        let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
        let line = status.lines().find(|l| l.starts_with("VmRSS:")).context("no VmRSS")?;
        let kib: u64 = line.split_whitespace().nth(1).context("expected a number")?.parse()?;
        Ok(kib * 1_024)
    }

    /// Returns the CPU time used in seconds (`utime` and `stime`; Linux counts in hundredths).
    pub fn cpu_seconds(&self) -> Result<f64> {
        let pid = self.pid()?;
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let fields = stat.rsplit_once(") ").context("no stat")?.1.split_whitespace();
        let ticks: u64 = fields.skip(11).take(2).filter_map(|f| f.parse::<u64>().ok()).sum();
        Ok(ticks as f64 / 100.0)
    }

    /// Runs a command that must succeed and returns its JSON.
    pub fn json(&self, args: &[&str]) -> Result<Value> {
        self.try_json(args)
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

    /// Retries a command until it succeeds and returns the elapsed time.
    pub fn until_ok(&self, args: &[&str], limit: Duration) -> Result<Duration> {
        let began = Instant::now();
        loop {
            match self.try_json(args) {
                Ok(_) => return Ok(began.elapsed()),
                Err(error) if began.elapsed() > limit => return Err(error),
                Err(_) => std::thread::sleep(Duration::from_millis(5)),
            }
        }
    }

    fn try_json(&self, args: &[&str]) -> Result<Value> {
        let output = self.command(&[args, &["--json"]].concat()).stdin(Stdio::null()).output()?;
        if !output.status.success() {
            bail!("homing {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr));
        }
        let text = String::from_utf8(output.stdout)?;
        ensure!(!text.is_empty(), "homing {} printed nothing", args.join(" "));
        // Streams print a line per object: the first one is enough here.
        let first = text.lines().next().unwrap_or_default();
        Ok(serde_json::from_str(&text).or_else(|_| serde_json::from_str(first))?)
    }

    /// Prepares `homing ARGS…` for this home.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(args).env("HOMING_HOME", &self.home);
        command
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}
