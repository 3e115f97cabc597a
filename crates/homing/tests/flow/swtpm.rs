//! A software TPM on a Unix socket, as a stand-in for the TPM of one host.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use homing_testing::{skip, until};
use tempfile::TempDir;

use crate::support::Running;

pub(crate) struct Swtpm {
    _process: Running,
    dir: TempDir,
}

pub(crate) fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file())
}

impl Swtpm {
    /// Starts a TPM without an EK certificate, or reports the test as skipped.
    pub(crate) fn start() -> Option<Self> {
        Self::prepared(|_| {})
    }

    /// Starts a TPM whose EK is certified by a manufacturer that lives in `authority`.
    pub(crate) fn certified(authority: &Path) -> Option<Self> {
        Self::prepared(|state| {
            let (ca, tool) = (authority.display(), program("swtpm_localca").unwrap());
            let files = format!(
                "statedir = {ca}\nsigningkey = {ca}/key.pem\nissuercert = {ca}/issuer.pem\ncertserial = {ca}/serial\n"
            );
            let setup = format!(
                "create_certs_tool = {}\ncreate_certs_tool_config = {ca}/ca.conf\ncreate_certs_tool_options = /dev/null\n",
                tool.display()
            );
            std::fs::write(authority.join("ca.conf"), files).unwrap();
            std::fs::write(authority.join("setup.conf"), setup).unwrap();
            let mut command = Command::new("swtpm_setup");
            command.args(["--tpm2", "--create-ek-cert", "--tpmstate"]).arg(state);
            let done = command.arg("--config").arg(authority.join("setup.conf")).output().unwrap();
            assert!(done.status.success(), "{done:?}");
        })
    }

    fn prepared(manufacture: impl FnOnce(&Path)) -> Option<Self> {
        let needed = ["swtpm", "swtpm_setup", "swtpm_localca", "tpm2_quote"];
        if let Some(missing) = needed.iter().find(|name| program(name).is_none()) {
            skip("live TPM", &format!("{missing} is not installed"));
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        manufacture(dir.path());
        let at = dir.path().display();
        let mut command = Command::new("swtpm");
        command.args(["socket", "--tpm2", "--flags", "not-need-init,startup-clear"]);
        command.args(["--tpmstate", &format!("dir={at}")]);
        command.args(["--server", &format!("type=unixio,path={at}/tpm")]);
        command.args(["--ctrl", &format!("type=unixio,path={at}/tpm.ctrl")]);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let tpm = Self { _process: Running(child), dir };
        until("swtpm starts", || tpm.tool("tpm2_pcrread", &["sha256:0"]));
        Some(tpm)
    }

    pub(crate) fn tcti(&self) -> String {
        format!("swtpm:path={}/tpm", self.dir.path().display())
    }

    /// Runs a program of tpm2-tools and returns its output if it succeeds.
    pub(crate) fn tool(&self, name: &str, args: &[&str]) -> Option<Vec<u8>> {
        let done = Command::new(name).args(args).args(["--tcti", &self.tcti()]).output().unwrap();
        done.status.success().then_some(done.stdout)
    }
}
