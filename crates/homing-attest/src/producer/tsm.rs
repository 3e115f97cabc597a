//! TDX quotes and SEV-SNP reports through configfs-tsm (Linux 6.7, `ABI/testing/configfs-tsm`).
//!
//! Creating a directory makes the kernel fill it with attributes. We write `inblob` and read
//! `outblob`; `generation` counts the writes, which reveals interference by another process.
//!
//! The attributes always belong to root, even in another account's directory. That account needs an
//! entry that root has created and handed over.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::{OpenResult, ProduceError, Producer, Request, endorsements, read, read_line, write};
use crate::limits::ENDORSEMENTS_MAX;
use crate::reader::Reader;
use crate::{Evidence, Platform};

/// The start of the names of our entries, both temporary and prepared.
const ENTRY_PREFIX: &str = "homing";
const NO_ENTRY: &str = "needs root, or an entry named homing whose files belong to this account";

#[derive(Debug)]
struct Tsm {
    reports: PathBuf,
    platform: Platform,
}

pub(super) fn open(reports: &Path, platform: Platform) -> OpenResult {
    let provider = with_entry(reports, |entry| read_line(&entry.join("provider")))?;
    match (platform, provider.as_str()) {
        (Platform::Tdx, "tdx_guest") | (Platform::Snp, "sev_guest") => {
            Ok(Box::new(Tsm { reports: reports.to_owned(), platform }))
        }
        _ => Err(io::Error::other(format!("the provider is {provider}"))),
    }
}

impl Producer for Tsm {
    fn platform(&self) -> Platform {
        self.platform
    }

    fn produce(&self, request: &Request) -> Result<Evidence, ProduceError> {
        with_entry(&self.reports, |entry| request_report(entry, self.platform, request))
            .map_err(|error| ProduceError::new(&self.reports, error))
    }
}

/// Does `work` in a new entry, or in a prepared one if this account cannot use new ones.
fn with_entry<T>(reports: &Path, work: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    // Attributes cannot be unlinked, so the recursive removal of `TempDir` would fail.
    let created = tempfile::Builder::new().prefix(ENTRY_PREFIX).tempdir_in(reports);
    let created = created.map(tempfile::TempDir::keep);
    let entry = match &created {
        Ok(entry) if is_writable(entry) => Ok(entry.clone()),
        Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
            prepared_entry(reports).ok_or_else(|| io::Error::other(error.to_string()))
        }
        _ => prepared_entry(reports).ok_or_else(|| io::Error::other(NO_ENTRY)),
    };
    let result = entry.and_then(|entry| {
        // Several daemons of one account may share a prepared entry.
        let directory = File::open(&entry)?;
        directory.lock()?;
        work(&entry)
    });
    created.map_or(Ok(()), fs::remove_dir).and(result)
}

fn prepared_entry(reports: &Path) -> Option<PathBuf> {
    let entries = fs::read_dir(reports).ok()?.flatten();
    let ours =
        entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(ENTRY_PREFIX));
    ours.map(|entry| entry.path()).find(|entry| is_writable(entry))
}

/// Returns whether this account can make a request. Opening alone does not count as a write.
fn is_writable(entry: &Path) -> bool {
    File::options().write(true).open(entry.join("inblob")).is_ok()
}

fn request_report(entry: &Path, platform: Platform, request: &Request) -> io::Result<Evidence> {
    let is_snp = platform == Platform::Snp;
    let generation =
        || read_line(&entry.join("generation"))?.parse::<u64>().map_err(io::Error::other);
    let before = generation()?;
    if is_snp {
        write(&entry.join("privlevel"), &read(&entry.join("privlevel_floor"))?)?;
    }
    write(&entry.join("inblob"), &request.report_data)?;
    let report = read(&entry.join("outblob"))?;
    if report.is_empty() {
        return Err(io::Error::other(
            "the report is empty; check the host's quote generation service",
        ));
    }
    let table = if is_snp { read(&entry.join("auxblob"))? } else { Vec::new() };
    let our_writes = 1 + u64::from(is_snp);
    if generation()?.wrapping_sub(before) != our_writes {
        return Err(io::Error::other("another process changed the request"));
    }
    Ok(Evidence { report, endorsements: endorsements(table_entries(&table)) })
}

/// Reads the certificate table of the GHCB specification, §4.1.8.1: a GUID, an offset and a length
/// for each entry, ending with zeros.
fn table_entries(table: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = Reader::new("certificate table", table);
    let next = move || {
        reader.take(16).ok().filter(|guid| *guid != [0; 16])?;
        let mut number = || reader.array().ok().map(|bytes| u32::from_le_bytes(bytes) as usize);
        table.get(number()?..)?.get(..number()?)
    };
    std::iter::from_fn(next).take(ENDORSEMENTS_MAX)
}
