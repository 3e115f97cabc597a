//! Merges defaults, file, environment and flags for [`Settings`](super::Settings).

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use homing_core::io::PeerHint;
use homing_os::spelling;
use homing_types::Ticket;
use homing_types::record::UnverifiedRecord;

use super::error::{ConfigError, unknown};
use super::keys::{KEYS, Key};
use super::reader;
use super::shown::quoted;
use super::value::{Origin, Setting, Value};

/// Values by key, each with its origin; later layers replace earlier ones.
#[derive(Clone, Debug, Default)]
pub struct Layers {
    pub(super) values: BTreeMap<&'static str, (Value, Origin)>,
}

impl Layers {
    /// Reads the file at `path`, if it exists, and applies the environment on top.
    ///
    /// # Errors
    /// See [`ConfigError`].
    pub fn read(
        path: &Path,
        environment: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let mut layers = Self::default();
        let environment: BTreeMap<String, String> = environment.collect();
        // A return to the previous settings gets all of them as flags, so it survives a file that
        // was damaged while the old daemon drained.
        let file = match reader::read(path) {
            Err(_) if environment.contains_key(super::variables::ROLLBACK) => None,
            read => Some(read?),
        };
        for (key, value) in file.into_iter().flatten() {
            layers.values.insert(key.name, (value, Origin::File));
        }
        for key in KEYS {
            let variable = key.variable();
            if let Some(text) = environment.get(&variable).filter(|text| !text.is_empty()) {
                layers.put(key, text, Origin::Environment(variable))?;
            }
        }
        Ok(layers)
    }

    /// Adds a flag, as text.
    ///
    /// # Errors
    /// [`ConfigError::UnknownKey`] or [`ConfigError::Value`].
    pub fn flag(&mut self, name: &str, text: &str) -> Result<(), ConfigError> {
        let key = Key::find(name).ok_or_else(|| unknown(name))?;
        self.put(key, text, Origin::Flag)
    }

    /// Adds a flag that holds a list.
    ///
    /// # Errors
    /// [`ConfigError::UnknownKey`].
    pub fn flag_list(&mut self, name: &str, list: Vec<String>) -> Result<(), ConfigError> {
        let key = Key::find(name).ok_or_else(|| unknown(name))?;
        self.values.insert(key.name, (Value::List(list), Origin::Flag));
        Ok(())
    }

    fn put(&mut self, key: &'static Key, text: &str, origin: Origin) -> Result<(), ConfigError> {
        match key.parse(text) {
            Some(value) => {
                self.values.insert(key.name, (value, origin));
                Ok(())
            }
            None => Err(ConfigError::Value {
                key: key.name,
                value: quoted(key.name, text),
                why: format!("expected {}", key.kind.expected()),
                expected: key.about,
                origin,
            }),
        }
    }

    pub(super) fn insert(&mut self, key: &'static Key, value: Value) {
        self.values.insert(key.name, (value, Origin::File));
    }

    /// Lists every key with its effective value, in the order of [`KEYS`].
    #[must_use]
    pub fn settings(&self) -> Vec<Setting> {
        let setting = |key: &Key| match self.values.get(key.name) {
            Some((value, origin)) => {
                Setting { key: key.name, value: Some(value.clone()), origin: origin.clone() }
            }
            None => Setting { key: key.name, value: key.default_value(), origin: Origin::Default },
        };
        KEYS.iter().map(setting).collect()
    }

    /// Returns the configured key file. A relative path starts at the home directory.
    #[must_use]
    pub fn identity(&self) -> Option<PathBuf> {
        self.optional("identity").ok().flatten()
    }

    pub(super) fn value(&self, name: &'static str) -> Option<Value> {
        let set = self.values.get(name).map(|(value, _)| value.clone());
        set.or_else(|| {
            Key::find(name).expect("only keys of the list are asked for").default_value()
        })
    }

    /// Returns the error for a setting, with its value and where that came from.
    pub fn refuse(&self, name: &'static str, why: impl Into<String>) -> ConfigError {
        let origin = self.values.get(name).map_or(Origin::Default, |(_, origin)| origin.clone());
        let value = self.value(name).map_or_default(|v| quoted(name, &v.to_string()));
        let expected = Key::find(name).map_or("", |key| key.about);
        ConfigError::Value { key: name, value, why: why.into(), expected, origin }
    }

    /// Parses an optional text value, treating an empty string as unset.
    pub(super) fn maybe<T>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, ConfigError> {
        match self.value(name) {
            Some(Value::Text(text)) if !text.is_empty() => {
                parse(&text).map(Some).map_err(|why| self.refuse(name, why))
            }
            _ => Ok(None),
        }
    }

    pub(super) fn optional<T: FromStr<Err: fmt::Display>>(
        &self,
        name: &'static str,
    ) -> Result<Option<T>, ConfigError> {
        self.maybe(name, parsed)
    }

    pub(super) fn one<T>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, ConfigError> {
        self.maybe(name, parse)?.ok_or_else(|| self.refuse(name, "it must not be empty"))
    }

    pub(super) fn list<T>(
        &self,
        name: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Vec<T>, ConfigError> {
        let Some(Value::List(list)) = self.value(name) else { return Ok(Vec::new()) };
        let parsed: Result<Vec<T>, String> = list
            .iter()
            .map(|text| parse(text).map_err(|why| format!("{}: {why}", quoted(name, text))))
            .collect();
        parsed.map_err(|why| self.refuse(name, why))
    }

    /// Returns whether the key was set explicitly.
    pub(super) fn is_set(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    pub(super) fn bool(&self, name: &'static str) -> bool {
        self.value(name) == Some(Value::Bool(true))
    }

    pub(super) fn number(
        &self,
        name: &'static str,
        least: u64,
        most: u64,
    ) -> Result<u64, ConfigError> {
        match self.value(name) {
            Some(Value::Number(number)) if (least..=most).contains(&number) => Ok(number),
            _ => Err(self.refuse(name, format!("expected a number from {least} to {most}"))),
        }
    }
}

/// Returns a parser that accepts the given words.
pub(super) fn one_of<T: Copy>(choices: &[(&str, T)]) -> impl Fn(&str) -> Result<T, String> {
    move |text: &str| {
        let words: Vec<&str> = choices.iter().map(|(word, _)| *word).collect();
        let (last, others) = words.split_last().expect("there is at least one choice");
        let chosen = choices.iter().find(|(word, _)| *word == text).map(|(_, value)| *value);
        chosen.ok_or_else(|| format!("expected {} or {last}", others.join(", ")))
    }
}

pub(super) fn parsed<T: FromStr<Err: fmt::Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|e: T::Err| e.to_string())
}

/// Parses a duration between one second and ten years.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    let duration = homing_types::time::parse_duration(text).map_err(|e| e.to_string())?;
    let allowed = (1..=3_650 * 86_400).contains(&duration.as_secs());
    allowed.then_some(duration).ok_or_else(|| "expected 1s to 3650d".to_owned())
}

/// Parses a ticket or `[PEER@]HOST:PORT`.
pub fn peer_hint(text: &str) -> Result<PeerHint, String> {
    let unfolded = spelling::peer_list(text).join(",");
    let text = unfolded.as_str();
    if text.starts_with(spelling::TICKET_PREFIX) && !text.contains(':') {
        let ticket: Ticket = parsed(text)?;
        let record = UnverifiedRecord::parse(&ticket.record)
            .and_then(UnverifiedRecord::verify_signature)
            .map_err(|e| e.to_string())?;
        return Ok(PeerHint::Ticket { record: Box::new(record), direct: ticket.direct });
    }
    if text.starts_with("http://") || text.starts_with("https://") {
        return Err("a peer is a ticket, not a URL: a registry prints its ticket when it starts, \
                    and a relay's URL goes with --relay"
            .to_owned());
    }
    let (peer, socket) = match text.rsplit_once('@') {
        Some((peer, socket)) => (Some(parsed(&spelling::peer(peer))?), socket),
        None => (None, text),
    };
    if let Ok(socket) = socket.parse() {
        return Ok(PeerHint::At { peer, direct: vec![socket] });
    }
    let (host, port) = host_and_port(socket).ok_or("expected a ticket or ADDRESS@HOST:PORT")?;
    Ok(PeerHint::Named { peer, host: host.to_owned(), port })
}

/// Splits `HOST:PORT`. The resolver also takes an IPv6 address without brackets, and with a zone.
fn host_and_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let is_name = host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        && host.contains(|c: char| c.is_ascii_alphabetic());
    let is_ipv6 = host.split('%').next()?.parse::<std::net::Ipv6Addr>().is_ok();
    (is_name || is_ipv6).then_some((host, port.parse().ok()?))
}
