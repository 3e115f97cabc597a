//! Adds `--home` to suggested commands, so that they act on the agent that the user selected.

use std::path::Path;
use std::sync::OnceLock;

use crate::args::GROUPS;

/// The value of `--home`, quoted for a shell.
static HOME: OnceLock<String> = OnceLock::new();
const PROGRAM: &str = "homing ";

/// Makes all later hints name this home directory.
pub(crate) fn select_home(dir: &Path) {
    let _ = HOME.set(shell_quote(&dir.to_string_lossy()));
}

/// Adds the selected home directory, if any, to the commands in `text`.
pub(crate) fn with_home(text: &str) -> String {
    HOME.get().map_or_else(|| text.to_owned(), |home| insert_home(text, home))
}

/// Quotes a word for a POSIX shell if necessary.
pub(crate) fn shell_quote(word: &str) -> String {
    match word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:/=@".contains(c)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

fn insert_home(text: &str, home: &str) -> String {
    let mut result = String::new();
    for clause in text.split_inclusive([';', '\n']) {
        let mut copied = 0;
        for (start, _) in clause.match_indices(PROGRAM).filter(|_| is_for_this_agent(clause)) {
            let end = start + PROGRAM.len();
            let starts_word = start == 0 || clause[..start].ends_with([' ', '`', '(']);
            if starts_word && starts_with_command(&clause[end..]) {
                result.extend([&clause[copied..end], "--home ", home, " "]);
                copied = end;
            }
        }
        result.push_str(&clause[copied..]);
    }
    result
}

/// Excludes advice such as "on worker: …" and "ask its owner to run: …".
fn is_for_this_agent(clause: &str) -> bool {
    let is_remote = clause.trim_start().starts_with("on ")
        || clause.contains(". On ")
        || (clause.contains(" owner") && !clause.contains("then:"));
    !is_remote && !clause.contains("--home")
}

/// Relays and registries are left out because they have home directories of their own.
fn starts_with_command(text: &str) -> bool {
    let word = text.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
    !["relay", "registry"].contains(&word) && GROUPS.iter().any(|(_, names)| names.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_for_this_agent_get_the_flag() {
        assert_eq!(
            insert_home("ask its owner, then: homing wait trusted b; or `homing up`", "/a"),
            "ask its owner, then: homing --home /a wait trusted b; or `homing --home /a up`"
        );
        for text in [
            "on worker: homing daemon logs",
            "ask its owner to run: homing pending",
            "Keep the token secret. On each agent: homing up --join TOKEN",
            "run `homing relay serve` on a public host",
            "homing up --home DIR",
            "back ~/.homing up",
        ] {
            assert_eq!(insert_home(text, "/a"), text);
        }
    }
}
