//! Reads `config.toml`, and edits single values while preserving the rest.

use std::io::Write;
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;

use toml_edit::{Array, DocumentMut, Item, Table};

use super::error::{ConfigError, unknown};
use super::keys::Key;
use super::layers::Layers;
use super::reader::{collect, document};
use super::settings::Settings;
use super::value::Value;

/// Sets `name` to `text`, or removes it if `text` is `None`, and returns whether the file changed.
/// Comments and order are preserved. The file is replaced atomically, and only if the result is
/// valid.
///
/// # Errors
/// See [`ConfigError`].
pub fn set(path: &Path, name: &str, text: Option<&str>) -> Result<bool, ConfigError> {
    let key = Key::find(name).ok_or_else(|| unknown(name))?;
    let mut document = document(path)?;
    let before = document.to_string();
    match text {
        Some(text) => {
            // Validate against the rest of the file, because values can depend on each other.
            let mut check = layers(path, &document)?;
            check.flag(name, text)?;
            Settings::parse(&check)?;
            let value = key.parse(text).expect("just parsed");
            insert(&mut document, key, value);
        }
        None => {
            remove(&mut document, key);
            Settings::parse(&layers(path, &document)?)?;
        }
    }
    let after = document.to_string();
    if after != before {
        replace(path, &after).map_err(|source| ConfigError::Write { path: path.into(), source })?;
    }
    Ok(after != before)
}

pub(super) fn insert(document: &mut DocumentMut, key: &Key, value: Value) {
    let item = match value {
        Value::Text(text) => toml_edit::value(text),
        Value::Bool(value) => toml_edit::value(value),
        Value::Number(number) => toml_edit::value(i64::try_from(number).unwrap_or(i64::MAX)),
        Value::List(list) => toml_edit::value(list.into_iter().collect::<Array>()),
    };
    let (table, name) = split(key);
    let Some(table) = table else {
        replace_item(document.as_table_mut(), name, item);
        return;
    };
    let entry = document.entry(table).or_insert_with(|| Item::Table(Table::new()));
    match entry.as_table_like_mut() {
        Some(inner) => {
            let (table, name) = innermost(inner, name);
            replace_item(table, name, item);
        }
        None => *entry = Item::Table(Table::from_iter([(name, item)])),
    }
}

/// Replaces a value and preserves its comments.
fn replace_item(table: &mut dyn toml_edit::TableLike, name: &str, mut item: Item) {
    let Some(old) = table.get_mut(name) else {
        table.insert(name, item);
        return;
    };
    if let (Some(from), Some(to)) = (old.as_value(), item.as_value_mut()) {
        *to.decor_mut() = from.decor().clone();
    }
    *old = item;
}

fn remove(document: &mut DocumentMut, key: &Key) {
    let (table, name) = split(key);
    match table {
        None => drop(document.remove(name)),
        Some(table) => {
            if let Some(inner) = document.get_mut(table).and_then(Item::as_table_like_mut) {
                inner.remove(name);
                let (table, name) = innermost(inner, name);
                table.remove(name);
            }
        }
    }
}

/// Descends into a nested table, such as `[audit.anchor]`, if the file has one for `name`.
fn innermost<'t, 'n>(
    table: &'t mut dyn toml_edit::TableLike,
    name: &'n str,
) -> (&'t mut dyn toml_edit::TableLike, &'n str) {
    match name.split_once('.') {
        Some((head, rest))
            if !table.contains_key(name) && table.get(head).is_some_and(Item::is_table_like) =>
        {
            (table.get_mut(head).and_then(Item::as_table_like_mut).expect("just checked"), rest)
        }
        _ => (table, name),
    }
}

fn split(key: &Key) -> (Option<&'static str>, &'static str) {
    match key.name.split_once('.') {
        Some((table, name)) => (Some(table), name),
        None => (None, key.name),
    }
}

fn layers(path: &Path, document: &DocumentMut) -> Result<Layers, ConfigError> {
    let mut values = Vec::new();
    collect(path, document.as_table(), "", &mut values)?;
    let mut layers = Layers::default();
    values.into_iter().for_each(|(key, value)| layers.insert(key, value));
    Ok(layers)
}

/// Replaces a settings file atomically, keeping its mode and owner. A new one has mode 0600.
///
/// # Errors
/// Fails if the directory cannot be written.
pub fn replace(path: &Path, contents: impl AsRef<[u8]>) -> std::io::Result<()> {
    // Replace the target of a symbolic link, not the link itself.
    let path = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let dir = path.parent().unwrap_or(Path::new("."));
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(contents.as_ref())?;
    if let Ok(metadata) = std::fs::metadata(&path) {
        file.as_file().set_permissions(metadata.permissions())?;
    }
    // A service must still be able to read its settings after root has changed them.
    if let Ok(owner) = std::fs::metadata(&path).or_else(|_| std::fs::metadata(dir)) {
        let _ = fchown(file.as_file(), Some(owner.uid()), Some(owner.gid()));
    }
    file.as_file().sync_all()?;
    file.persist(&path).map_err(|e| e.error)?;
    std::fs::File::open(dir)?.sync_all()
}
