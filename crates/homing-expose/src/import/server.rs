//! Turns an entry of an assistant's file into a request to expose its server.

use std::path::{Path, PathBuf};

use homing_api::documents::ExposeRequest;
use homing_api::exposures::{Mode, Target};
use homing_api::{ApiError, Code};
use homing_home::flags::resolved;
use homing_os::env_file::Variables;
use homing_types::ServiceProtocol;
use serde_json::Value;
use url::Url;

use super::expansion::{Dialect, Scope};
use super::source::URL_KEYS;

/// A server with its references filled in.
pub struct Server {
    /// The request, still without a name.
    pub request: ExposeRequest,
    /// What belongs in its header file.
    pub headers: Variables,
}

/// Returns whether a target leads back into Homing. Offering it would lend this agent's access.
pub fn is_homing(target: &Target, gateway_port: Option<u16>) -> bool {
    match target {
        Target::Url { url } => is_gateway(url, gateway_port),
        Target::Command { argv, .. } => {
            let words: Vec<_> = argv.iter().flat_map(|it| it.split_whitespace()).collect();
            let is_program =
                |word: &&str| word.rsplit('/').next().is_some_and(|it| it.starts_with("homing"));
            let connects = words.windows(2).any(|it| matches!(it, ["mcp", "connect" | "serve"]));
            (connects && words.iter().any(is_program))
                || words.iter().any(|it| is_gateway(it, gateway_port))
        }
        _ => false,
    }
}

fn is_gateway(url: &str, port: Option<u16>) -> bool {
    let Ok(url) = Url::parse(url) else { return false };
    let host = url.host_str().unwrap_or_default();
    let is_local = ["localhost", "127.0.0.1", "[::1]"].contains(&host);
    let is_ours = url.path().starts_with("/@") || (port.is_some() && url.port() == port);
    (is_local && is_ours) || host.ends_with(".agent.internal")
}

impl Server {
    /// Reads an entry's fields.
    pub fn read(fields: &Value, scope: &Scope<'_>) -> Result<Self, ApiError> {
        let url = URL_KEYS.iter().find_map(|key| fields[*key].as_str().filter(|it| !it.is_empty()));
        let mut server = match url.filter(|_| fields["type"] != "stdio") {
            Some(url) => Self::hosted(url, fields, scope)?,
            // Zed used to nest the command.
            None if fields["command"].is_object() => {
                Self::local(&fields["command"], "path", scope)?
            }
            None => Self::local(fields, "command", scope)?,
        };
        server.request.protocol = Some(ServiceProtocol::Mcp);
        Ok(server)
    }

    fn hosted(url: &str, fields: &Value, scope: &Scope<'_>) -> Result<Self, ApiError> {
        let mut request = ExposeRequest::new(Target::Url { url: scope.expand(url.trim())? }, None);
        request.options.mode = Mode::Http;
        let mut headers = table(fields, &["headers", "http_headers"], scope)?;
        // These are names, which an error repeats, so no key may take their place.
        let literal = Scope { dialect: Dialect::Literal, ..*scope };
        for (name, variable) in table(fields, &["env_http_headers"], &literal)? {
            // Codex leaves out the header of a variable that is not set.
            headers.extend(scope.variable(&variable).ok().map(|value| (name, value)));
        }
        if let Some(variable) = fields["bearer_token_env_var"].as_str() {
            headers.insert("Authorization".into(), format!("Bearer {}", scope.variable(variable)?));
        }
        // An optional key is often left empty.
        headers.retain(|_, value| !value.trim().is_empty());
        if headers.keys().chain(headers.values()).any(|text| text.contains(['\r', '\n'])) {
            return Err(invalid("a header has a line break".into()));
        }
        Ok(Self { request, headers })
    }

    fn local(fields: &Value, key: &str, scope: &Scope<'_>) -> Result<Self, ApiError> {
        let path = |text: &str| -> Result<PathBuf, ApiError> {
            Ok(resolved(scope.project, Path::new(&scope.path(text)?)))
        };
        let cwd = path(fields["cwd"].as_str().unwrap_or("."))?;
        let env = variables(fields, scope)?;
        let argv = command(fields, key, &env, scope)?;
        let mut request = ExposeRequest::new(Target::Command { argv, cwd: Some(cwd) }, None);
        request.options.env = env;
        request.options.env_files.extend(fields["envFile"].as_str().map(path).transpose()?);
        request.options.search_path = Some(scope.variable("PATH")?);
        Ok(Self { request, headers: Variables::new() })
    }

    /// Returns the content of the header file.
    pub fn header_lines(&self) -> String {
        self.headers
            .iter()
            .flat_map(|(name, value)| [name.as_str(), ": ", value.as_str(), "\n"])
            .collect()
    }
}

fn variables(fields: &Value, scope: &Scope<'_>) -> Result<Variables, ApiError> {
    let passed = fields["env_vars"].as_array().into_iter().flatten();
    let passed = passed.filter_map(|it| it.as_str().or(it["name"].as_str()));
    let passed = passed.filter_map(|name| Some((name.to_owned(), scope.variable(name).ok()?)));
    Ok(passed.chain(table(fields, &["env", "environment"], scope)?).collect())
}

fn command(
    fields: &Value,
    key: &str,
    env: &Variables,
    scope: &Scope<'_>,
) -> Result<Vec<String>, ApiError> {
    let mut words = match fields[key].as_str() {
        // Cursor takes a whole command line.
        Some(line) if line.contains(' ') && !scope.project.join(scope.path(line)?).exists() => {
            if line.contains(['"', '\'']) {
                return Err(invalid(
                    "its command has quoted arguments, which belong in args".into(),
                ));
            }
            line.split_whitespace().map(str::to_owned).collect()
        }
        Some(program) => vec![program.to_owned()],
        None => list(fields, key)?,
    };
    if words.is_empty() {
        return Err(invalid("it has neither a command nor a URL".into()));
    }
    words.extend(list(fields, "args")?);
    // A program such as `mcp-remote` fills in its own variables, which keeps them out of `ps`.
    let own = env.iter().filter(|(name, value)| scope.shell.get(*name) != Some(*value));
    let mut shell = scope.shell.clone();
    shell.extend(own.map(|(name, _)| (name.clone(), format!("${{{name}}}"))));
    let for_arguments = Scope { shell: &shell, ..*scope };
    let arguments = words[1..].iter().map(|word| for_arguments.expand(word));
    std::iter::once(scope.path(&words[0])).chain(arguments).collect()
}

fn list(fields: &Value, key: &str) -> Result<Vec<String>, ApiError> {
    match &fields[key] {
        Value::Null => Ok(Vec::new()),
        Value::Array(items) => items.iter().map(|item| text(item, key)).collect(),
        _ => Err(invalid(format!("{key} is not a list"))),
    }
}

fn table(fields: &Value, keys: &[&str], scope: &Scope<'_>) -> Result<Variables, ApiError> {
    let mut all = Variables::new();
    for key in keys.iter().copied().filter(|key| !fields[*key].is_null()) {
        let Some(members) = fields[key].as_object() else {
            return Err(invalid(format!("{key} does not map names to values")));
        };
        for (name, value) in members.iter().filter(|(_, value)| !value.is_null()) {
            all.insert(name.clone(), scope.value(&text(value, key)?)?);
        }
    }
    Ok(all)
}

fn text(value: &Value, key: &str) -> Result<String, ApiError> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err(invalid(format!("{key} has a value that is not text"))),
    }
}

/// Returns the error for an entry that its user has to correct.
pub fn invalid(message: String) -> ApiError {
    ApiError::new(Code::Usage, message).hint("correct the entry, and import again")
}
