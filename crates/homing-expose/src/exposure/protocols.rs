//! Stores the protocols of the services in `services.json`, in `protocols.json` beside it.
//!
//! The format of `services.json` has no field for them, and refuses unknown ones.

use std::path::{Path, PathBuf};

use homing_api::{ApiError, Stamp};
use homing_types::{Service, ServiceProtocol};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::file::Entry;
use super::limits::FILE_BYTES_MAX;

#[derive(Serialize, Deserialize)]
struct Stated {
    name: Service,
    /// Tells the service from another of that name, since the two files are not written atomically.
    since: Stamp,
    protocol: ServiceProtocol,
}

fn beside(services: &Path) -> PathBuf {
    services.with_file_name("protocols.json")
}

/// Gives the entries their stored protocols. Only searches need them, so damage stops no service.
pub(super) fn read(services: &Path, entries: &mut [Entry]) {
    let path = beside(services);
    let Ok(file) = std::fs::File::open(&path) else { return };
    let text = std::io::BufReader::new(std::io::Read::take(file, FILE_BYTES_MAX));
    let all: Vec<Stated> = serde_json::from_reader(text).unwrap_or_else(|error| {
        warn!(path = %path.display(), %error, "cannot read the protocols of the services");
        Vec::new()
    });
    for entry in entries {
        let stated = all.iter().find(|it| it.name == entry.name && it.since == entry.since);
        entry.speaks = stated.map(|it| it.protocol);
    }
}

/// Replaces the file atomically, or leaves it absent while there is nothing to store.
pub(super) fn write(services: &Path, entries: &[Entry]) -> Result<(), ApiError> {
    let path = beside(services);
    let stated = |entry: &Entry| {
        Some(Stated { name: entry.name.clone(), since: entry.since, protocol: entry.speaks? })
    };
    let all: Vec<Stated> = entries.iter().filter_map(stated).collect();
    if all.is_empty() && !path.exists() {
        return Ok(());
    }
    homing_os::disk::save(&path, &serde_json::to_vec_pretty(&all).expect("names serialise"))
}
