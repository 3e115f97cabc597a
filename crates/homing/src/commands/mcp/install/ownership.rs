//! Decides whether an entry in a client's file is one that this command may change.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::commands::mcp::Target;
use crate::commands::program_path;

/// Whose an entry is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// It does not start `homing mcp connect`, or does so through a wrapper.
    User,
    /// It uses the agent in this directory.
    OtherAgent(PathBuf),
    /// It connects this agent to one server, or to all.
    ThisAgent(Option<Target>),
}

impl Owner {
    pub(super) fn of(entry: &Value, own_home: &Path) -> Self {
        let words = words(entry);
        let [program, "mcp", "connect", rest @ ..] = words.as_slice() else { return Self::User };
        let Some((target, home)) = read_arguments(rest) else { return Self::User };
        if !is_homing(Path::new(program)) {
            return Self::User;
        }
        let variable =
            ["env", "environment"].iter().find_map(|key| entry[*key]["HOMING_HOME"].as_str());
        let home = home.or(variable).map(PathBuf::from);
        let home = home.or_else(|| Some(std::env::home_dir()?.join(".homing")));
        // An entry whose directory is gone serves nobody, as after the agent has moved.
        match home.and_then(|home| home.canonicalize().ok()) {
            Some(home) if !own_home.canonicalize().is_ok_and(|own| own == home) => {
                Self::OtherAgent(home)
            }
            _ => Self::ThisAgent(target),
        }
    }
}

/// Returns the program and its arguments, which opencode has in one list.
fn words(entry: &Value) -> Vec<&str> {
    let lists = ["command", "args"].into_iter().filter_map(|key| entry[key].as_array());
    [&entry["command"]].into_iter().chain(lists.flatten()).filter_map(Value::as_str).collect()
}

fn is_homing(program: &Path) -> bool {
    program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("homing"))
        || program_path::current().is_ok_and(|own| own == program)
}

/// Returns the server and the home, unless there is an argument that `mcp install` never writes.
fn read_arguments<'a>(mut words: &[&'a str]) -> Option<(Option<Target>, Option<&'a str>)> {
    let (mut target, mut home) = (None, None);
    loop {
        words = match words {
            [] => return Some((target, home)),
            ["--retry" | "--http" | "--same-prefix", rest @ ..]
            | ["--assistant-file", _, rest @ ..]
            | ["--path" | "--timeout" | "--max-tools" | "--max-name-length", _, rest @ ..] => rest,
            ["--home", folder, rest @ ..] => {
                home = Some(*folder);
                rest
            }
            [server, rest @ ..] if !server.starts_with('-') => {
                target = Some(server.parse::<Target>().ok()?);
                rest
            }
            _ => return None,
        };
    }
}
