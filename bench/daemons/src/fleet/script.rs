//! Runs the Python scripts that make the system calls which the standard library lacks.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};

/// A running Python script. Dropping it ends the process.
pub struct Script(Child);

impl Script {
    /// Starts the script at `path` in the repository.
    pub fn start(path: &str, args: &[&str]) -> Result<Self> {
        let mut command = Command::new("python3");
        command.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).args(args);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        Ok(Self(child.context("starting `python3`; install Python 3.9 or later")?))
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
