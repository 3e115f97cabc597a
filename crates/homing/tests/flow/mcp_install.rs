//! Tests that `mcp install` harms nothing in a client's configuration, and can be undone.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use serde_json::{Value, json};

use crate::support::{Finished, Home, finished};

/// Builds the command for a user whose home and current folder are those of the agent.
fn command(home: &Home, line: &str) -> Command {
    let mut command = home.command(&["mcp", "install"]);
    command.args(line.split(' ')).current_dir(home.dir()).env_clear();
    command.env("HOME", home.dir()).env("HOMING_HOME", home.dir());
    command
}

fn run(home: &Home, line: &str) -> Finished {
    finished(command(home, line).output().unwrap())
}

#[track_caller]
fn ok(home: &Home, line: &str) -> String {
    let done = run(home, line);
    assert_eq!(done.code, 0, "{line}: {done:?}");
    done.stdout
}

fn write(home: &Home, file: &str, text: &str) {
    fs::create_dir_all(home.path(file).parent().unwrap()).unwrap();
    fs::write(home.path(file), text).unwrap();
}

fn read(home: &Home, file: &str) -> String {
    fs::read_to_string(home.path(file)).unwrap()
}

#[test]
fn an_entry_of_the_user_is_neither_replaced_nor_removed() {
    let (home, other) = (Home::new(), Home::new());
    let generic = |entry: Value| json!({ "mcpServers": { "git-hub": entry } }).to_string();
    let starting =
        |program: &str, args: Value| generic(json!({ "command": program, "args": args }));
    write(&home, ".config/opencode/opencode.jsonc", "{}");
    let opencode = ".config/opencode/opencode.json";
    for (client, file, text) in [
        ("generic", ".mcp.json", generic(json!({ "url": "https://example.test/mcp" }))),
        ("generic", ".mcp.json", starting("docker", json!(["mcp", "connect", "git-hub"]))),
        ("generic", ".mcp.json", starting("homing", json!(["mcp", "serve"]))),
        ("generic", ".mcp.json", starting("homing", json!(["mcp", "connect", "git/hub"]))),
        (
            "generic",
            ".mcp.json",
            starting("homing", json!(["mcp", "connect", "git-hub", "--home", other.dir()])),
        ),
        ("codex", ".codex/config.toml", "[mcp_servers.git-hub]\ncommand = 'npx'".into()),
        ("opencode", opencode, r#"{"mcp": {"git-hub": {"command": ["npx"]}}}"#.into()),
        ("opencode", opencode, r#"{"mcp": {"servers": {"git-hub": {}}}}"#.into()),
    ] {
        write(&home, file, &text);
        for flag in ["--write", "--remove"] {
            let done = run(&home, &format!("git-hub --client {client} {flag}"));
            assert!(done.code == 8 && done.stderr.contains("--as NAME"), "{text}: {done:?}");
            assert_eq!(read(&home, file), text);
        }
    }
}

#[test]
fn a_removal_restores_the_file_and_keeps_what_was_added_since() {
    let home = Home::new();
    for (client, file, text) in [
        ("claude-code", ".claude.json", r#"{"history":"mine \ud83d"}"#),
        ("codex", ".codex/config.toml", "model = 'mine'\r\n"),
        ("gemini", ".gemini/settings.json", "\u{feff}{ // mine\n\"mcpServers\": {}}"),
        ("opencode", ".config/opencode/opencode.jsonc", r#"{"mcp":{"mine":{}}}"#),
    ] {
        write(&home, file, text);
        let install = |flags: &str| ok(&home, &format!("--client {client} {flags}"));
        assert!(install("--write").contains("added"));
        assert!(install("--write --max-tools 20").contains("updated"));
        assert!(install("--remove").contains("removed"));
        assert!(install("--remove").starts_with("unchanged"));
        assert_eq!(read(&home, file), text);

        install("--write");
        install("worker --write");
        write(&home, file, &read(&home, file).replace("mine", "later"));
        install("--remove");
        let left = read(&home, file);
        assert!(
            left.contains("later") && left.contains("worker") && !left.contains("homing-tools")
        );
        assert_eq!(read(&home, &format!("{file}.before-homing")), text);
    }
}

#[test]
fn each_clients_variable_moves_its_file() {
    let home = Home::new();
    for (client, variable, file) in [
        ("claude-code", "CLAUDE_CONFIG_DIR", "/.claude.json"),
        ("codex", "CODEX_HOME", "/config.toml"),
        ("gemini", "GEMINI_CLI_HOME", "/.gemini/settings.json"),
        ("opencode", "OPENCODE_CONFIG", ""),
        ("opencode", "OPENCODE_CONFIG_DIR", "/opencode.json"),
        ("opencode", "XDG_CONFIG_HOME", "/opencode/opencode.json"),
        ("vscode", "VSCODE_APPDATA", "/Code/User/mcp.json"),
        ("vscode", "VSCODE_PORTABLE", "/user-data/User/mcp.json"),
    ] {
        let mut install = command(&home, &format!("--client {client} --write"));
        assert!(install.env(variable, home.path(variable)).output().unwrap().status.success());
        assert!(read(&home, &format!("{variable}{file}")).contains("--max-tools"));
    }
}

#[test]
fn an_update_keeps_the_users_switches_and_does_not_tick_an_entry_that_is_off() {
    let home = Home::new();
    let switches = "required = false\nenabled = false\n";
    let old = "[mcp_servers.homing-tools]\ncommand = '/old/homing'\nargs = ['mcp', 'connect']\n";
    write(&home, "config.toml", &format!("{old}{switches}"));
    let said = ok(&home, "--file config.toml --write");
    assert!(said.starts_with("updated") && said.contains("switches it off"), "{said}");
    assert!(read(&home, "config.toml").ends_with(switches));
}

#[test]
fn a_dangling_link_stays_a_link_and_a_read_only_file_is_refused() {
    let home = Home::new();
    symlink("dotfiles/mcp.json", home.path(".mcp.json")).unwrap();
    ok(&home, "--write");
    assert!(home.path(".mcp.json").is_symlink());
    fs::set_permissions(home.path("dotfiles/mcp.json"), Permissions::from_mode(0o444)).unwrap();
    assert!(run(&home, "--remove").stderr.contains("read-only"));
    assert!(read(&home, "dotfiles/mcp.json").contains("homing-tools"));
}

#[test]
fn installations_at_the_same_moment_all_arrive() {
    let home = Home::new();
    std::thread::scope(|scope| {
        for number in 0..8 {
            let mut install = command(&home, &format!("peer-{number} --client cursor --write"));
            scope.spawn(move || assert!(install.output().unwrap().status.success()));
        }
    });
    assert_eq!(read(&home, ".cursor/mcp.json").matches("--retry").count(), 8);
}
