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
        let mut command = self.command(&self.home(to));
        command.args(["key", "restore"]).arg(self.home(from).join("identity.json"));
        let done = command.output().await.map_err(|e| internal_error(to, &e))?;
        if !done.status.success() {
            return Err(internal_error(to, &String::from_utf8_lossy(&done.stderr).trim()));
        }
        Ok(())
    }

    /// Builds a command that ignores the user's `HOMING_*` variables.
    fn command(&self, home: &Path) -> Command {
        let mut command = Command::new(&self.program);
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("HOMING_") {
                command.env_remove(name);
            }
        }
        command.env("HOMING_HOME", home).kill_on_drop(true);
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
