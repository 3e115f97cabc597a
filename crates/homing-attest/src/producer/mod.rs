//! Finds the machine's attestation devices and requests evidence from them.
//!
//! The producers follow the documented kernel and vendor interfaces, and have not been run on real
//! hardware. All calls block.

pub(crate) mod azure;
#[cfg(target_os = "linux")]
mod devices;
mod gramine;
mod nvattest;
#[cfg(test)]
mod tests;
mod tsm;

use std::ffi::OsStr;
use std::fmt::{Debug, Display};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Serialize;

use crate::error::printable;
use crate::limits::ITEM_BYTES_MAX;
use crate::tpm::Tpm;
use crate::{Evidence, Platform};

/// A source of evidence.
pub trait Producer: Debug + Send + Sync {
    /// Returns the platform whose evidence this produces.
    fn platform(&self) -> Platform;

    /// Requests fresh evidence that contains the given values.
    fn produce(&self, request: &Request) -> Result<Evidence, ProduceError>;

    /// Requests evidence from every device of the platform. A machine can have several GPUs.
    fn produce_all(&self, request: &Request) -> Result<Vec<Evidence>, ProduceError> {
        self.produce(request).map(|evidence| vec![evidence])
    }
}

/// The values to include in evidence. Each platform uses those that its format has room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The report data of TDX, SGX and SEV-SNP, and the user data of Nitro.
    pub report_data: [u8; 64],
    /// The nonce of Nitro and NVIDIA.
    pub nonce: [u8; 32],
    /// The public key of Nitro.
    pub public_key: [u8; 32],
}

/// A device's failure to produce evidence.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot get evidence from {}: {reason}", path.display())]
pub struct ProduceError {
    /// The device or program.
    pub path: PathBuf,
    /// What went wrong.
    pub reason: String,
}

impl ProduceError {
    fn new(path: &Path, reason: impl Display) -> Self {
        Self { path: path.to_owned(), reason: printable(&reason.to_string()) }
    }
}

/// One place that was searched for a device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Probe {
    /// The platform that the device belongs to.
    pub platform: Platform,
    /// The device or directory.
    pub path: PathBuf,
    /// Why it cannot be used, or `None` if it can.
    pub problem: Option<String>,
}

/// The result of searching the machine.
#[derive(Debug, Default)]
pub struct Detection {
    /// The preferred producer of each platform that was found.
    pub producers: Vec<Box<dyn Producer>>,
    /// Every place that was searched.
    pub probes: Vec<Probe>,
}

/// The scope of a search for devices.
#[derive(Clone, Copy, Debug)]
pub struct Search<'a> {
    /// The platforms to look for. The devices of others are not touched.
    pub platforms: &'a [Platform],
    /// The TPM, through which Azure delivers SEV-SNP and TDX reports.
    pub tpm: &'a Arc<Tpm>,
    /// The base URL of Azure's metadata service, if it may be asked for TDX quotes.
    pub azure_url: Option<&'a str>,
}

impl Search<'_> {
    /// Searches this machine.
    #[must_use]
    pub fn run(&self) -> Detection {
        self.run_under(Path::new("/"), &std::env::var_os("PATH").unwrap_or_default())
    }

    pub(crate) fn run_under(&self, root: &Path, search_path: &OsStr) -> Detection {
        let mut found = Detection::default();
        let mut probe = |platform, path: &str, open: &dyn Fn(&Path) -> OpenResult| {
            if self.platforms.contains(&platform) {
                let path = root.join(path);
                let is_absent = matches!(path.try_exists(), Ok(false));
                let opened =
                    if is_absent { Err(io::Error::other("not found")) } else { open(&path) };
                found.add(platform, &path, opened);
            }
        };

        probe(Platform::Tdx, TSM_REPORTS, &|path| tsm::open(path, Platform::Tdx));
        // The device itself only makes reports for the local machine. Its driver provides quotes
        // through configfs.
        probe(Platform::Tdx, "dev/tdx_guest", &|_| {
            let advice = format!("quotes need Linux 6.7 or later and access to /{TSM_REPORTS}");
            tsm::open(&root.join(TSM_REPORTS), Platform::Tdx).map_err(|_| io::Error::other(advice))
        });
        probe(Platform::Snp, TSM_REPORTS, &|path| tsm::open(path, Platform::Snp));
        #[cfg(target_os = "linux")]
        {
            probe(Platform::Snp, "dev/sev-guest", &devices::open_sev_guest);
            probe(Platform::Nitro, "dev/nsm", &devices::open_nsm);
        }
        probe(Platform::Sgx, "dev/attestation", &gramine::open);
        probe(Platform::Nvidia, "dev/nvidiactl", &|_| nvattest::open(search_path));

        // An Azure VM offers these platforms through its vTPM instead of a device. A machine has at
        // most one of the two, so the first that is found ends the search.
        for platform in [Platform::Snp, Platform::Tdx] {
            let is_settled = found.has(Platform::Snp) || found.has(Platform::Tdx);
            if self.platforms.contains(&platform) && !is_settled {
                let opened = azure::open(self.tpm, platform, self.azure_url);
                found.add(platform, self.tpm.location(), opened);
            }
        }

        found
    }
}

const TSM_REPORTS: &str = "sys/kernel/config/tsm/report";

type OpenResult = io::Result<Box<dyn Producer>>;

impl Detection {
    fn has(&self, platform: Platform) -> bool {
        self.producers.iter().any(|producer| producer.platform() == platform)
    }

    fn add(&mut self, platform: Platform, path: &Path, opened: OpenResult) {
        let problem = opened.as_ref().err().map(|error| printable(&error.to_string()));
        self.probes.push(Probe { platform, path: path.to_owned(), problem });
        if !self.has(platform) {
            self.producers.extend(opened);
        }
    }
}

/// Reads a device's output, up to the size limit.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(ITEM_BYTES_MAX as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn read_line(path: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read(path)?).trim_matches(['\0', '\n', ' ']).to_owned())
}

/// Writes to an existing pseudo-file and closes it, which is when the value takes effect.
fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    io::Write::write_all(&mut File::options().write(true).open(path)?, bytes)
}

/// Extracts the certificates and CRLs from the entries that an SEV-SNP host supplies.
fn endorsements<'a>(entries: impl Iterator<Item = &'a [u8]>) -> Vec<Vec<u8>> {
    let sets: Vec<_> = entries.filter_map(|entry| crate::Collateral::parse(entry).ok()).collect();
    let items =
        sets.iter().flat_map(crate::Collateral::items).take(crate::limits::ENDORSEMENTS_MAX);
    items.map(|item| item.bytes().to_vec()).collect()
}
