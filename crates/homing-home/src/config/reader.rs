//! Reads and parses a settings file.

use std::io::ErrorKind;
use std::path::Path;

use homing_os::text_file::{self, TextFileError};
use toml_edit::{Array, DocumentMut, Item};

use super::error::ConfigError;
use super::keys::{Key, Kind};
use super::value::{Value, cut, from_file};

/// A typical file is about 2 KiB, but tickets can make it much larger.
pub(super) const FILE_BYTES_MAX: u64 = 256 * 1_024;

/// Reads the values in a file. A missing file counts as empty.
pub(super) fn read(path: &Path) -> Result<Vec<(&'static Key, Value)>, ConfigError> {
    let document = document(path)?;
    let mut values = Vec::new();
    collect(path, document.as_table(), "", &mut values)?;
    Ok(values)
}

pub(super) fn document(path: &Path) -> Result<DocumentMut, ConfigError> {
    let text = match text_file::read(path, FILE_BYTES_MAX) {
        Err(TextFileError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => {
            return Ok(DocumentMut::new());
        }
        read => read?,
    };
    text.parse().map_err(|error: toml_edit::TomlError| {
        // The parser's own text quotes the line, which may set a secret.
        let start = error.span().map_or(0, |span| span.start);
        let line = 1 + text.bytes().take(start).filter(|byte| *byte == b'\n').count();
        let message = format!("line {line}: {}", error.message().trim_end());
        ConfigError::Syntax { path: path.into(), message }
    })
}

pub(super) fn collect(
    path: &Path,
    table: &dyn toml_edit::TableLike,
    prefix: &str,
    values: &mut Vec<(&'static Key, Value)>,
) -> Result<(), ConfigError> {
    for (name, item) in table.iter() {
        let name = format!("{prefix}{name}");
        if let Some(key) = Key::find(&name) {
            values.push((key, from_file(key.name, value_of(key, item)?, path)));
        } else if let Some(inner) = item.as_table_like() {
            collect(path, inner, &format!("{name}."), values)?;
        } else {
            return Err(ConfigError::UnknownKey {
                nearest: Key::nearest(&name),
                key: cut(&name),
                place: Some(path.display().to_string()),
            });
        }
    }
    Ok(())
}

pub(super) fn value_of(key: &'static Key, item: &Item) -> Result<Value, ConfigError> {
    let value = match key.kind {
        Kind::Text => item.as_str().map(|text| Value::Text(text.to_owned())),
        Kind::Bool => item.as_bool().map(Value::Bool),
        Kind::Number if item.is_str() && key.name.ends_with("_seconds") => {
            item.as_str().and_then(|text| key.parse(text))
        }
        Kind::Number => item.as_integer().and_then(|n| u64::try_from(n).ok()).map(Value::Number),
        Kind::List => item.as_array().and_then(strings).map(Value::List),
    };
    value.ok_or_else(|| ConfigError::Value {
        key: key.name,
        value: super::shown::quoted(key.name, item.to_string().trim()),
        why: format!("expected {}", key.kind.expected()),
        expected: key.about,
        origin: super::value::Origin::File,
    })
}

pub(super) fn strings(array: &Array) -> Option<Vec<String>> {
    array.iter().map(|value| value.as_str().map(str::to_owned)).collect()
}
