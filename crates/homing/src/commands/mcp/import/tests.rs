use std::path::Path;

use homing_api::ApiError;
use homing_proxy::import::expansion::Scope;
use homing_proxy::import::server::{Server, is_homing, reservation};
use homing_proxy::import::source::Source;
use homing_system::env_file::Variables;
use serde_json::{Value, json};

use super::plan::names;

fn source(file: &str, text: &str) -> Source {
    Source::parse(Path::new("/app").join(file), text, Path::new("/app")).unwrap()
}

fn first(file: &str, text: &str) -> Result<Server, ApiError> {
    let source = source(file, text);
    let shell =
        [("PATH", "/bin"), ("API_KEY", "k")].map(|(name, it)| (name.to_owned(), it.to_owned()));
    let (shell, project) = (Variables::from(shell), source.project.as_deref().unwrap());
    Server::read(
        &source.entries[0].fields,
        &Scope { dialect: source.dialect, project, shell: &shell },
    )
}

fn listing(fields: &Value) -> String {
    json!({"mcpServers": {"a": fields}}).to_string()
}

#[test]
fn every_assistant_states_the_same_command() {
    for (file, text) in [
        (
            ".mcp.json",
            r#"{"mcpServers":{"a":{"command":"x","args":["${DIR:-/app}"],"env":{"API_KEY":"${API_KEY}"}}}}"#,
        ),
        (
            ".cursor/mcp.json",
            r#"{"mcpServers":{"a":{"command":"x ${workspaceFolder}","env":{"API_KEY":"${env:API_KEY}"}}}}"#,
        ),
        (
            ".vscode/mcp.json",
            r#"{/**/"servers":{"a":{"command":"x","args":["/app",],"env":{"API_KEY":"${input:api-key}"}}}}"#,
        ),
        (
            ".gemini/settings.json",
            r#"{"mcpServers":{"a":{"command":"x","args":["/app"],"env":{"API_KEY":"$API_KEY"}}}}"#,
        ),
        (".codex/config.toml", "[mcp_servers.a]\ncommand='x'\nargs=['/app']\nenv_vars=['API_KEY']"),
        (
            "zed.json",
            r#"{"context_servers":{"a":{"command":{"path":"x","args":["/app"],"env":{"API_KEY":"k"}}}}}"#,
        ),
        (
            "opencode.json",
            r#"{"mcp":{"a":{"command":["x","/app"],"environment":{"API_KEY":"{env:API_KEY}"}}}}"#,
        ),
        (
            "claude.json",
            r#"{"projects":{"/app":{"mcpServers":{"a":{"command":"x /app","env":{"API_KEY":"k"}}}}}}"#,
        ),
    ] {
        let request = json!(first(file, text).unwrap().request);
        assert_eq!(
            request["target"],
            json!({"kind": "command", "argv": ["x", "/app"], "cwd": "/app"}),
            "{file}"
        );
        assert_eq!(request["env"], json!({"API_KEY": "k"}), "{file}");
    }
}

#[test]
fn every_assistant_states_the_same_hosted_server() {
    for text in [
        listing(
            &json!({"url": "https://a/?b=${API_KEY}", "headers": {"Authorization": "Bearer k"}}),
        ),
        listing(
            &json!({"httpUrl": "https://a/?b=k", "headers": {"Authorization": "Bearer $API_KEY"}}),
        ),
        "[mcp_servers.a]\nurl='https://a/?b=k'\nbearer_token_env_var='API_KEY'".to_owned(),
    ] {
        let server = first("file", &text).unwrap();
        assert_eq!(json!(server.request.target)["url"], "https://a/?b=k");
        assert_eq!(server.header_lines(), "Authorization: Bearer k\n");
    }
}

#[test]
fn a_reference_is_filled_in_left_to_its_program_or_refused() {
    let own = json!({"command": "x", "args": ["A:${OWN}", "$1"], "env": {"OWN": "pa$$word"}});
    let request = json!(first("file", &listing(&own)).unwrap().request);
    assert_eq!(request["target"]["argv"], json!(["x", "A:${OWN}", "$1"]));
    assert_eq!(request["env"]["OWN"], "pa$$word");
    for value in ["${UNSET}", "$NOT_SET", "${input:other}", "${command:pick}"] {
        assert!(
            first("file", &listing(&json!({"command": "x", "env": {"A": value}}))).is_err(),
            "{value}"
        );
    }
}

#[test]
fn what_the_assistant_withholds_is_not_offered() {
    let is_reserved =
        |text: &str| reservation(&source("file", text).entries[0], Path::new("/app")).is_some();
    assert!(!is_reserved(&listing(
        &json!({"disabled": false, "disabledTools": [], "tools": ["*"]})
    )));
    for fields in
        [json!({"disabled": true}), json!({"includeTools": ["read"]}), json!({"oauth": {}})]
    {
        assert!(is_reserved(&listing(&fields)), "{fields}");
    }
    assert!(is_reserved("[mcp_servers.a]\nenabled=false"));
    assert!(is_reserved(r#"{"mcpServers":{"a":{}},"mcp":{"excluded":["a"]}}"#));
    assert!(is_reserved(r#"{"projects":{"/other":{"mcpServers":{"a":{}}}}}"#));
    for fields in
        [json!({"command": "/bin/homing mcp serve"}), json!({"url": "http://localhost:7/mcp"})]
    {
        assert!(is_homing(&first("file", &listing(&fields)).unwrap().request.target, Some(7)));
    }
}

#[test]
fn any_name_becomes_a_service_of_its_own() {
    let text = r#"{"servers":{"Context7":{},"files":{},"a_b":{},"a-b":{},"80":{},"天气":{},"io.x/git":{}}}"#;
    let names: Vec<_> = names(&source("file", text), &[]).iter().map(ToString::to_string).collect();
    assert_eq!(names, ["context7", "mcp-files", "a-b-2", "a-b", "mcp-80", "mcp-server", "git"]);
}
