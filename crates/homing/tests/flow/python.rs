//! Runs scripts that use the official MCP and A2A SDKs, in the environment that `cargo xtask test`
//! creates.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use homing_testing::{ReservedPort, until};

use crate::support::Running;

/// Returns the interpreter that has the SDKs, or `None` without that environment.
pub(crate) fn python() -> Option<PathBuf> {
    let folder = PathBuf::from(std::env::var_os("HOMING_AGENT_TOOLS")?);
    let whole = ["bin/mcp", "bin/uvicorn", "bin/a2a-db"].iter().all(|f| folder.join(f).is_file());
    whole.then(|| folder.join("bin/python"))
}

/// Reports a test that needs the SDKs as skipped.
pub(crate) fn skip(test: &str) {
    homing_testing::skip(test, "HOMING_AGENT_TOOLS names no environment with the SDKs");
}

pub(crate) fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/python").join(name)
}

/// A server that creates a file once it listens; killed on drop.
pub(crate) struct Program {
    process: Option<Running>,
    command: Command,
    file: PathBuf,
    pub(crate) port: u16,
    _reserved: ReservedPort,
}

impl Program {
    /// Starts `SCRIPT before… FILE after…` and waits until it listens.
    pub(crate) fn with_port<'a>(
        name: &str,
        file: &Path,
        before: &[&str],
        after: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let reserved = ReservedPort::any();
        let port = reserved.address().port();
        let mut command = Command::new(python().unwrap());
        command.arg(script(name)).args(before).arg(file).args(after);
        command.env("PORT", port.to_string()).stdin(Stdio::null());
        Self { process: None, command, file: file.into(), port, _reserved: reserved }.again()
    }

    /// Restarts the server on the same port.
    pub(crate) fn again(mut self) -> Self {
        self.process = None;
        std::fs::remove_file(&self.file).ok();
        self.process = Some(Running(self.command.spawn().unwrap()));
        until(&format!("{:?} starts", self.command), || self.file.exists());
        self
    }
}
