//! `join-codes.json`: each fleet's join code and the path of its token file, for applying again.

use std::collections::BTreeMap;
use std::path::PathBuf;

use homing_api::ApiError;
use homing_home::home::Home;
use homing_os::text_file;
use homing_types::fleet::FleetId;
use serde::{Deserialize, Serialize};

use super::application::Application;
use super::code::JoinCode;
use super::limits::SAVED_BYTES_MAX;
use crate::startup::write_for_daemon;

const FILE: &str = "join-codes.json";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Entry {
    code: String,
    token_file: Option<PathBuf>,
}

/// Reads the entries by fleet ID. A damaged file is skipped, and the next join rewrites it.
fn read(home: &Home) -> BTreeMap<String, Entry> {
    let text = text_file::read(&home.dir().join(FILE), SAVED_BYTES_MAX).ok();
    text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

fn write(home: &Home, entries: &BTreeMap<String, Entry>) -> Result<(), ApiError> {
    write_for_daemon(home, FILE, &format!("{:#}\n", serde_json::json!(entries)))
}

impl Application {
    /// Saves the code and the path of the token file, so that the daemon can apply again. A later
    /// code for the same fleet stays.
    pub fn remember(&self, home: &Home) -> Result<(), ApiError> {
        let mut entries = read(home);
        let fleet = self.code.ledger().id().to_string();
        let old = entries.get(&fleet);
        let old_code = old.and_then(|old| old.code.parse::<JoinCode>().ok());
        if old_code.is_some_and(|old| old.notice().issued() > self.code.notice().issued()) {
            return Ok(());
        }
        let file = self.file.as_deref().and_then(|file| std::path::absolute(file).ok());
        let file = file.filter(|file| !text_file::is_descriptor(file) && file.to_str().is_some());
        let token_file = file.or_else(|| old?.token_file.clone());
        let entry = Entry { code: self.code.to_string(), token_file };
        if old == Some(&entry) {
            return Ok(());
        }
        entries.insert(fleet, entry);
        write(home, &entries)
    }
}

/// Lists the saved applications.
pub(super) fn all(home: &Home) -> Vec<Application> {
    let parse = |entry: Entry| {
        Some(Application { code: entry.code.parse().ok()?, token: None, file: entry.token_file })
    };
    read(home).into_values().filter_map(parse).collect()
}

/// Deletes the application to a fleet.
pub(super) fn forget(home: &Home, fleet: FleetId) -> Result<(), ApiError> {
    let mut entries = read(home);
    entries.remove(&fleet.to_string());
    write(home, &entries)
}
