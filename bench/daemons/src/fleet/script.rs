//! Runs a helper that takes commands on its input: the light clients, or a Python script that makes
//! the system calls which the standard library lacks.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

/// A running helper. Dropping it ends the process.
pub struct Script(Child);

impl Script {
    /// Starts the Python script at `path` in the repository.
    pub fn start(path: &str, args: &[&str]) -> Result<Self> {
        let mut command = Command::new("python3");
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).args(args);
        Self::spawn(command).context("starting `python3`; install Python 3.15 or later")
    }

    pub fn spawn(mut command: Command) -> Result<Self> {
        Ok(Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?))
    }

    pub fn write(&mut self, text: &str) -> Result<()> {
        Ok(self.0.stdin.as_mut().expect("stdin is piped").write_all(text.as_bytes())?)
    }

    /// Reads an answer of one line. Whatever the script has printed after it is lost.
    pub fn read_line(&mut self) -> Result<String> {
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().expect("stdout is piped")).read_line(&mut line)?;
        Ok(line)
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
