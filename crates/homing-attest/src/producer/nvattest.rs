//! GPU reports through NVIDIA's `nvattest` tool, because a static binary cannot load the driver's
//! library.

use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use data_encoding::HEXLOWER;
use tempfile::NamedTempFile;

use super::{OpenResult, ProduceError, Producer, Request, read_line};
use crate::limits::VENDOR_TIME_MAX;
use crate::{Evidence, Platform, nvidia};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug)]
struct Nvattest(PathBuf);

/// Finds the tool without running it, which can take many seconds.
pub(super) fn open(search_path: &OsStr) -> OpenResult {
    let mut programs =
        std::env::split_paths(search_path).map(|directory| directory.join("nvattest"));
    let program = programs.find(|program| program.is_absolute() && program.is_file());
    let program = program.ok_or_else(|| io::Error::other("install NVIDIA's `nvattest` tool"))?;
    Ok(Box::new(Nvattest(program)))
}

impl Producer for Nvattest {
    fn platform(&self) -> Platform {
        Platform::Nvidia
    }

    fn produce(&self, request: &Request) -> Result<Evidence, ProduceError> {
        self.produce_all(request).map(|mut gpus| gpus.swap_remove(0))
    }

    fn produce_all(&self, request: &Request) -> Result<Vec<Evidence>, ProduceError> {
        self.collect(&request.nonce).map_err(|error| ProduceError::new(&self.0, error))
    }
}

impl Nvattest {
    /// Returns the evidence of at least one GPU.
    fn collect(&self, nonce: &[u8; 32]) -> io::Result<Vec<Evidence>> {
        let (output, errors) = (NamedTempFile::new()?, NamedTempFile::new()?);
        let child = Command::new(&self.0)
            .args(["collect-evidence", "--device", "gpu", "--format", "json", "--nonce"])
            .arg(HEXLOWER.encode(nonce))
            .stdin(Stdio::null())
            .stdout(output.reopen()?)
            .stderr(errors.reopen()?)
            .spawn()?;
        let status = wait(child)?;
        let output = read_line(output.path())?;
        if !status.success() {
            let errors = read_line(errors.path())?;
            return Err(io::Error::other(format!(
                "`nvattest` failed ({status}): {errors} {output}"
            )));
        }
        let gpus = nvidia::parse_tool_output(&output).map_err(io::Error::other)?;
        if gpus.is_empty() {
            return Err(io::Error::other("no GPU is in confidential computing mode"));
        }
        Ok(gpus)
    }
}

fn wait(mut child: Child) -> io::Result<ExitStatus> {
    for _ in 0..VENDOR_TIME_MAX.as_millis() / POLL_INTERVAL.as_millis() {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    child.kill()?;
    child.wait()?;
    Err(io::Error::other(format!("`nvattest` did not finish within {VENDOR_TIME_MAX:?}")))
}
