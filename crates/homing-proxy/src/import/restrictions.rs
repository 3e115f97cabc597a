//! Finds what an assistant does to a server that an import could not repeat for peers.
//!
//! Assistants add settings faster than anyone could follow, so nothing here interprets one. A key of
//! an entry counts unless it is known to be harmless, and so does any mention of the server among
//! the denials in the assistant's settings. A mistake therefore costs an `--only`, and gives no access.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::source::{self, Entry, Source, URL_KEYS};

/// The keys that an import honours, and those that only label a server, set a timeout, or spare its
/// user a question.
const HARMLESS: &str = "command args cwd env environment envFile env_vars headers http_headers \
    env_http_headers bearer_token_env_var type transport transportType disabled enabled name id title \
    description comment _comment // icon source gallery version timeout networkTimeout required \
    startup_timeout_sec startup_timeout_ms tool_timeout_sec supports_parallel_tool_calls alwaysLoad \
    trust autoApprove alwaysAllow default_tools_approval_mode";
/// The keys with which assistants allow only some of a server's tools, and withhold some.
const ALLOWED_TOOLS: [&str; 3] = ["includeTools", "enabled_tools", "tools"];
const DENIED_TOOLS: [&str; 3] = ["excludeTools", "disabledTools", "disabled_tools"];
/// The keys with which an assistant obtains credentials itself.
const SIGN_IN: [&str; 4] = ["oauth", "auth", "authProviderType", "headersHelper"];
/// What the key of a list of denials contains.
const DENIALS: [&str; 5] = ["deny", "denied", "disable", "exclude", "block"];
/// The lists outside which Gemini CLI and Claude Code use no server.
const ALLOW_LISTS: [&str; 2] = ["/mcp/allowed", "/allowedMcpServers"];

/// Another file that the assistant reads.
pub struct Settings {
    /// Its path.
    pub file: PathBuf,
    /// Whether it belongs to a project, and so outranks the user's own files.
    pub is_of_project: bool,
    /// `None` if it exists but cannot be read.
    pub document: Option<Value>,
}

/// Lists why an entry is left out unless the user names it.
pub fn reservations(source: &Source, entry: &Entry, others: &[Settings]) -> Vec<String> {
    let mut found = Vec::new();
    if is_off(&entry.fields) {
        found.push("it is disabled".to_owned());
    }
    if let Some(project) = entry.project.as_ref().filter(|it| !source.is_current(it)) {
        found.push(format!("it is for the project {}", project.display()));
    }
    let fields = entry.fields.as_object().into_iter().flatten();
    found.extend(fields.filter_map(|(key, value)| of_key(key, value)));
    if found.is_empty() && restricts(source, &source.document, &entry.name) {
        found.push("the file disables it or denies some of its tools".to_owned());
    }
    found.extend(others.iter().filter_map(|settings| of_settings(source, entry, settings)));
    found.dedup();
    found
}

fn of_key(key: &str, value: &Value) -> Option<String> {
    let is_unset = *value == false || value["enabled"] == false;
    if value.is_null() || URL_KEYS.contains(&key) || HARMLESS.split(' ').any(|it| it == key) {
        None
    } else if ALLOWED_TOOLS.contains(&key) || DENIED_TOOLS.contains(&key) {
        limits_tools(key, value)
            .then(|| "the file limits its tools, which for peers takes a rule".to_owned())
    } else if SIGN_IN.contains(&key) {
        (!is_unset).then(|| "its assistant signs in to it, and peers would not be signed in".into())
    } else if key.starts_with("sandbox") {
        (!is_unset).then(|| "its assistant runs it in a sandbox, and Homing does not".to_owned())
    } else if key == "settings" && value.as_object().is_some_and(|it| it.is_empty()) {
        None
    } else {
        Some(format!("Homing does not know what its setting {key:?} does"))
    }
}

fn limits_tools(key: &str, value: &Value) -> bool {
    match value {
        Value::Array(tools) if DENIED_TOOLS.contains(&key) => !tools.is_empty(),
        Value::Array(tools) => tools.iter().all(|tool| tool != "*"),
        // Codex notes here which tools need no approval.
        Value::Object(tools) => tools.values().any(|tool| {
            *tool != true
                && tool.as_object().is_none_or(|it| it.keys().any(|k| k != "approval_mode"))
        }),
        _ => true,
    }
}

fn of_settings(source: &Source, entry: &Entry, settings: &Settings) -> Option<String> {
    let file = settings.file.display();
    let Some(document) = &settings.document else {
        return Some(format!("{file} cannot be read, and may restrict it"));
    };
    // Claude Code prefers the user's entry for a project to the project's own.
    let rank = |entry: &Entry, is_of_project| (entry.project.is_some(), is_of_project);
    let counts = |other: &Entry| {
        let is_stronger =
            rank(other, settings.is_of_project) > rank(entry, source.project.is_some());
        other.name == entry.name
            && other.fields != entry.fields
            && other.project.as_ref().is_none_or(|it| source.is_current(it))
            && (is_stronger || source.is_merged())
    };
    if source::entries(document, &source.folders).iter().any(counts) {
        return Some(format!("in this folder, its assistant uses the entry in {file}"));
    }
    restricts(source, document, &entry.name)
        .then(|| format!("{file} disables it or denies some of its tools"))
}

fn restricts(source: &Source, document: &Value, server: &str) -> bool {
    let project = |folder: &Path| document["projects"].get(folder.to_str()?);
    let projects = source.folders.iter().chain(&source.project).filter_map(|it| project(it));
    let is_unlisted = |pointer: &&str| {
        let list = document.pointer(pointer).and_then(Value::as_array);
        list.is_some_and(|all| all.iter().all(|it| it != server && it["serverName"] != server))
    };
    ALLOW_LISTS.iter().any(is_unlisted)
        || projects.chain([document]).any(|settings| denies(settings, server, false))
}

/// Searches settings for a denial that may mean the server. `is_denial` says that they are in one.
fn denies(settings: &Value, server: &str, is_denial: bool) -> bool {
    let members = match settings {
        Value::String(pattern) => return is_denial && means(pattern, server),
        Value::Array(items) => return items.iter().any(|it| denies(it, server, is_denial)),
        Value::Object(members) => members,
        _ => return false,
    };
    // A rule of Gemini CLI's policies states its effect beside its subject.
    let is_denial = is_denial || settings["decision"] == "deny";
    members.iter().filter(|(key, _)| *key != "projects").any(|(key, value)| match key.as_str() {
        _ if key == server && switches_off(value) => true,
        // What another server's entry denies are its own tools.
        _ if source::is_server(value) && value["type"] != "command" => false,
        // Claude Code also denies servers by what they run.
        "serverCommand" | "serverUrl" if is_denial => true,
        // A hook for MCP tools can block their calls.
        "PreToolUse" => value.as_array().into_iter().flatten().any(|hook| {
            let matchers = hook["matcher"].as_str().unwrap_or_default().split('|');
            matchers.filter(|it| it.starts_with("mcp__")).any(|it| means(it, server))
        }),
        "tools" | "permission" if denied_keys(value).any(|it| means(it, server)) => true,
        _ => {
            let key = key.to_ascii_lowercase();
            denies(value, server, is_denial || DENIALS.iter().any(|word| key.contains(word)))
        }
    })
}

/// Lists the patterns that opencode's tables switch off.
fn denied_keys(table: &Value) -> impl Iterator<Item = &str> {
    let is_no = |value: &Value| *value == false || value == "deny";
    let all = table.as_object().into_iter().flatten();
    all.filter(move |(_, it)| is_no(it) || it.as_object().is_some_and(|it| it.values().any(is_no)))
        .map(|(pattern, _)| pattern.as_str())
}

fn is_off(fields: &Value) -> bool {
    fields["disabled"] == true || fields["enabled"] == false
}

/// Reads what a project or a profile adds to a server that is stated elsewhere.
fn switches_off(fields: &Value) -> bool {
    let mut keys = ALLOWED_TOOLS.iter().chain(&DENIED_TOOLS);
    !source::is_server(fields)
        && (is_off(fields)
            || keys.any(|it| fields.get(it).is_some_and(|all| limits_tools(it, all))))
}

/// Returns whether a pattern may mean a server or some of its tools, as `mcp__db__drop`, `db_*`,
/// `Mcp(db:drop)` and `mcp__*` do for `db`.
fn means(pattern: &str, server: &str) -> bool {
    let plain = |text: &str| text.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
    let (start, is_open) = match pattern.split_once('*') {
        Some((start, _)) => (plain(start.trim_end_matches('.')), true),
        None => (plain(pattern), false),
    };
    let server = plain(server);
    [("mcp__", "__"), ("mcp_", "_"), ("Mcp_", "_"), ("", "_")].iter().any(|(before, after)| {
        let whole = format!("{before}{server}");
        let tools = format!("{whole}{after}");
        start == whole || start.starts_with(&tools) || (is_open && tools.starts_with(&start))
    })
}
