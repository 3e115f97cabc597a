//! The demo's temporary directory and child processes.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use homing_api::{ApiError, Client, Code};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::Mutex;

/// The time after which a step counts as hung. On an idle machine, each takes under a second.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A temporary directory; its processes end with [`Sandbox::close`].
#[derive(Debug)]
pub(super) struct Sandbox {
    dir: PathBuf,
    program: PathBuf,
    children: Mutex<Vec<(String, Child)>>,
}

impl Sandbox {
    pub(super) fn open() -> Result<Self, ApiError> {
        let dir = std::env::temp_dir().join(format!("homing-demo-{}", std::process::id()));
        let dir = std::path::absolute(&dir).unwrap_or(dir);
        std::fs::create_dir(&dir).map_err(|e| internal_error(&dir.display().to_string(), &e))?;
        let program =
            std::env::current_exe().map_err(|e| internal_error("this program's path", &e))?;
        Ok(Self { dir, program, children: Mutex::default() })
    }

    pub(super) fn home(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    pub(super) fn client(&self, name: &str) -> Client {
        Client::new(self.home(name).join("homing.sock"))
    }

    /// Runs this program in the home directory `name` and returns its first line of output.
    pub(super) async fn start(&self, name: &str, args: &[&str]) -> Result<String, ApiError> {
        let home = self.home(name);
        std::fs::create_dir_all(&home).map_err(|e| internal_error(name, &e))?;
        let log =
            std::fs::File::create(home.join("run.log")).map_err(|e| internal_error(name, &e))?;
        let mut child = self
            .command(&home)
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            .spawn()
            .map_err(|e| internal_error(name, &e))?;
        let stdout = child.stdout.take().expect("stdout is piped");
        self.children.lock().await.push((name.to_owned(), child));
        let mut lines = BufReader::new(stdout).lines();
        let line = tokio::time::timeout(STEP_TIMEOUT, lines.next_line()).await;
        match line.ok().and_then(Result::ok).flatten() {
            Some(line) => match serde_json::from_str::<ApiError>(&line) {
                Ok(error) => Err(error),
                Err(_) => Ok(line),
            },
            None => Err(start_failure(name, &home)),
        }
    }

    /// Restores the key of the home directory `from` in a new one.
    pub(super) async fn restore_key(&self, from: &str, to: &str) -> Result<(), ApiError> {
        self.run(to, &format!("key restore ../{from}/identity.json")).await.map(drop)
    }

    /// Returns the directory in which the commands of a host run.
    pub(super) fn workdir(&self, name: &str) -> Result<PathBuf, ApiError> {
        let dir = self.dir.join(format!("{name}-files"));
        std::fs::create_dir_all(&dir).map_err(|e| internal_error(name, &e))?;
        Ok(dir)
    }

    /// Runs a command on a host, and returns its JSON result. Spaces separate its arguments.
    pub(super) async fn run(&self, name: &str, line: &str) -> Result<serde_json::Value, ApiError> {
        let mut command = self.command(&self.home(name));
        command.args(line.split(' ')).arg("--json").current_dir(self.workdir(name)?);
        let what = format!("homing {line}");
        let done = tokio::time::timeout(STEP_TIMEOUT, command.stdin(Stdio::null()).output()).await;
        let done = done.map_err(|_| ApiError::new(Code::Timeout, format!("{what}: timed out")))?;
        let done = done.map_err(|e| internal_error(&what, &e))?;
        if !done.status.success() {
            let said = [done.stderr, done.stdout].concat();
            return Err(internal_error(&what, &String::from_utf8_lossy(&said).trim()));
        }
        serde_json::from_slice(&done.stdout).map_err(|e| internal_error(&what, &e))
    }

    /// Builds a command that ignores the user's `HOMING_*` variables, and sends no multicast.
    fn command(&self, home: &Path) -> Command {
        let mut command = Command::new(&self.program);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("HOMING_") {
                command.env_remove(name);
            }
        }
        command.env("HOMING_HOME", home).env("HOMING_MULTICAST_DNS", "false").kill_on_drop(true);
        command
    }

    /// Sends SIGKILL to a process and returns its ID.
    pub(super) async fn kill(&self, name: &str) -> Result<u32, ApiError> {
        let mut children = self.children.lock().await;
        let at = children.iter().position(|(n, _)| n == name).expect("it was started");
        let (_, mut child) = children.remove(at);
        let pid = child
            .id()
            .ok_or_else(|| ApiError::new(Code::Internal, format!("{name} exited unexpectedly")))?;
        child.kill().await.map_err(|e| internal_error(name, &e))?;
        Ok(pid)
    }

    /// Kills the remaining processes and removes the directory.
    pub(super) async fn close(self) {
        for (_, mut child) in self.children.lock().await.drain(..) {
            let _ = child.kill().await;
        }
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

fn start_failure(name: &str, home: &Path) -> ApiError {
    let log = std::fs::read_to_string(home.join("run.log")).unwrap_or_default();
    let why = log.lines().last().map(str::to_owned);
    ApiError { why, ..ApiError::new(Code::Internal, format!("{name} did not start")) }
}

pub(super) fn internal_error(what: &str, error: &dyn std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, format!("{what}: {error}"))
}
