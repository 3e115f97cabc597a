//! Stores the saved forwards in `forwards.json`.
//!
//! ```json
//! {"schema":"homing.forwards_file/v1","forwards":[{"local":"127.0.0.1:5432","to":"db/postgres","source":"saved"}]}
//! ```

use std::io::ErrorKind;

use homing_api::documents::{ForwardRule, SavedForward, ServiceSource};
use homing_api::{ApiError, Code, Described, HOMING, Schema};
use homing_home::home::Home;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    schema: Schema<Document>,
    forwards: Vec<SavedForward>,
}

impl Described for Document {
    const SCHEMA: &'static str = "homing.forwards_file/v1";
}

/// The contents of the file.
#[derive(Debug)]
pub struct SavedForwards(pub(super) Vec<(ForwardRule, ServiceSource)>);

impl SavedForwards {
    /// Reads the file. A missing one counts as empty.
    ///
    /// # Errors
    /// `config_invalid` if it is damaged or unreadable.
    pub fn read(home: &Home) -> Result<Self, ApiError> {
        let path = home.forwards();
        let damaged = |why: String| {
            ApiError::new(Code::ConfigInvalid, format!("{} is damaged", path.display()))
                .why(why)
                .hint(format!("repair or remove it; then: {HOMING} restart"))
        };
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self(Vec::new())),
            bytes => bytes.map_err(|error| damaged(error.to_string()))?,
        };

        let document: Document =
            serde_json::from_slice(&bytes).map_err(|error| damaged(error.to_string()))?;
        let parse = |saved: SavedForward| {
            let rule = ForwardRule::new(&saved.local, &saved.to, saved.shared);
            Ok((rule.map_err(|error| damaged(error.message))?, saved.source))
        };
        document.forwards.into_iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    /// Adds a forward, in place of one at the same address.
    pub fn put(&mut self, rule: ForwardRule, source: ServiceSource) {
        self.0.retain(|(other, _)| other.local != rule.local);
        self.0.push((rule, source));
    }

    /// Removes the forwards that have come from `--forward`.
    pub fn forget_flags(&mut self) {
        self.0.retain(|(_, source)| *source != ServiceSource::Flag);
    }

    /// Replaces the file atomically.
    ///
    /// # Errors
    /// `disk_full` or `permission_denied`. The old file is kept.
    pub fn write(&self, home: &Home) -> Result<(), ApiError> {
        let forwards = self.0.iter().map(|(rule, source)| describe(rule, *source)).collect();
        let document = Document { schema: Schema::new(), forwards };
        let text = serde_json::to_vec_pretty(&document).expect("forwards serialise");
        homing_os::disk::save(&home.forwards(), &text)
    }
}

pub(super) fn describe(rule: &ForwardRule, source: ServiceSource) -> SavedForward {
    SavedForward {
        local: rule.local.to_string(),
        to: rule.to.to_string(),
        shared: rule.shared,
        source,
        error: None,
    }
}
