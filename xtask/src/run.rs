//! Runs subprocesses, streaming and capturing their output.

use std::cell::Cell;
use std::ffi::OsString;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::output;

thread_local! {
    static CPU_TIME: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// Returns the processor time of all programs that this thread has run.
pub fn cpu_time() -> Duration {
    CPU_TIME.get()
}

/// Returns the directory that holds the workspace's `Cargo.toml`.
pub fn workspace_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is inside the workspace").into()
}

/// Returns `CARGO_TARGET_DIR` or the default target directory.
pub fn target_dir(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from)
}

/// Returns `$HOMING_BIN`, or builds the `debug` or `release` binary.
pub fn binary(root: &Path, profile: &str) -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("HOMING_BIN") {
        ensure!(Path::new(&path).is_file(), "HOMING_BIN={} is not a file", path.display());
        return Ok(std::path::absolute(path)?);
    }
    let name = if profile == "debug" { "dev" } else { profile };
    // With `--package`, the dependencies would get other features than for the tests and benchmarks.
    cargo(root, &["build", "--bin", "homing", "--profile", name]).text()?;
    Ok(root.join(target_dir(root)).join(profile).join("homing"))
}

pub struct Run(Command);

pub struct Completion {
    /// Exit code 0.
    pub success: bool,
    /// Lines of its standard output.
    pub lines: Vec<String>,
}

/// Prepares a cargo command with the current toolchain.
pub fn cargo(root: &Path, args: &[&str]) -> Run {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    Run::new(root, cargo, args).without_package_variables()
}

pub fn program(root: &Path, name: &str, args: &[&str]) -> Run {
    Run::new(root, name.into(), args)
}

/// Returns whether `name` is a file in `PATH`, or the absolute path of a file.
pub fn is_installed(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin".into(), "/sbin".into()]);
    dirs.into_iter().any(|dir| dir.join(name).is_file())
}

impl Run {
    fn new(root: &Path, program: OsString, args: &[&str]) -> Self {
        let mut command = Command::new(program);
        command.current_dir(root).args(args).stdin(Stdio::null());
        // Packages are installed uncompiled, so without the cache each import would compile them.
        command.env_remove("PYTHONDONTWRITEBYTECODE");
        Self(command)
    }

    /// Removes cargo's per-package variables, which would make build scripts rerun.
    pub fn without_package_variables(mut self) -> Self {
        for (name, _) in std::env::vars_os() {
            let name = name.to_string_lossy();
            if ["CARGO_MANIFEST_", "CARGO_PKG_"].iter().any(|own| name.starts_with(own)) {
                self.0.env_remove(&*name);
            }
        }
        self
    }

    /// Lets `wrapper` start the command.
    pub fn under(self, wrapper: &Path) -> Self {
        let folder = self.0.get_current_dir().expect("every command has a folder");
        let mut outer = Self::new(folder, wrapper.into(), &[]);
        outer.0.arg(self.0.get_program()).args(self.0.get_args());
        for (name, value) in self.0.get_envs() {
            match value {
                Some(value) => outer.0.env(name, value),
                None => outer.0.env_remove(name),
            };
        }
        outer
    }

    /// Adds an environment variable.
    pub fn env(mut self, name: &str, value: impl AsRef<std::ffi::OsStr>) -> Self {
        self.0.env(name, value);
        self
    }

    /// Adds several environment variables.
    pub fn envs(mut self, variables: &[(&str, OsString)]) -> Self {
        self.0.envs(variables.iter().cloned());
        self
    }

    /// Adds an argument, such as a path.
    pub fn arg(mut self, arg: impl AsRef<std::ffi::OsStr>) -> Self {
        self.0.arg(arg);
        self
    }

    /// Runs a command that must succeed and returns its standard output.
    pub fn text(self) -> Result<String> {
        let program = self.0.get_program().to_owned();
        let ended = self.quiet()?;
        ensure!(ended.success, "`{}` failed", program.display());
        Ok(ended.lines.into_iter().map(|line| line + "\n").collect())
    }

    /// Runs the command, printing and capturing its standard output.
    pub fn stream(self) -> Result<Completion> {
        self.go(true)
    }

    /// Runs the command silently and returns whether it succeeded.
    pub fn succeeds(self) -> bool {
        self.quiet().is_ok_and(|ended| ended.success)
    }

    /// Runs the command and captures its standard output.
    pub fn quiet(self) -> Result<Completion> {
        self.go(false)
    }

    fn go(mut self, show: bool) -> Result<Completion> {
        let shown = format!("{:?}", self.0).replace('"', "");
        self.0.stdout(Stdio::piped()).stderr(output::stderr()?);
        let mut child = self.0.spawn().with_context(|| format!("starting `{shown}`"))?;
        let stdout = child.stdout.take().expect("stdout was piped");
        let mut lines = Vec::new();
        for line in BufReader::new(stdout).split(b'\n') {
            let line = String::from_utf8_lossy(&line?).into_owned();
            if show {
                output::line(&line);
            }
            lines.push(line);
        }
        CPU_TIME.set(CPU_TIME.get() + cpu_time_at_exit(child.id()).unwrap_or_default());
        let status = child.wait().with_context(|| format!("waiting for `{shown}`"))?;
        Ok(Completion { success: status.success(), lines })
    }
}

/// Waits until a child has exited, and returns the processor time of it and of the processes that
/// it waited for. The standard library discards that time when it reaps the child.
fn cpu_time_at_exit(pid: u32) -> Option<Duration> {
    /// The unit of times in `/proc`.
    const TICK: Duration = Duration::from_millis(10);
    loop {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // After the name come the state and, ten fields later, four times; see proc_pid_stat(5).
        let mut fields = stat.rsplit_once(") ")?.1.split(' ');
        if fields.next()? == "Z" {
            let ticks = fields.skip(10).take(4).map(|ticks| ticks.parse::<u32>().ok());
            return Some(TICK * ticks.sum::<Option<u32>>()?);
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}
