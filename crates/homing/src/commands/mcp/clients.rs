//! The configuration files, entry format and limits of each supported MCP client, as of 2026.
//!
//! `docs/reference/mcp-install.md` has the table.

use std::path::{Path, PathBuf};

use clap::ValueEnum;
use serde_json::{Value, json};

/// A program that starts MCP servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Program {
    ClaudeDesktop,
    ClaudeCode,
    Codex,
    Cursor,
    Gemini,
    Opencode,
    Vscode,
    Windsurf,
    Zed,
    #[default]
    Generic,
}

impl Program {
    /// Recognises the files that an entry in the generic format would break.
    pub(super) fn of_file(file: &Path) -> Self {
        if file.extension().is_some_and(|it| it == "toml") {
            Program::Codex
        } else if file.file_stem().is_some_and(|it| it == "opencode") {
            Program::Opencode
        } else {
            Program::Generic
        }
    }

    /// Returns the configuration file, or `None` if the home directory is unknown.
    pub(super) fn file(self) -> Option<PathBuf> {
        Some(match self {
            Program::ClaudeDesktop => config()?.join("Claude/claude_desktop_config.json"),
            Program::ClaudeCode => claude_code()?,
            Program::Codex => {
                variable("CODEX_HOME").or_else(|| in_home(".codex"))?.join("config.toml")
            }
            Program::Cursor => in_home(".cursor/mcp.json")?,
            Program::Gemini => {
                variable("GEMINI_CLI_HOME").or_else(home)?.join(".gemini/settings.json")
            }
            Program::Opencode => self.merged_files().into_iter().next()?,
            Program::Vscode => vscode()?.join("User/mcp.json"),
            Program::Windsurf => in_home(".codeium/windsurf/mcp_config.json")?,
            Program::Zed if cfg!(target_os = "macos") => in_home(".config/zed/settings.json")?,
            Program::Zed => config()?.join("zed/settings.json"),
            Program::Generic => PathBuf::from(".mcp.json"),
        })
    }

    /// Lists the user's files whose servers the client merges, the strongest first.
    pub(super) fn merged_files(self) -> Vec<PathBuf> {
        if self != Program::Opencode {
            return self.file().into_iter().collect();
        }
        let in_folder = |folder: PathBuf| {
            let commented = Some(folder.join("opencode.jsonc")).filter(|file| file.exists());
            commented.into_iter().chain([folder.join("opencode.json")])
        };
        let global = xdg_config().map(|folder| folder.join("opencode"));
        let mut files: Vec<_> =
            variable("OPENCODE_CONFIG_DIR").into_iter().flat_map(in_folder).collect();
        files.extend(variable("OPENCODE_CONFIG"));
        files.extend(global.iter().cloned().flat_map(in_folder));
        files.extend(global.map(|folder| folder.join("config.json")));
        files
    }

    /// Lists the files outside any project that state or restrict the client's servers.
    pub(super) fn settings_files(self) -> Vec<PathBuf> {
        let mut files = self.merged_files();
        files.retain(|file| file.is_absolute());
        let beside = |name: &str| Some(self.file()?.with_file_name(name));
        let system = |linux: &str, macos: &str| match cfg!(target_os = "macos") {
            true => Path::new("/Library/Application Support").join(macos),
            false => Path::new("/etc").join(linux),
        };
        match self {
            Program::ClaudeCode => {
                let folder = variable("CLAUDE_CONFIG_DIR").or_else(|| in_home(".claude"));
                files.extend(folder.map(|folder| folder.join("settings.json")));
                files.push(system("claude-code", "ClaudeCode").join("managed-settings.json"));
            }
            Program::Cursor => files.extend(beside("cli-config.json")),
            Program::Gemini => {
                files.extend(beside("mcp-server-enablement.json"));
                files.push(system("gemini-cli", "GeminiCli").join("settings.json"));
                let policies = beside("policies").and_then(|folder| folder.read_dir().ok());
                let policies = policies.into_iter().flatten().flatten().map(|it| it.path());
                files.extend(policies.filter(|it| it.extension().is_some_and(|it| it == "toml")));
            }
            _ => {}
        }
        files
    }

    /// Lists the same for a project, relative to its folder.
    pub(super) fn project_files(self) -> &'static [&'static str] {
        match self {
            Program::ClaudeCode => {
                &[".mcp.json", ".claude/settings.json", ".claude/settings.local.json"]
            }
            Program::Codex => &[".codex/config.toml"],
            Program::Cursor => &[".cursor/mcp.json", ".cursor/cli.json"],
            Program::Gemini => &[".gemini/settings.json"],
            Program::Opencode => &[
                "opencode.json",
                "opencode.jsonc",
                ".opencode/opencode.json",
                ".opencode/opencode.jsonc",
            ],
            Program::Vscode => &[".vscode/mcp.json"],
            Program::Zed => &[".zed/settings.json"],
            Program::ClaudeDesktop | Program::Windsurf | Program::Generic => &[],
        }
    }

    /// Returns whether the client gives its servers the variables of the shell that started it.
    pub(super) fn passes_variables(self) -> bool {
        !matches!(self, Program::ClaudeDesktop | Program::Codex)
    }

    /// Returns the key under which the file lists servers.
    pub(super) fn section(self) -> &'static str {
        match self {
            Program::Vscode => "servers",
            Program::Codex => "mcp_servers",
            Program::Opencode => "mcp",
            Program::Zed => "context_servers",
            _ => "mcpServers",
        }
    }

    /// Returns how many tools the entry lists, which leaves room for the client's other tools.
    pub(super) fn tools_max(self) -> usize {
        match self {
            // It searches its tools, and shows the model only those that it has found.
            Program::ClaudeCode => 500,
            // Gemini's API takes 512 functions.
            Program::Gemini => 250,
            // These take 128 and 100 in all, and have dozens of their own.
            Program::Vscode | Program::Windsurf => 60,
            // Older versions pass no more to the model.
            Program::Cursor => 40,
            // Many models' APIs refuse a request with more than 128.
            _ => 100,
        }
    }

    /// Builds an entry that starts `command` with `args`.
    pub(super) fn entry(self, command: &str, args: &[String]) -> Value {
        match self {
            Program::ClaudeCode | Program::Vscode => {
                json!({ "type": "stdio", "command": command, "args": args })
            }
            Program::Opencode => {
                let words: Vec<_> =
                    [command].into_iter().chain(args.iter().map(String::as_str)).collect();
                json!({ "type": "local", "command": words })
            }
            _ => json!({ "command": command, "args": args }),
        }
    }
}

/// Prefers the file of early versions where it exists, as Claude Code does.
fn claude_code() -> Option<PathBuf> {
    let folder = variable("CLAUDE_CONFIG_DIR");
    let early = folder.clone().or_else(|| in_home(".claude"))?.join(".config.json");
    Some(if early.exists() { early } else { folder.or_else(home)?.join(".claude.json") })
}

fn vscode() -> Option<PathBuf> {
    let portable = variable("VSCODE_PORTABLE").map(|folder| folder.join("user-data"));
    portable.or_else(|| Some(variable("VSCODE_APPDATA").or_else(config)?.join("Code")))
}

fn config() -> Option<PathBuf> {
    if cfg!(target_os = "macos") { in_home("Library/Application Support") } else { xdg_config() }
}

/// Ignores a relative path, as the XDG specification demands.
fn xdg_config() -> Option<PathBuf> {
    let configured = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from);
    configured.filter(|path| path.is_absolute()).or_else(|| in_home(".config"))
}

/// Returns the path in an environment variable, unless that is empty.
fn variable(name: &str) -> Option<PathBuf> {
    std::path::absolute(std::env::var_os(name)?).ok()
}

fn in_home(path: &str) -> Option<PathBuf> {
    Some(home()?.join(path))
}

fn home() -> Option<PathBuf> {
    std::env::home_dir().filter(|home| !home.as_os_str().is_empty())
}
