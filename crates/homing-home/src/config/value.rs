//! A configuration value and its origin.

use std::fmt;
use std::path::Path;

use super::declaration::{CARD, EXPOSE, resolve_card, resolve_services, separator};

/// A typed value that has not been validated yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string.
    Text(String),
    /// A Boolean value.
    Bool(bool),
    /// A number.
    Number(u64),
    /// A list of strings.
    List(Vec<String>),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) => f.write_str(text),
            Value::Bool(value) => value.fmt(f),
            Value::Number(value) => value.fmt(f),
            Value::List(list) => f.write_str(&list.join(separator(list))),
        }
    }
}

/// Where a value comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The built-in default.
    Default,
    /// The configuration file.
    File,
    /// An environment variable.
    Environment(String),
    /// A flag, either given now or saved by `homing up`.
    Flag,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File => f.write_str("file"),
            Origin::Environment(variable) => write!(f, "env {variable}"),
            Origin::Flag => f.write_str("flag"),
        }
    }
}

/// A key with its effective value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The name of the setting.
    pub key: &'static str,
    /// The value, or `None` if it is unset.
    pub value: Option<Value>,
    /// Where the value comes from.
    pub origin: Origin,
}

pub(super) fn cut(text: &str) -> String {
    text.chars().take(200).collect()
}

/// Resolves a value from a flag or a variable against this process's directory and `PATH`.
pub(super) fn from_shell(key: &str, text: &str) -> Option<Value> {
    let here = || std::env::current_dir().unwrap_or_default();
    match key {
        EXPOSE => Some(Value::List(resolve_services(text, &here(), true))),
        CARD => Some(Value::Text(resolve_card(text, &here()))),
        _ => None,
    }
}

/// Resolves a value from a settings file against the directory of that `file`.
pub(super) fn from_file(key: &str, value: Value, file: &Path) -> Value {
    let base = || std::path::absolute(file.with_file_name(".")).unwrap_or_default();
    match (key, value) {
        (EXPOSE, Value::List(list)) => Value::List(
            list.iter().flat_map(|text| resolve_services(text, &base(), false)).collect(),
        ),
        (CARD, Value::Text(text)) => Value::Text(resolve_card(&text, &base())),
        (_, value) => value,
    }
}
