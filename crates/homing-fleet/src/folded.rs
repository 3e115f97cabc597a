//! Keeps the notices behind a snapshot until the fleet has accepted it.
//!
//! The fleet refuses a snapshot from a fast clock. By then it has replaced changes that may be stored
//! nowhere else, and it does not hold enough of them to sign them again.

use std::collections::BTreeSet;
use std::fs;

use data_encoding::BASE64URL_NOPAD;
use homing_api::ApiError;
use homing_types::Name;
use homing_types::fleet::Notice;

use crate::keyring::{self, Keyring};

const FILE: &str = "folded";

impl Keyring {
    /// Adds the notices that a ledger had before it was compacted.
    pub(crate) fn record_folded(&self, fleet: &Name, notices: &[Notice]) -> Result<(), ApiError> {
        if notices.is_empty() {
            return Ok(());
        }
        let stored = self.read_list(fleet, FILE)?;
        let mut lines: BTreeSet<_> = stored.lines().map(str::to_owned).collect();
        lines.extend(notices.iter().map(|notice| BASE64URL_NOPAD.encode(notice.bytes())));
        keyring::write(&self.file(fleet, FILE), &Vec::from_iter(lines).join("\n"))
    }

    /// Lists what the ledger had before each compaction that the fleet has not accepted yet.
    pub(crate) fn folded(&self, fleet: &Name) -> Result<Vec<Notice>, ApiError> {
        self.listed_notices(fleet, FILE)
    }

    pub(crate) fn forget_folded(&self, fleet: &Name) {
        // The list is only read for a refused snapshot, and is then compared with the fleet's state.
        let _ = fs::remove_file(self.file(fleet, FILE));
    }
}
