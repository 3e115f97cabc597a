//! Runs the programs of tpm2-tools in a private temporary directory.

use std::fs::{self, File};
use std::io;
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// About a minute; a discrete TPM can take half of that to derive an RSA key.
const POLLS_MAX: u32 = 30_000;
/// The exit status with which all the programs report a bad option.
const OPTION_ERROR: i32 = 2;

/// A failure to use a TPM.
#[derive(Debug, thiserror::Error)]
pub enum TpmError {
    /// tpm2-tools is not installed.
    #[error("{0} was not found: install the tpm2-tools package")]
    NotInstalled(String),
    /// A program does not know one of its options.
    #[error("{0} rejected its options: install tpm2-tools 4.1 or later")]
    TooOld(String),
    /// A program failed or timed out.
    #[error("{program} failed: {reason}")]
    Failed {
        /// The program's name.
        program: String,
        /// Its error message.
        reason: String,
    },
    /// The device or a temporary file is inaccessible.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The EK certificate is missing, untrusted or unsuitable.
    #[error("cannot use the TPM's endorsement certificate: {0}")]
    Certificate(String),
}

/// A directory for the programs' files, and the TCTI through which they reach the TPM.
#[derive(Debug)]
pub(super) struct Tools {
    dir: TempDir,
    tcti: String,
}

impl Tools {
    pub(super) fn new(tcti: &str) -> Result<Self, TpmError> {
        use std::os::unix::fs::PermissionsExt;
        let private = fs::Permissions::from_mode(0o700);
        let dir = tempfile::Builder::new().prefix("homing-tpm-").permissions(private).tempdir()?;
        Ok(Self { dir, tcti: tcti.to_owned() })
    }

    pub(super) fn read(&self, file: &str) -> Result<Vec<u8>, TpmError> {
        Ok(fs::read(self.dir.path().join(file))?)
    }

    pub(super) fn write(&self, file: &str, bytes: &[u8]) -> Result<(), TpmError> {
        Ok(fs::write(self.dir.path().join(file), bytes)?)
    }

    /// Runs a program that loads keys, then unloads them unless a resource manager does so.
    pub(super) fn run_with_keys(&self, tool: &str, args: &str) -> Result<(), TpmError> {
        let result = self.run(tool, args);
        if self.tcti.contains("/dev/tpmrm") || self.tcti.starts_with("tabrmd") {
            return result;
        }
        result.and(self.run("flushcontext", "--transient-object"))
    }

    /// Runs `tpm2_TOOL` with space-separated arguments, without a shell.
    pub(super) fn run(&self, tool: &str, args: &str) -> Result<(), TpmError> {
        let program = format!("tpm2_{tool}");
        let mut command = Command::new(&program);
        command.args(args.split(' ')).args(["--tcti", &self.tcti]).current_dir(&self.dir);
        command.stdin(Stdio::null()).stdout(Stdio::null());

        // Errors go to a file, because a pipe that nobody reads could block the program.
        let mut child = match command.stderr(File::create(self.dir.path().join("log"))?).spawn() {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                return Err(TpmError::NotInstalled(program));
            }
            child => child?,
        };

        // The standard library cannot wait for a child with a timeout, and a TPM may hang.
        for _ in 0..POLLS_MAX {
            match child.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) if status.code() == Some(OPTION_ERROR) => {
                    return Err(TpmError::TooOld(program));
                }
                Some(status) => {
                    let log = String::from_utf8_lossy_owned(self.read("log")?);
                    let reason = log.lines().find_map(|line| line.strip_prefix("ERROR: "));
                    let reason = reason.map_or_else(|| status.to_string(), str::to_owned);
                    return Err(TpmError::Failed { program, reason });
                }
                None => std::thread::sleep(POLL_INTERVAL),
            }
        }

        child.kill()?;
        child.wait()?;
        Err(TpmError::Failed { program, reason: "the TPM did not respond".into() })
    }
}
