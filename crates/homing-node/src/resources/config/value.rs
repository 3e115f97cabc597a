//! A configuration value and its origin.

use std::fmt;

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
            Value::List(list) => f.write_str(&list.join(",")),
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
