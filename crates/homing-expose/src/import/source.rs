//! Finds the servers in the configuration file of any assistant, by the file's content.

use std::path::{Path, PathBuf};

use homing_api::exact_json::ExactJson;
use homing_api::{ApiError, Code};
use homing_mcp::scan::replace_lone_surrogates;
use homing_os::{jsonc, text_file};
use serde_json::Value;
use toml_edit::{DocumentMut, Item};

use super::expansion::Dialect;

/// Where most assistants list servers; then VS Code (three ways), Codex, Zed, Amp, opencode, and
/// Claude Code's plugins.
const SECTIONS: [&str; 9] = [
    "/mcpServers",
    "/servers",
    "/mcp/servers",
    "/mcp.servers",
    "/mcp_servers",
    "/context_servers",
    "/amp.mcpServers",
    "/mcp",
    "",
];
/// The folders of a project in which assistants keep their settings.
const SETTINGS_FOLDERS: [&str; 7] =
    [".claude", ".codex", ".cursor", ".gemini", ".roo", ".vscode", ".zed"];
/// The keys of a server's URL. Gemini CLI prefers the first, and Windsurf has the second.
pub(super) const URL_KEYS: [&str; 3] = ["httpUrl", "serverUrl", "url"];

/// A configuration file.
pub struct Source {
    /// Its absolute path.
    pub file: PathBuf,
    /// The references that it can have.
    pub dialect: Dialect,
    /// The project that the file belongs to, unless it applies to all of the user's projects.
    pub project: Option<PathBuf>,
    /// Its servers, of which there is at least one.
    pub entries: Vec<Entry>,
    /// The user's folder and the root of its repository, either of which may be called its project.
    pub(super) folders: Vec<PathBuf>,
    pub(super) document: Value,
}

/// A server as the file states it.
pub struct Entry {
    /// Its key in the file.
    pub name: String,
    /// Its settings.
    pub fields: Value,
    /// The only project in which Claude Code uses it.
    pub project: Option<PathBuf>,
}

impl Source {
    /// Reads the text of `file` for a user in the folder `here`.
    pub fn parse(file: PathBuf, text: &str, here: &Path) -> Result<Self, ApiError> {
        let (document, dialect) = document(&file, text)?;
        let folders = project_folders(here);
        let entries = entries(&document, &folders);
        if entries.is_empty() {
            return Err(ApiError::new(
                Code::NotFound,
                format!("{} lists no MCP servers", file.display()),
            )
            .hint("name a file with mcpServers, servers or mcp_servers"));
        }
        Ok(Self { project: project(&file), file, dialect, entries, folders, document })
    }

    /// Returns the prompts of a VS Code file. Its settings and workspaces have them under `mcp`.
    pub fn inputs(&self) -> &Value {
        let places = ["/inputs", "/mcp/inputs", "/settings/mcp/inputs"];
        places.iter().find_map(|place| self.document.pointer(place)).unwrap_or(&Value::Null)
    }

    /// Returns whether the user is in this project.
    pub fn is_current(&self, project: &Path) -> bool {
        self.folders.iter().any(|folder| folder == project)
    }

    /// Returns whether the file is opencode's.
    pub fn is_of_opencode(&self) -> bool {
        let mut all = self.document["mcp"].as_object().into_iter().flatten();
        all.any(|(_, fields)| fields["type"] == "local" || fields["type"] == "remote")
    }

    /// Returns whether its assistant merges the entries of one name from several files, key by key.
    pub(super) fn is_merged(&self) -> bool {
        self.dialect == Dialect::Literal || self.is_of_opencode()
    }

    /// Returns what a service records about the entry of this name.
    pub fn origin(&self, name: &str) -> String {
        format!("{}#{name}", self.file.display())
    }
}

/// Returns `here`, and the root of its repository if that is another folder.
fn project_folders(here: &Path) -> Vec<PathBuf> {
    let root = here.ancestors().find(|folder| folder.join(".git").exists());
    [here].into_iter().chain(root.filter(|root| *root != here)).map(Path::to_owned).collect()
}

/// Parses a file in JSON or TOML.
pub fn document(file: &Path, text: &str) -> Result<(Value, Dialect), ApiError> {
    let name = file.display().to_string();
    match text.parse::<DocumentMut>() {
        Ok(toml) => Ok((from_toml(toml.as_item()), Dialect::Literal)),
        // The parser's own report quotes the line, which may hold a key.
        Err(error) if file.extension().is_some_and(|it| it == "toml") => {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            Err(ApiError::new(Code::Usage, format!("{name} is not valid TOML"))
                .why(format!("line {}: {}", before.split('\n').count(), error.message()))
                .hint("correct the file"))
        }
        Err(_) => {
            let is_gemini = file.parent().is_some_and(|folder| folder.ends_with(".gemini"));
            let invalid = |why: String| {
                let error = ApiError::new(Code::Usage, format!("{name} is not valid JSON"));
                error.why(why).hint("correct the file")
            };
            let plain = jsonc::strip_comments(&replace_lone_surrogates(text));
            let plain = plain.map_err(|error| invalid(error.to_string()))?;
            let json = plain.parse::<ExactJson>().map_err(|e| invalid(e.to_string()))?.to_value();
            Ok((json, if is_gemini { Dialect::Bare } else { Dialect::Braced }))
        }
    }
}

/// Converts TOML to JSON. Dates become null.
pub fn from_toml(item: &Item) -> Value {
    if let Some(table) = item.as_table_like() {
        return table.iter().map(|(key, item)| (key, from_toml(item))).collect();
    }
    if let Some(tables) = item.as_array_of_tables() {
        return tables.iter().map(|table| from_toml(&Item::Table(table.clone()))).collect();
    }
    if let Some(array) = item.as_array() {
        return array.iter().map(|value| from_toml(&Item::Value(value.clone()))).collect();
    }
    let scalar = item.as_bool().map(Value::from).or(item.as_integer().map(Value::from));
    scalar.or(item.as_float().map(Value::from)).unwrap_or_else(|| item.as_str().into())
}

/// Lists the servers. Of several with one name, that of the current project counts.
pub(super) fn entries(document: &Value, folders: &[PathBuf]) -> Vec<Entry> {
    let projects = document["projects"].as_object().into_iter().flatten();
    let projects = projects.map(|(path, it)| (Some(PathBuf::from(path)), it));
    let (current, others): (Vec<_>, Vec<_>) =
        projects.partition(|(path, _)| path.as_ref().is_some_and(|it| folders.contains(it)));
    let mut all: Vec<Entry> = Vec::new();
    for (project, settings) in current.into_iter().chain([(None, document)]).chain(others) {
        for (name, fields) in servers(settings) {
            if all.iter().all(|earlier| earlier.name != *name) {
                let (name, fields, project) = (name.clone(), fields.clone(), project.clone());
                all.push(Entry { name, fields, project });
            }
        }
    }
    all
}

/// Returns whether settings state a command or a URL.
pub fn is_server(fields: &Value) -> bool {
    URL_KEYS.iter().chain(&["command"]).any(|key| !fields[*key].is_null())
}

fn servers(settings: &Value) -> Vec<(&String, &Value)> {
    // Claude Code's status line and hooks have a command too.
    let is_server = |fields: &Value| fields["type"] != "command" && is_server(fields);
    let listed = |pointer: &&str| -> Vec<(&String, &Value)> {
        let is_for_servers = pointer.to_lowercase().ends_with("servers");
        let all = settings.pointer(pointer).and_then(Value::as_object).into_iter().flatten();
        all.filter(|(_, fields)| is_for_servers || is_server(fields)).collect()
    };
    SECTIONS.iter().map(listed).find(|found| !found.is_empty()).unwrap_or_default()
}

/// Reads the lists with which Claude Code and Gemini CLI switch servers off.
pub fn excludes(settings: &Value, name: &str) -> bool {
    let lists =
        |pointer: &str| Some(settings.pointer(pointer)?.as_array()?.iter().any(|it| it == name));
    ["/disabledMcpServers", "/mcp/excluded"].into_iter().any(|it| lists(it) == Some(true))
        || lists("/mcp/allowed") == Some(false)
}

fn project(file: &Path) -> Option<PathBuf> {
    let folder = file.parent().filter(|_| !text_file::is_descriptor(file))?;
    let is_inner = SETTINGS_FOLDERS.iter().any(|name| folder.ends_with(name));
    Some(if is_inner { folder.parent()? } else { folder }.to_owned())
}
