//! Stores in `sources.json` which services come from a flag or a setting.
//!
//! The format of `services.json` has no field for that, and refuses unknown ones.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use homing_api::ApiError;
use homing_api::documents::ServiceSource;
use homing_os::{disk, text_file};
use homing_types::Service;
use serde::{Deserialize, Serialize};

use super::limits::FILE_BYTES_MAX;

const FILE: &str = "sources.json";

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Sources {
    /// The saved services that `--expose` has added.
    pub(super) flags: BTreeSet<Service>,
    /// What the latest start took from the settings, so that the next can say what has gone.
    pub(super) declared: BTreeMap<Service, ServiceSource>,
}

/// Reads the file beside `services`. No service depends on it, so a damaged one counts as empty.
pub(super) fn read(services: &Path) -> Sources {
    let text = text_file::read(&services.with_file_name(FILE), FILE_BYTES_MAX).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}

pub(super) fn update(services: &Path, change: impl FnOnce(&mut Sources)) -> Result<(), ApiError> {
    let before = read(services);
    let mut sources = before.clone();
    change(&mut sources);
    if sources == before {
        return Ok(());
    }
    disk::save(&services.with_file_name(FILE), serde_json::json!(sources).to_string().as_bytes())
}
