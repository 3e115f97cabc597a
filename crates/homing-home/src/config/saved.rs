//! `up.toml`: the flags given to `homing up`, which later starts reuse.
//!
//! They rank below the environment and above `config.toml`. They have their own file because
//! `config.toml` may be read-only or shared by several agents.

use std::path::PathBuf;

use homing_api::HOMING;
use toml_edit::DocumentMut;

use super::declaration::EXPOSE;
use super::error::ConfigError;
use super::keys::Key;
use super::layers::{Layers, peer_hint};
use super::value::{Origin, Value};
use super::{file, reader};
use crate::home::Home;

/// The number of saved peers. The oldest is dropped first.
const PEERS_MAX: usize = 32;
const PEERS: &str = "peers";
const HEADER: &str = "# Flags saved by `homing up`. They override config.toml.\n";

/// The saved flags of one home directory.
#[derive(Debug)]
pub struct SavedFlags {
    path: PathBuf,
    values: Vec<(&'static Key, Value)>,
}

impl SavedFlags {
    /// Reads the saved flags. A missing file means that there are none.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn read(home: &Home) -> Result<Self, ConfigError> {
        let path = home.saved_flags();
        Ok(Self { values: reader::read(&path)?, path })
    }

    /// Forgets the saved variables and every flag except the location of the key, even if the file
    /// is damaged.
    ///
    /// # Errors
    /// [`ConfigError::Write`].
    pub fn reset(home: &Home) -> Result<(), ConfigError> {
        super::outbound::save(home, &homing_http::Variables::default())?;
        let path = home.saved_flags();
        let text = homing_os::text_file::read(&path, reader::FILE_BYTES_MAX).unwrap_or_default();
        let mut flags = Self { path, values: Vec::new() };
        for line in text.lines().filter_map(|line| line.parse::<toml_edit::DocumentMut>().ok()) {
            if let Some(file) = line.get("identity").and_then(|item| item.as_str()) {
                flags.set("identity", file);
            }
        }
        flags.write()
    }

    /// Replaces the value of a key. A value of the wrong type is ignored.
    pub fn set(&mut self, name: &str, text: &str) {
        // The next start may have another working directory.
        let is_path = ["_file", ".keystore", ".cert", ".key"].iter().any(|end| name.ends_with(end));
        let path = std::path::absolute(text).ok().filter(|_| is_path);
        let text = path.as_ref().and_then(|path| path.to_str()).unwrap_or(text);
        if let Some(entry) = Key::find(name).and_then(|key| Some((key, key.parse(text)?))) {
            self.remove(name);
            self.values.push(entry);
        }
    }

    /// Adds to the saved peers.
    pub fn add_peers(&mut self, text: &str) {
        let saved = self.values.iter().find(|(key, _)| key.name == PEERS);
        let peers = merge(saved.map(|(_, value)| value), homing_os::spelling::peer_list(text));
        self.set(PEERS, &peers[peers.len().saturating_sub(PEERS_MAX)..].join(","));
    }

    /// Returns whether the services in `layers` are those that 0.3.0 has saved as flags.
    pub fn has_services_of(&self, layers: &Layers) -> bool {
        let Some((used, Origin::Flag)) = layers.values.get(EXPOSE) else { return false };
        // The daemon has read them once more, which may have found a program's full path.
        let is_used = |(key, saved): &(&Key, Value)| {
            key.name == EXPOSE && key.parse(&saved.to_string()).as_ref() == Some(used)
        };
        *used != Value::List(Vec::new()) && self.values.iter().any(is_used)
    }

    /// Forgets those services. Any that they have overridden in `config.toml` stay unexposed.
    pub fn forget_services(home: &Home) -> Result<(), ConfigError> {
        let mut flags = Self::read(home)?;
        flags.remove(EXPOSE);
        if reader::read(&home.config())?.iter().any(|(key, _)| key.name == EXPOSE) {
            flags.set(EXPOSE, "");
        }
        flags.write()
    }

    /// Removes a key and returns whether it was saved.
    pub fn remove(&mut self, name: &str) -> bool {
        let before = self.values.len();
        self.values.retain(|(key, _)| key.name != name);
        self.values.len() < before
    }

    /// Replaces the file atomically, unless it is up to date.
    ///
    /// # Errors
    /// [`ConfigError::Write`].
    pub fn write(&self) -> Result<(), ConfigError> {
        let mut document = DocumentMut::new();
        for (key, value) in &self.values {
            file::insert(&mut document, key, value.clone());
        }
        let text = format!("{HEADER}{document}");
        if std::fs::read(&self.path).unwrap_or_else(|_| HEADER.into()) == text.as_bytes() {
            return Ok(());
        }
        file::replace(&self.path, &text)
            .map_err(|source| ConfigError::Write { path: self.path.clone(), source })
    }

    /// Adds the flags to `layers`, and returns warnings about overridden or skipped values.
    pub fn apply(self, layers: &mut Layers) -> Vec<String> {
        let mut warnings = Vec::new();
        for (Key { name, .. }, value) in self.values {
            let value = match (layers.values.get(name), value) {
                (Some((_, Origin::Environment(_))), _) => continue,
                (configured, Value::List(mut peers)) if *name == PEERS => {
                    // A damaged entry must not keep the agent from starting.
                    peers.retain(|peer| {
                        let warn =
                            |why| warnings.push(format!("skipping saved peer {peer}: {why}"));
                        peer_hint(peer).map_err(warn).is_ok()
                    });
                    Value::List(merge(configured.map(|(value, _)| value), peers))
                }
                (Some((configured, _)), value) if *configured != value => {
                    warnings.push(format!(
                        "a saved flag overrides {name} in config.toml; to change it: {HOMING} \
                         config set {name} VALUE"
                    ));
                    value
                }
                (_, value) => value,
            };
            layers.values.insert(name, (value, Origin::Flag));
        }
        warnings
    }
}

/// Appends the items in `new` to a list and removes their earlier occurrences.
fn merge(list: Option<&Value>, new: Vec<String>) -> Vec<String> {
    let Some(Value::List(list)) = list else { return new };
    list.iter().filter(|entry| !new.contains(entry)).chain(&new).cloned().collect()
}
