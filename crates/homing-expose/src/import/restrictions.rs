//! Finds what an assistant does to a server that an import could not repeat for peers.
//!
//! Assistants add settings faster than anyone could follow, so nothing here interprets one. A key of
//! an entry counts unless it is known to be harmless, and so does any mention of the server among
//! the denials in the assistant's settings. A mistake therefore costs an `--only`, and gives no access.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};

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
/// Parts of settings whose denials are about files, commands or variables.
const UNRELATED: [&str; 5] =
    ["projects", "sandbox", "shell_environment_policy", "claudeMdExcludes", "edit_predictions"];
/// The lists outside which Gemini CLI and Claude Code use no server.
const ALLOW_LISTS: [&str; 2] = ["/mcp/allowed", "/allowedMcpServers"];

/// Another file that the assistant reads.
pub struct Settings {
    /// Its path.
    pub file: PathBuf,
    /// The project that it belongs to. An inner one outranks an outer, and both the user's files.
    pub project: Option<PathBuf>,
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
    if found.is_empty() {
        found.extend(
            restriction(source, &source.document, &entry.name)
                .map(|it| format!("the file restricts it with {it:?}")),
        );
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
    } else if (key == "settings" && *value == json!({})) || (key == "remote" && is_unset) {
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
    let rank = |entry: &Entry, project: &Option<PathBuf>| {
        (entry.project.is_some(), project.as_ref().map(|it| it.components().count()))
    };
    let counts = |other: &Entry| {
        let is_stronger = rank(other, &settings.project) > rank(entry, &source.project);
        other.name == entry.name
            && other.fields != entry.fields
            && other
                .project
                .as_ref()
                .is_none_or(|it| source.is_current(it) || other.project == source.project)
            && (is_stronger || source.is_merged() || is_off(&other.fields))
    };
    let folders: Vec<_> = source.folders.iter().chain(&source.project).cloned().collect();
    if source::entries(document, &folders).iter().any(counts) {
        return Some(format!("in this folder, its assistant uses the entry in {file}"));
    }
    restriction(source, document, &entry.name).map(|it| format!("{file} restricts it with {it:?}"))
}

/// Returns the setting or pattern that may restrict a server.
fn restriction<'a>(source: &Source, document: &'a Value, server: &str) -> Option<&'a str> {
    let project = |folder: &Path| document["projects"].get(folder.to_str()?);
    let projects = source.folders.iter().chain(&source.project).filter_map(|it| project(it));
    let is_unlisted = |pointer: &&str| {
        let list = document.pointer(pointer).and_then(Value::as_array);
        list.is_some_and(|all| all.iter().all(|it| it != server && it["serverName"] != server))
    };
    let profile = document["agent"]["default_profile"].as_str().unwrap_or_default();
    let sandbox = &document["tools"]["sandbox"];
    // Gemini CLI also takes a tool's name without its server's.
    let excluded = [&document["tools"]["exclude"], &document["excludeTools"]];
    let mut excluded =
        excluded.into_iter().filter_map(Value::as_array).flatten().filter_map(Value::as_str);
    let is_built_in =
        |tool: &str| ["shell", "web_", "__"].iter().any(|it| tool.to_lowercase().contains(it));
    if document["agent"]["profiles"][profile]["enable_all_context_servers"] == false {
        return Some("enable_all_context_servers");
    }
    if *sandbox == true || sandbox.is_string() {
        return Some("sandbox");
    }
    (ALLOW_LISTS.into_iter().find(is_unlisted))
        .or_else(|| excluded.find(|tool| !is_built_in(tool)))
        .or_else(|| projects.chain([document]).find_map(|settings| denial(settings, server, false)))
}

/// Searches settings for a denial that may mean the server. `is_denial` says that they are in one.
fn denial<'a>(settings: &'a Value, server: &str, is_denial: bool) -> Option<&'a str> {
    let members = match settings {
        Value::String(pattern) => return (is_denial && means(pattern, server)).then_some(pattern),
        Value::Array(items) => return items.iter().find_map(|it| denial(it, server, is_denial)),
        other => other.as_object()?,
    };

    let mut related = members.iter().filter(|(key, _)| !UNRELATED.contains(&key.as_str()));
    related.find_map(|(key, value)| match key.as_str() {
        key if key.eq_ignore_ascii_case(server) && switches_off(value) => Some(key),
        // What another server's entry denies are its own tools.
        _ if source::is_server(value) && value["type"] != "command" => None,
        // Claude Code also denies servers by what they run.
        key @ ("serverCommand" | "serverUrl") if is_denial => Some(key),
        // A rule of Gemini CLI's policies states its effect beside its subject.
        "mcpName" | "toolName" => denial(value, server, settings["decision"] == "deny"),
        "PreToolUse" | "BeforeTool" => {
            let mut matchers = value.as_array()?.iter().filter_map(|hook| hook["matcher"].as_str());
            matchers.find(|matcher| may_block(matcher, server))
        }
        key @ "permission" if value == "deny" => Some(key),
        key => {
            let is_table = key == "tools" || key == "permission";
            let key = key.to_ascii_lowercase();
            let is_denial = is_denial || DENIALS.iter().any(|word| key.contains(word));
            let mut patterns = denied_keys(value).filter(|_| is_table);
            patterns
                .find(|it| it.starts_with('*') || means(it, server))
                .or_else(|| denial(value, server, is_denial))
        }
    })
}

/// Returns whether a hook's regular expression is for MCP tools, and may be for this server's.
fn may_block(matcher: &str, server: &str) -> bool {
    let mut branches = matcher.split('|').map(|it| it.trim_start_matches(['^', '(']));
    matcher.contains("mcp_")
        && (matcher.contains(server)
            || branches.any(|it| it.starts_with("mcp_") && means(it, server)))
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
        // That is a pattern for files.
        Some(("", rest)) if !rest.is_empty() => return false,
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
