//! Adds an entry to a client's file or removes it, and refuses to touch any other.

use std::path::{Path, PathBuf};

use homing_api::hint::shell_path;
use homing_api::{ApiError, Code};
use homing_expose::import::source::excludes;
use serde_json::Value;

use super::file::{self, ConfigFile, not_editable};
use super::ownership::Owner;
use super::settings;
use crate::commands::mcp::Target;
use crate::commands::mcp::clients::Program;

/// The place of one entry.
pub(super) struct Slot<'a> {
    pub(super) client: Program,
    pub(super) file: &'a Path,
    pub(super) name: &'a str,
    /// This agent's directory.
    pub(super) home: &'a Path,
    pub(super) target: Option<&'a Target>,
}

/// What has happened to it.
pub(super) struct Change {
    /// The entry that was there, or null.
    pub(super) before: Value,
    pub(super) is_changed: bool,
    pub(super) backup: Option<PathBuf>,
    /// Whether the user's settings keep the client from starting it.
    pub(super) is_disabled: bool,
}

/// Returns the client's file. Of several that it merges, that is the one that has the name, because
/// an entry in another would override it.
pub(super) fn default_file(client: Program, name: &str) -> Option<PathBuf> {
    let has_name = |file: &PathBuf| {
        ConfigFile::read(file).is_ok_and(|it| !server(client, &it.text, name).is_null())
    };
    client.merged_files().into_iter().find(has_name).or_else(|| client.file())
}

fn server(client: Program, text: &str, name: &str) -> Value {
    let settings = settings::read(client, text);
    let servers = &settings[client.section()];
    // opencode 2 has a second list, which is left to its user.
    let is_nested = client == Program::Opencode && servers["servers"][name].is_object();
    servers[if is_nested { "servers" } else { name }].clone()
}

impl Slot<'_> {
    /// Sets the keys of `entry`, but leaves `required` as its user has set it.
    pub(super) fn add(&self, entry: &mut Value) -> Result<Change, ApiError> {
        file::create_folder(self.file)?;
        let _lock = file::lock(self.file);
        let file = ConfigFile::read(self.file)?;
        let before = server(self.client, &file.text, self.name);
        if !before.is_null() {
            self.check(&before, false)?;
        }
        if let Some(required) = before.get("required") {
            entry["required"] = required.clone();
        }
        self.save(&file, &self.edit(&file.text, entry)?, before)
    }

    pub(super) fn remove(&self) -> Result<Change, ApiError> {
        let _lock = file::lock(self.file);
        let file = ConfigFile::read(self.file)?;
        let edited = self.edit(&file.text, &Value::Null)?;
        let before = server(self.client, &file.text, self.name);
        if before.is_null() {
            return self.save(&file, &edited, before);
        }
        self.check(&before, true)?;
        // If the entry is all that has changed, the old layout comes back too.
        let original = file.earlier_texts().into_iter().find(|text| {
            server(self.client, text, self.name).is_null()
                && self.edit(text, &before).is_ok_and(|added| added == file.text)
        });
        self.save(&file, &original.unwrap_or(edited), before)
    }

    fn check(&self, entry: &Value, is_removal: bool) -> Result<(), ApiError> {
        let (why, removal) = match Owner::of(entry, self.home) {
            Owner::ThisAgent(target) if target.as_ref() == self.target => return Ok(()),
            // The name is enough to remove an entry.
            Owner::ThisAgent(_) if is_removal && self.target.is_none() => return Ok(()),
            Owner::ThisAgent(target) => (
                format!(
                    "it connects to {}",
                    target.map_or("all peers".into(), |it| it.to_string())
                ),
                format!("remove that one with --remove --as {} and no peer", self.name),
            ),
            Owner::OtherAgent(home) => (
                format!("it belongs to the agent in {}", home.display()),
                format!("remove that one with --remove --home {}", shell_path(&home)),
            ),
            Owner::User => {
                ("mcp install did not write it".to_owned(), "edit the file yourself".to_owned())
            }
        };
        let message = format!("{} has another entry named {}", self.file.display(), self.name);
        let hint = format!("choose another name with --as NAME, or {removal}");
        Err(ApiError::new(Code::AlreadyExists, message).why(why).hint(hint))
    }

    fn edit(&self, text: &str, entry: &Value) -> Result<String, ApiError> {
        settings::edit(self.client, text, self.name, entry)
            .map_err(|why| not_editable(self.file, &why))
    }

    fn save(&self, file: &ConfigFile, text: &str, before: Value) -> Result<Change, ApiError> {
        let is_changed = text != file.text;
        let backup = if is_changed { file.replace(text)? } else { None };
        let is_disabled = before["enabled"] == false
            || before["disabled"] == true
            || excludes(&settings::read(self.client, text), self.name);
        Ok(Change { before, is_changed, backup, is_disabled })
    }
}
