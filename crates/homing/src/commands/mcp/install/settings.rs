//! Edits the servers in the text of an MCP client's settings, preserving comments, order and layout.
//!
//! An existing entry keeps the keys that its user added, such as `env`. An error explains why the
//! text cannot be edited.

use homing_expose::import::source::from_toml;
use jsonc_parser::cst::{CstInputValue, CstObject, CstRootNode};
use serde_json::Value;
use toml_edit::{Array, DocumentMut, Item, Table};

use crate::commands::mcp::clients::Program;
use crate::json;

/// Returns the settings as the client reads them, or null for a text that cannot be edited either.
pub(super) fn read(client: Program, text: &str) -> Value {
    if client == Program::Codex {
        return text.parse::<DocumentMut>().map_or_default(|toml| from_toml(toml.as_item()));
    }
    json::parse("", text.as_bytes()).unwrap_or_default()
}

/// Sets the keys of `entry` in the server of this name, or removes that server if it is null.
pub(super) fn edit(
    client: Program,
    text: &str,
    name: &str,
    entry: &Value,
) -> Result<String, String> {
    let section = client.section();
    let server = |text: &str| read(client, text)[section][name].clone();
    let before = server(text);
    let changes: Vec<_> = members(entry).filter(|(key, value)| before[key] != **value).collect();
    let edited = match (client, entry) {
        (Program::Codex, Value::Null) => with_toml(text, |toml| remove_toml(toml, section, name)),
        (Program::Codex, _) => with_toml(text, |toml| set_toml(toml, section, name, &changes)),
        (_, Value::Null) => with_json(text, |root| remove_json(root, section, name)),
        _ => with_json(text, |root| set_json(root, section, name, &changes)),
    }?;
    // With duplicate keys, the edit would change the first, but clients read the last.
    let after = server(&edited);
    if after.is_null() != entry.is_null() || members(entry).any(|(key, value)| after[key] != *value)
    {
        return Err(format!("{section:?} or a key inside it appears more than once"));
    }
    Ok(if after == before { text.to_owned() } else { edited })
}

type Changes<'a> = [(&'a String, &'a Value)];

/// Changes JSON that may contain comments and trailing commas.
fn with_json(
    text: &str,
    change: impl FnOnce(&CstRootNode) -> Result<(), String>,
) -> Result<String, String> {
    // JavaScript writes half an emoji where it has cut a string, and the parser refuses that. So
    // surrogates pass it disguised, with a noncharacter that the text does not contain.
    let unused = ('\u{fdd0}'..='\u{fdef}').find(|mark| !text.contains(*mark));
    let disguise = format!("\\/{}", unused.ok_or("it is not plain text")?);
    let text =
        text.replace("\\ud", &format!("{disguise}d")).replace("\\uD", &format!("{disguise}D"));
    let root = CstRootNode::parse(&text, &json::JSONC).map_err(|e| e.to_string())?;
    change(&root)?;
    Ok(root.to_string().replace(&disguise, "\\u"))
}

fn json_servers(root: &CstRootNode, section: &str) -> Result<CstObject, String> {
    let top = root.object_value_or_create().ok_or("the file does not contain a JSON object")?;
    top.object_value_or_create(section).ok_or_else(|| format!("{section:?} is not a JSON object"))
}

fn set_json(
    root: &CstRootNode,
    section: &str,
    name: &str,
    changes: &Changes<'_>,
) -> Result<(), String> {
    let server = json_servers(root, section)?.object_value_or_set(name);
    for (key, value) in changes {
        match server.get(key) {
            Some(member) => member.set_value(to_cst(value)),
            None => drop(server.append(key, to_cst(value))),
        }
    }
    Ok(())
}

fn remove_json(root: &CstRootNode, section: &str, name: &str) -> Result<(), String> {
    if let Some(server) = json_servers(root, section)?.get(name) {
        server.remove();
    }
    Ok(())
}

fn to_cst(value: &Value) -> CstInputValue {
    match value {
        Value::Null => CstInputValue::Null,
        Value::Bool(flag) => CstInputValue::Bool(*flag),
        Value::Number(number) => CstInputValue::Number(number.to_string()),
        Value::String(text) => CstInputValue::String(text.clone()),
        Value::Array(items) => CstInputValue::Array(items.iter().map(to_cst).collect()),
        Value::Object(map) => {
            CstInputValue::Object(map.iter().map(|(k, v)| (k.clone(), to_cst(v))).collect())
        }
    }
}

fn with_toml(
    text: &str,
    change: impl FnOnce(&mut DocumentMut) -> Result<(), String>,
) -> Result<String, String> {
    // The parser's own report quotes the line, which may hold a key.
    let mut document = text.parse::<DocumentMut>().map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        format!("line {}: {}", before.split('\n').count(), error.message())
    })?;
    change(&mut document)?;
    let edited = document.to_string();
    // `toml_edit` writes Unix line endings.
    Ok(if text.contains("\r\n") {
        edited.replace("\r\n", "\n").replace('\n', "\r\n")
    } else {
        edited
    })
}

fn toml_servers<'d>(document: &'d mut DocumentMut, section: &str) -> Result<&'d mut Item, String> {
    let mut implicit = Table::new();
    implicit.set_implicit(true);
    let servers = document.entry(section).or_insert(Item::Table(implicit));
    if servers.is_table_like() { Ok(servers) } else { Err(format!("{section} is not a table")) }
}

/// Takes strings, lists of strings, and flags.
fn set_toml(
    document: &mut DocumentMut,
    section: &str,
    name: &str,
    changes: &Changes<'_>,
) -> Result<(), String> {
    let servers = toml_servers(document, section)?;
    if servers.get(name).is_none() {
        let inline = toml_edit::value(toml_edit::InlineTable::new());
        servers[name] = if servers.is_table() { toml_edit::table() } else { inline };
    }
    if !servers[name].is_table_like() {
        return Err(format!("{section}.{name} is not a table"));
    }
    for (key, value) in changes {
        let mut new: toml_edit::Value = match value {
            Value::Array(items) => items.iter().filter_map(Value::as_str).collect::<Array>().into(),
            Value::Bool(flag) => (*flag).into(),
            _ => value.as_str().unwrap_or_default().into(),
        };
        let slot = &mut servers[name][key.as_str()];
        if let Some(old) = slot.as_value() {
            *new.decor_mut() = old.decor().clone();
        }
        *slot = Item::Value(new);
    }
    Ok(())
}

fn remove_toml(document: &mut DocumentMut, section: &str, name: &str) -> Result<(), String> {
    let servers = toml_servers(document, section)?.as_table_like_mut();
    let removed = servers.and_then(|servers| servers.remove(name));
    // The comments above a table count as part of it, although they may be about the one before.
    let above = removed.as_ref().and_then(|it| it.as_table()?.decor().prefix()?.as_str());
    if let Some(comments) = above.filter(|text| text.contains('#')) {
        let trailing = format!("{comments}{}", document.trailing().as_str().unwrap_or_default());
        document.set_trailing(trailing);
    }
    Ok(())
}

fn members(entry: &Value) -> impl Iterator<Item = (&String, &Value)> {
    entry.as_object().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry() -> Value {
        serde_json::json!({ "command": "a \"b\"", "args": ["mcp"] })
    }

    /// Adds the server `n`, twice, and checks that each "mine" is still there.
    fn added(client: Program, text: &str) -> String {
        let edited = edit(client, text, "n", &entry()).unwrap();
        assert_eq!(edited.matches("mine").count(), text.matches("mine").count(), "{edited}");
        assert!(!edited.contains("old") && edited.contains("\"mcp\""), "{edited}");
        assert_eq!(read(client, &edited)[client.section()]["n"]["command"], "a \"b\"");
        assert_eq!(edited.contains('\r'), text.contains('\r'));
        assert_eq!(edit(client, &edited, "n", &entry()).unwrap(), edited);
        edited
    }

    #[test]
    fn json_keeps_its_comments_and_the_keys_a_user_added() {
        for text in [
            "// mine",
            "{ // mine\r\n\t\"servers\": { \"other\": {}, /* mine */ },\r\n}",
            "{\"servers\": {\"n\": {\"command\": \"old\", // mine\n \"env\": {\"A\": \"mine\"}}}}",
        ] {
            added(Program::Vscode, text);
        }
        for invalid in ["[]", "{\"servers\": 1}", "{\"servers\": {}, \"servers\": {}}", "{"] {
            assert!(edit(Program::Vscode, invalid, "n", &entry()).is_err(), "{invalid}");
        }
    }

    #[test]
    fn any_sequence_of_escapes_stays_as_it_was_written() {
        let pieces = [r"\ud83d", r"\uDE00", r"\\", "ud83d", r"\/", "\u{fdd0}"];
        for case in 0..216 {
            let member =
                format!("\"a\": \"{}\"", [1, 6, 36].map(|digit| pieces[case / digit % 6]).concat());
            assert!(added(Program::ClaudeCode, &format!("{{{member}}}")).contains(&member));
        }
    }

    #[test]
    fn toml_keeps_its_comments_and_the_keys_a_user_added() {
        for text in [
            "",
            "model = 'mine' # mine\r\n[mcp_servers.other]\r\ncommand = 'mine'\r\n",
            "mcp_servers = { other = { command = 'mine' } }",
            "[mcp_servers.n]\n# mine\ncommand = 'old' # mine\nenv = { A = 'mine' }",
        ] {
            added(Program::Codex, text);
        }
        for invalid in ["mcp_servers = 1", "[[mcp_servers.n]]", "key = 'secret"] {
            assert!(!edit(Program::Codex, invalid, "n", &entry()).unwrap_err().contains("secret"));
        }
    }

    #[test]
    fn a_removal_keeps_the_comments_around_the_server() {
        for (client, text) in [
            (Program::Codex, "a = 1\n# mine\n[mcp_servers.n]\ncommand = 'old'\n# mine\n[b]"),
            (
                Program::Vscode,
                "{\"servers\": {\n// mine\n\"n\": {\"command\": \"old\"}\n// mine\n}}",
            ),
        ] {
            let edited = edit(client, text, "n", &Value::Null).unwrap();
            assert!(edited.matches("mine").count() == 2 && !edited.contains("old"), "{edited}");
        }
    }
}
