//! A software TPM on a Unix socket, as a stand-in for the TPM of one host.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::{skip, until};

/// A running `swtpm`, which is killed on drop.
#[derive(Debug)]
pub struct Swtpm {
    process: Child,
    dir: TempDir,
}

/// Finds a program on the `PATH`.
pub fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file())
}

impl Swtpm {
    /// Starts a TPM without an EK certificate, or reports the test as skipped.
    pub fn start() -> Option<Self> {
        Self::prepared(|_| {})
    }

    /// Starts a TPM whose EK is certified by a manufacturer that lives in `authority`.
    pub fn certified(authority: &Path) -> Option<Self> {
        Self::prepared(|state| {
            let (ca, tool) = (authority.display(), program("swtpm_localca").unwrap());
            let files = format!(
                "statedir = {ca}\nsigningkey = {ca}/key.pem\nissuercert = {ca}/issuer.pem\ncertserial = {ca}/serial\n"
            );
            let setup = format!(
                "create_certs_tool = {}\ncreate_certs_tool_config = {ca}/ca.conf\n\
                    create_certs_tool_options = /dev/null\n",
                tool.display()
            );
            std::fs::write(authority.join("ca.conf"), files).unwrap();
            std::fs::write(authority.join("setup.conf"), setup).unwrap();
            let mut command = Command::new("swtpm_setup");
            command.args(["--tpm2", "--create-ek-cert", "--tpmstate"]).arg(state);
            // It hands swtpm a temporary file too.
            command.env("TMPDIR", state);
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
        // Ubuntu's AppArmor profile lets swtpm write here, but not wherever `TMPDIR` points.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        manufacture(dir.path());
        let at = dir.path().display();
        let mut command = Command::new("swtpm");
        command.args(["socket", "--tpm2", "--flags", "not-need-init,startup-clear"]);
        command.args(["--tpmstate", &format!("dir={at}")]);
        command.args(["--server", &format!("type=unixio,path={at}/tpm")]);
        command.args(["--ctrl", &format!("type=unixio,path={at}/tpm.ctrl")]);
        let child = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let tpm = Self { process: child, dir };
        until("swtpm starts", || tpm.tool("tpm2_pcrread", &["sha256:0"]));
        Some(tpm)
    }

    /// Returns the value for `attest.tcti`.
    pub fn tcti(&self) -> String {
        format!("swtpm:path={}/tpm", self.dir.path().display())
    }

    /// Runs a program of tpm2-tools and returns its output if it succeeds.
    pub fn tool(&self, name: &str, args: &[&str]) -> Option<Vec<u8>> {
        let mut command = Command::new(name);
        command.args(args).args(["--tcti", &self.tcti()]).current_dir(&self.dir);
        let done = command.output().unwrap();
        done.status.success().then_some(done.stdout)
    }

    /// Runs a command line of tpm2-tools that must succeed, and unloads any keys that it used.
    pub fn run(&self, line: &str) -> Vec<u8> {
        let words: Vec<_> = line.split(' ').collect();
        let output = self.tool(words[0], &words[1..]).unwrap_or_else(|| panic!("{line} failed"));
        self.tool("tpm2_flushcontext", &["-t"]).unwrap();
        output
    }

    /// Returns the path of a file in the directory where the programs run.
    pub fn path(&self, file: &str) -> PathBuf {
        self.dir.path().join(file)
    }

    /// Writes an NV index as a manufacturer would, defining it if necessary.
    pub fn store(&self, index: &str, data: &[u8]) {
        let (size, attributes) =
            (data.len().to_string(), "ppwrite|ownerread|authread|platformcreate");
        self.tool("tpm2_nvdefine", &[index, "-C", "p", "-s", &size, "-a", attributes]);
        std::fs::write(self.path("data"), data).unwrap();
        self.tool("tpm2_nvwrite", &[index, "-C", "p", "-i", "data"]).unwrap();
    }
}

impl Drop for Swtpm {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}
