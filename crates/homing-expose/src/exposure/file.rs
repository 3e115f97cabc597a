//! Stores exposed services in `services.json`.
//!
//! ```json
//! {"schema":"homing.services_file/v1","services":[{"name":"mcp","target":{"kind":"tcp","host":"localhost",
//!  "port":8080},"mode":"auto","keep_host":false,"unlisted":false,"since":"2026-08-01T00:00:00Z"}]}
//! ```
//! The file has mode 0600, since commands may contain secrets, and is replaced atomically. An
//! unreadable file is left untouched and blocks changes until it is repaired.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use homing_api::documents::{ExposeRequest, ServiceOptions, ServiceSource};
use homing_api::exposures::{Mode, Target};
use homing_api::streams::{Handling, Protocol, Reads};
use homing_api::{ApiError, Code, Described, HOMING, Schema, Stamp};
use homing_home::home::Home;
use homing_types::{Service, ServiceProtocol};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::limits::{FILE_BYTES_MAX, SERVICES_MAX};
use super::{protocols, sources};

/// A stored service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Entry {
    pub(super) name: Service,
    pub(super) target: Target,
    #[serde(flatten)]
    pub(super) options: ServiceOptions,
    pub(super) since: Stamp,
    /// What the record says that the service speaks; stored by [`protocols`].
    #[serde(skip)]
    pub(super) speaks: Option<ServiceProtocol>,
    /// How it got into the list; stored by [`sources`].
    #[serde(skip)]
    pub(super) source: ServiceSource,
    /// Whether it comes from the settings, and so is not saved.
    #[serde(skip)]
    pub(super) is_declared: bool,
}

impl Entry {
    pub(super) fn new(name: Service, request: ExposeRequest, since: Stamp) -> Self {
        let ExposeRequest { target, mut options, protocol, from_flag, .. } = request;
        let source = if from_flag { ServiceSource::Flag } else { ServiceSource::Saved };
        // Raw bytes would reach a port without the headers.
        let is_socket = matches!(target, Target::Tcp { .. } | Target::Unix { .. });
        if is_socket && options.header_file.is_some() {
            options.mode = Mode::Http;
        }
        Self { name, target, options, since, speaks: protocol, source, is_declared: false }
    }

    /// Returns the protocol announced to peers. For a plain port it is not known in advance.
    pub(super) fn protocol(&self) -> Protocol {
        match (&self.target, self.options.mode) {
            (Target::Url { .. } | Target::Directory { .. }, _) | (_, Mode::Http) => Protocol::Http,
            _ => Protocol::Bytes,
        }
    }

    /// Returns what else peers are told about the service.
    pub(super) fn handling(&self) -> Handling {
        let reads = match (&self.target, self.options.mode) {
            (_, Mode::Tcp) => Reads::Nothing,
            (Target::Command { .. }, _) => Reads::Mcp,
            _ => Reads::Http,
        };
        Handling {
            is_sticky: self.options.sticky,
            reads,
            peer_timeout_s: self.options.peer_timeout_s,
        }
    }

    /// Returns whether both entries have the same target, and options that serve it alike.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.name == other.name && self.target == other.target && self.options == other.options
    }

    /// Takes over what a change leaves alone: the place in the record, an unstated protocol, and
    /// what the owner has excluded by hand.
    pub(super) fn succeed(&mut self, old: &Self) {
        self.since = old.since;
        let is_same_server = self.target == old.target && !self.options.unlisted;
        self.speaks = self.speaks.or(old.speaks.filter(|_| is_same_server));

        // A boot script repeats its `--expose`, which must not hand out the files that the owner
        // has excluded since. The service then stays the owner's, so that the next boot keeps them
        // out too. Test: `a_repeated_flag_keeps_what_was_excluded_by_hand`.
        let is_flag = self.source == ServiceSource::Flag && !self.is_declared;
        if !is_flag || old.source != ServiceSource::Saved || self.target != old.target {
            return;
        }
        for pattern in old.options.exclude.iter().filter(|it| !it.starts_with('!')) {
            self.source = ServiceSource::Saved;
            if !self.options.exclude.contains(pattern) {
                self.options.exclude.push(pattern.clone());
            }
        }
    }

    /// Names what differs between two entries. It shows no value, because one may be a secret.
    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        let target = match (&self.target, &other.target) {
            (ours, theirs) if ours == theirs => None,
            (Target::Command { argv: ours, .. }, Target::Command { argv: theirs, .. }) => {
                Some(if ours == theirs { "--cwd" } else { "the command" })
            }
            _ => Some("the target"),
        };
        let [ours, theirs] = [self, other].map(Self::flags);
        let all: BTreeSet<_> = ours.keys().chain(theirs.keys()).collect();
        let flags = all.into_iter().filter(|flag| ours.get(*flag) != theirs.get(*flag)).cloned();
        target.map(str::to_owned).into_iter().chain(flags).collect()
    }

    /// Returns whether this is `old`, at most with a new key, or with the path of its card, which
    /// 0.4.0 did not save. That cannot be a second service.
    pub(super) fn only_completes(&self, old: &Self) -> bool {
        self.differences(old).iter().all(|flag| match flag.as_str() {
            "--env" | "--env-file" | "PATH" => self.options.has_variables(),
            "--card-path" => old.options.card_path.is_none(),
            _ => false,
        })
    }

    /// Returns the options that are set, by their flags.
    fn flags(&self) -> BTreeMap<String, Value> {
        let with_flag = |(field, value): (String, Value)| (flag_of(&field, &value), value);
        set_fields(&self.options).into_iter().map(with_flag).collect()
    }
}

/// Returns the options that differ from their defaults, by their names in JSON.
pub(super) fn set_fields(options: &ServiceOptions) -> Map<String, Value> {
    let Value::Object(mut fields) = serde_json::json!(options) else { return Map::new() };
    fields.retain(|field, value| *value != false && (field != "mode" || value != "auto"));
    fields
}

/// Returns what users call one of those.
pub(super) fn flag_of(field: &str, value: &Value) -> String {
    match (field, value.as_str()) {
        ("mode", Some(mode)) => format!("--{mode}"),
        ("env_files", _) => "--env-file".to_owned(),
        ("peer_timeout_s", _) => "--peer-timeout".to_owned(),
        ("imported_from" | "added_to_import", _) => "the file that it was imported from".to_owned(),
        ("search_path", _) => "PATH".to_owned(),
        _ => format!("--{}", field.replace('_', "-")),
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    schema: Schema<Document>,
    services: Vec<Entry>,
}

impl Described for Document {
    const SCHEMA: &'static str = "homing.services_file/v1";
}

/// Lists the header files that `mcp import` has written, and that none of `kept` uses.
pub(super) fn unused_imports(services: &Path, kept: &[Entry]) -> Vec<PathBuf> {
    let folder = services.with_file_name(Home::IMPORTED_HEADERS);
    let before = read(services).unwrap_or_default();
    let is_used =
        |file: &PathBuf| kept.iter().any(|it| it.options.header_file.as_ref() == Some(file));
    let files = before.into_iter().filter_map(|entry| entry.options.header_file);
    files.filter(|file| file.parent() == Some(folder.as_path()) && !is_used(file)).collect()
}

/// Reads the stored services. A missing file counts as empty.
///
/// # Errors
/// `config_invalid` if the file is damaged, too large or unreadable.
pub(super) fn read(path: &Path) -> Result<Vec<Entry>, ApiError> {
    let damaged = |why: String| {
        ApiError::new(Code::ConfigInvalid, format!("{} is damaged", path.display())).why(why).hint(
            format!(
                "repair it, or remove it and expose the services again; then: {HOMING} restart"
            ),
        )
    };

    let text = match std::fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Ok(facts) if facts.len() > FILE_BYTES_MAX => {
            let bytes = facts.len();
            return Err(damaged(format!("it has {bytes} bytes; the limit is {FILE_BYTES_MAX}")));
        }
        _ => std::fs::read(path).map_err(|e| damaged(e.to_string()))?,
    };
    let document: Document = serde_json::from_slice(&text).map_err(|e| damaged(e.to_string()))?;

    // The file may have been edited by hand, so its entries are checked again.
    let mut services = document.services;
    if services.len() > SERVICES_MAX {
        let count = services.len();
        return Err(damaged(format!("it lists {count} services; the limit is {SERVICES_MAX}")));
    }
    for (i, entry) in services.iter().enumerate() {
        entry.target.check().map_err(|e| damaged(format!("{}: {e}", entry.name)))?;
        if services[..i].iter().any(|other| other.name == entry.name) {
            return Err(damaged(format!("{} is listed twice", entry.name)));
        }
    }

    protocols::read(path, &mut services);
    let flags = sources::read(path).flags;
    for entry in services.iter_mut().filter(|entry| flags.contains(&entry.name)) {
        entry.source = ServiceSource::Flag;
    }
    Ok(services)
}

/// Replaces the file atomically.
///
/// # Errors
/// `disk_full` or `permission_denied`. The old file is kept.
pub(super) fn write(path: &Path, services: Vec<Entry>) -> Result<(), ApiError> {
    protocols::write(path, &services)?;
    let flags = services.iter().filter(|entry| entry.source == ServiceSource::Flag);
    sources::update(path, |all| all.flags = flags.map(|entry| entry.name.clone()).collect())?;
    let document = Document { schema: Schema::new(), services };
    let mut document = serde_json::json!(document);
    // The file's format has this option even where it is not set.
    for service in document["services"].as_array_mut().into_iter().flatten() {
        service["unlisted"] = (service["unlisted"] == true).into();
    }
    let text = serde_json::to_vec_pretty(&document).expect("services serialise");
    homing_os::disk::save(path, &text)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn entry(name: &str) -> Entry {
        Entry {
            name: name.parse().unwrap(),
            target: Target::Tcp { host: "localhost".into(), port: 1 },
            options: ServiceOptions::default(),
            since: Stamp(homing_types::Wall(0)),
            speaks: None,
            source: ServiceSource::Saved,
            is_declared: false,
        }
    }

    #[test]
    fn the_file_round_trips_and_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("services.json");
        assert!(read(&path).unwrap().is_empty());
        write(&path, vec![entry("a"), entry("b")]).unwrap();
        let back = read(&path).unwrap();
        assert!(back.len() == 2 && back[1].is_same(&entry("b")) && !back[1].is_same(&entry("a")));
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn options_that_are_not_set_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("services.json");
        write(&path, vec![entry("a")]).unwrap();
        let stored: Value = std::fs::read_to_string(path).unwrap().parse().unwrap();
        let fields: Vec<_> = stored["services"][0].as_object().unwrap().keys().collect();
        assert_eq!(fields, ["name", "target", "mode", "keep_host", "since", "unlisted"]);
    }

    #[test]
    fn an_unknown_option_is_refused_because_it_may_restrict_the_service() {
        let mut stored = serde_json::to_value(entry("a")).unwrap();
        stored["later"] = true.into();
        assert!(serde_json::from_value::<Entry>(stored).is_err());
    }

    #[test]
    fn a_protocol_is_stored_apart_and_ends_with_its_service() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("services.json");
        write(&path, vec![entry("a")]).unwrap();
        let plain = std::fs::read_to_string(&path).unwrap();
        write(&path, vec![Entry { speaks: Some(ServiceProtocol::Mcp), ..entry("a") }]).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), plain);
        assert_eq!(read(&path).unwrap()[0].speaks, Some(ServiceProtocol::Mcp));
        // Another service has the name, and only `protocols.json` still describes the first.
        std::fs::write(&path, plain.replace("1970", "1971")).unwrap();
        assert_eq!(read(&path).unwrap()[0].speaks, None);
    }

    #[test]
    fn a_damaged_file_is_an_error_and_stays_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("services.json");
        write(&path, vec![entry("a"), entry("a")]).unwrap();
        assert_eq!(read(&path).unwrap_err().code, Code::ConfigInvalid);
        for text in ["", "{}", "[1]", r#"{"schema":"homing.services_file/v9","services":[]}"#] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(read(&path).unwrap_err().code, Code::ConfigInvalid, "{text}");
            assert_eq!(std::fs::read_to_string(&path).unwrap(), text);
        }
    }
}
