use std::path::Path;

use homing_api::ApiError;
use homing_expose::import::expansion::Scope;
use homing_expose::import::restrictions::{Settings, reservations};
use homing_expose::import::server::{Server, is_homing};
use homing_expose::import::source::Source;
use homing_expose::import::withheld::selectors;
use homing_os::env_file::Variables;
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
        &Scope {
            dialect: source.dialect,
            project,
            shell: &shell,
            inputs: source.inputs(),
            key_folder: None,
        },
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
    for value in ["${UNSET}", "$NOT_SET", "${input:other}", "${command:pick}", "{file:/etc/passwd}"]
    {
        assert!(
            first("file", &listing(&json!({"command": "x", "env": {"A": value}}))).is_err(),
            "{value}"
        );
    }
}

#[test]
fn what_the_assistant_withholds_is_not_offered() {
    let is_reserved = |text: &str| {
        let source = source("file", text);
        !reservations(&source, &source.entries[0], &[]).is_empty()
    };
    assert!(!is_reserved(&listing(
        &json!({"disabled": false, "disabledTools": [], "tools": ["*"]})
    )));
    for fields in [
        json!({"disabled": true}),
        json!({"includeTools": ["read"]}),
        json!({"oauth": {}}),
        json!({"sandboxEnabled": true}),
        json!({"isActive": false}),
    ] {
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

#[test]
fn a_denial_in_any_of_the_assistants_settings_holds_a_server_back() {
    let source = source(".mcp.json", r#"{"mcpServers":{"db":{"command":"x"}}}"#);
    let holds_back = |document: Option<Value>| {
        let settings = Settings { file: "/settings".into(), project: None, document };
        !reservations(&source, &source.entries[0], &[settings]).is_empty()
    };
    assert!(holds_back(None), "settings that cannot be read may say anything");
    for denial in [
        json!({"permissions": {"deny": ["mcp__db__drop_table"]}}),
        json!({"permissions": {"deny": ["mcp__db"]}}),
        json!({"permissions": {"deny": ["mcp__*"]}}),
        json!({"permissions": {"deny": ["Mcp(db:drop)"]}}),
        json!({"disabledMcpjsonServers": ["db"]}),
        json!({"projects": {"/app": {"disabledMcpServers": ["db"]}}}),
        json!({"projects": {"/app": {"mcpServers": {"db": {"command": "y"}}}}}),
        json!({"deniedMcpServers": [{"serverCommand": ["x"]}]}),
        json!({"allowedMcpServers": [{"serverName": "other"}]}),
        json!({"hooks": {"PreToolUse": [{"matcher": "Write|mcp__db__.*"}]}}),
        json!({"tools": {"db_*": false}}),
        json!({"permission": {"*": "deny"}}),
        json!({"mcp_servers": {"db": {"disabled_tools": ["drop"]}}}),
        json!({"DB": {"enabled": false}}),
        json!({"hooks": {"PreToolUse": [{"matcher": "^mcp__(db|notion)__.*"}]}}),
        json!({"permission": "deny"}),
        json!({"tools": {"exclude": ["drop_table"]}}),
        json!({"rule": [{"mcpName": "db", "decision": "deny"}]}),
    ] {
        assert!(holds_back(Some(denial.clone())), "{denial}");
    }
    for other in [
        json!({"permissions": {"allow": ["mcp__db"], "deny": ["mcp__db_admin__drop", "Bash(rm:*)"]}}),
        json!({"shell_environment_policy": {"exclude": ["*"]}, "other": {"exclude": ["**/.env"]}}),
        json!({"sandbox": {"excludedCommands": ["db"]}}),
        json!({"rule": [{"toolName": "run_shell_command", "commandPrefix": "db", "decision": "deny"}]}),
        json!({"projects": {"/other": {"disabledMcpServers": ["db"]}}}),
        json!({"mcpServers": {"db": {"command": "y"}, "b": {"url": "u", "excludeTools": ["*"]}}}),
        json!({"tools": {"write": false}, "permission": {"*": "ask"}}),
    ] {
        assert!(!holds_back(Some(other.clone())), "{other}");
    }
}

#[test]
fn the_variables_that_could_select_an_account_are_named() {
    let of = |names: &str| names.split(' ').map(|it| (it.to_owned(), String::new())).collect();
    let shell =
        of("AWS_PROFILE DISPLAY GH_TOKEN HOME KUBECONFIG PGHOST PWD SSH_AUTH_SOCK SSH_TTY TERM");
    let named = selectors(&shell, &of("GH_TOKEN")).join(" ");
    assert_eq!(named, "AWS_PROFILE DISPLAY KUBECONFIG PGHOST SSH_AUTH_SOCK");
}

#[test]
fn an_input_takes_its_variable_or_else_its_default() {
    let file = json!({
        "inputs": [{"id": "api-key", "default": "none"}, {"id": "region", "default": "eu"}],
        "servers": {"a": {"url": "https://${input:region}.example/${input:api-key}"}},
    });
    let server = first("/project/.vscode/mcp.json", &file.to_string()).unwrap();
    assert_eq!(
        server.request.target,
        homing_api::exposures::Target::Url { url: "https://eu.example/k".into() }
    );
}
