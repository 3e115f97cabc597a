//! Checks every `homing ...` command that a message suggests or a guide prints against the parser.

use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ErrorKind};
use homing_home::config::keys::Key;

use super::tests::words;
use super::{command, context};

#[test]
fn every_suggested_command_parses() {
    let mut parser = command();
    // Subcommands get their parents' global flags only then.
    parser.build();
    let (mut checked, mut wrong) = (0, Vec::new());
    for Literal { file, text, is_hint, .. } in all_literals() {
        let is_hint = is_hint || text.starts_with("{HOMING}") || text.contains(": {HOMING}");
        let commands = commands(&text.replace("{HOMING}", "homing"));
        for line in commands.into_iter().filter(|line| line.trim() != "homing") {
            checked += 1;
            if let Err(why) = check(&mut parser, &line, is_hint) {
                wrong.push(format!("{file}: {line}: {why}"));
            }
        }
    }
    assert!(checked > 200, "only {checked} commands found");
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Covers the blocks that `tests/flow/guides.rs` cannot run.
#[test]
fn every_command_in_a_guide_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let guides = std::fs::read_dir(root.join("docs/guides")).unwrap();
    let (mut parser, mut checked, mut wrong) = (command(), 0, Vec::new());
    parser.build();
    for file in guides.map(|entry| entry.unwrap().path()).chain([root.join("README.md")]) {
        let page = std::fs::read_to_string(&file).unwrap().replace("\\\n", "");
        for block in page.split("```").skip(1).step_by(2) {
            let lines = block.lines().filter_map(|line| match block.lines().next() {
                Some("sh") => Some(line),
                Some("console") => Some(line.split_once("$ ")?.1),
                _ => None,
            });
            for line in lines.flat_map(shell_commands) {
                checked += 1;
                if let Err(why) = check(&mut parser, &line, true) {
                    wrong.push(format!("{}: {line}: {why}", file.display()));
                }
            }
        }
    }
    assert!(checked > 200, "only {checked} commands found");
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Catches the hint whose author wrote `homing` for this agent, or `{HOMING}` outside `format!`.
#[test]
fn every_hinted_command_is_for_this_agent_or_says_where_it_runs() {
    let places = ["on", "On", "there", "owner", "owner's", "own", "app"];
    let needs_no_agent =
        ["--help", " help ", "--home", " schema", " lab ", " card lint", " relay serve"];
    let mut wrong = Vec::new();
    for Literal { file, text, is_hint, is_formatted } in all_literals() {
        // The console's commands are for the agent that it shows, which may be anywhere.
        let says_where = file.contains("homing-console")
            || text.split([' ', ':', ',']).any(|word| places.contains(&word));
        let needs_agent = |line: &String| !needs_no_agent.iter().any(|part| line.contains(part));
        if (is_hint && !says_where && commands(&text).iter().any(needs_agent))
            || (text.contains("{HOMING}") && !is_formatted)
        {
            wrong.push(format!("{file}: {text}"));
        }
    }
    assert!(wrong.is_empty(), "see homing_api::hint: {wrong:#?}");
}

#[test]
fn the_check_rejects_broken_hints() {
    for line in [
        "homing reboot",
        "homing doctor shows why",
        "homing approve",
        "homing up --relay X --nope",
        "homing config set nmae x",
        "homing trust remove X",
    ] {
        assert!(check(&mut command(), line, true).is_err(), "{line}");
    }
}

/// Parses one command. Outside hints, a command may appear without its arguments.
fn check(parser: &mut clap::Command, line: &str, is_hint: bool) -> Result<(), String> {
    let words = words(line);
    let is_placeholder = |word: &str| word.contains(|c: char| c.is_ascii_uppercase() || c == '…');
    if let [_, config, verb, key, ..] = &words[..]
        && config == "config"
        && ["set", "get"].contains(&verb.as_str())
        && !is_placeholder(key)
        && Key::find(key).is_none()
    {
        return Err(format!("unknown key {key}"));
    }
    // A placeholder value stops the parser, so the flags are checked separately.
    let leaf = words[1..].iter().fold(&*parser, |at, word| at.find_subcommand(word).unwrap_or(at));
    let is_command = leaf.get_name() != "homing";
    let is_variable = leaf.is_subcommand_required_set() && words.iter().any(|word| word == "X");
    for flag in words.iter().take_while(|word| *word != "--").filter_map(|w| w.strip_prefix("--")) {
        let mut known = leaf.get_arguments().chain(parser.get_arguments());
        if flag != "help"
            && !is_variable
            && !is_placeholder(flag)
            && !known.any(|arg| arg.get_long() == flag.split('=').next())
        {
            return Err(format!("unknown flag --{flag}"));
        }
    }
    let Err(error) = parser.try_get_matches_from_mut(&words) else { return Ok(()) };
    let culprit = |kind| context(&error, kind).unwrap_or_default();
    let acceptable = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::ValueValidation | ErrorKind::InvalidValue => {
            !is_hint || is_placeholder(&culprit(ContextKind::InvalidValue))
        }
        // A hint is pasted, so its sentence must not run on after the command.
        ErrorKind::UnknownArgument => {
            let word = culprit(ContextKind::InvalidArg);
            !word.starts_with('-') && (!is_hint || is_placeholder(&word))
        }
        ErrorKind::InvalidSubcommand => {
            !(is_hint || is_command) || is_placeholder(&culprit(ContextKind::InvalidSubcommand))
        }
        _ => !is_hint || line.contains('…'),
    };
    acceptable.then_some(()).ok_or_else(|| super::first_lines(&error))
}

/// Extracts the commands in a message, with `X` in place of each format argument.
fn commands(text: &str) -> Vec<String> {
    let parts = text.split('{').map(|part| part.split_once('}').map_or(part, |(_, rest)| rest));
    let text = parts.collect::<Vec<_>>().join("X");
    // The shell makes one word of a file's contents.
    let text = text.replace("'$(cat X)'", "X");
    let starts = text.match_indices("homing ").map(|(at, _)| at);
    let starts = starts.filter(|at| *at == 0 || text[..*at].ends_with([' ', '(', '`', '\n']));
    let command = |at: usize| {
        let ends = [";", ", ", ". ", ": ", " (", ")", "`", "\n", "  ", " or ", " and "];
        let end = ends.iter().filter_map(|end| text[at..].find(end)).min();
        text[at..end.map_or(text.len(), |end| at + end)].trim_end_matches(['.', ':']).to_owned()
    };
    // Signature domains end in a version, and completion scripts pass the program's name to a shell.
    let is_other = |line: &str| line.ends_with(" v1") || line.contains("__fish");
    starts.map(command).filter(|line| !is_other(line)).collect()
}

/// Extracts the commands in a line of shell, with `X` in place of each text in double quotes.
fn shell_commands(line: &str) -> Vec<String> {
    let line =
        line.split(" # ").next().unwrap().replace("; homing", " && homing").replace("%h", "X");
    let before = ["$(", "='", "' ", "&& ", "-- ", "sudo ", "exec worker "];
    let starts = line.match_indices("homing ").map(|(at, _)| at);
    let starts = starts.filter(|at| *at == 0 || before.iter().any(|b| line[..*at].ends_with(b)));
    let command = |at: usize| {
        let text = line[at..].split('"').step_by(2).collect::<Vec<_>>().join("X");
        let end = if line[..at].ends_with('\'') { '\'' } else { ')' };
        text.split(end).next().unwrap().trim_end_matches('&').to_owned()
    };
    starts.map(command).collect()
}

struct Literal {
    file: String,
    text: String,
    /// It is passed to `hint`, or is in a file of errors or health items.
    is_hint: bool,
    /// Its `{HOMING}` is expanded.
    is_formatted: bool,
}

fn all_literals() -> Vec<Literal> {
    let crates = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("..")).unwrap();
    let files = crates.flat_map(|entry| sources(&entry.unwrap().path().join("src")));
    files.flat_map(|file| literals(&file)).collect()
}

/// Lists the string literals outside tests and examples.
fn literals(path: &Path) -> Vec<Literal> {
    let (source, file) = (std::fs::read_to_string(path).unwrap(), path.to_string_lossy());
    let lines = source.lines().take_while(|line| *line != "mod tests {").map(str::trim_start);
    let code = lines.filter(|line| !line.starts_with("//")).collect::<Vec<_>>().join("\n");
    let code =
        code.replace("\\\\", "").replace("\\\n", "").replace("\\\"", "'").replace("'\"'", "");
    // The table of health items has `HOMING` between the parts of a text.
    let code = code.replace("\" HOMING \"", "{HOMING}").replace("\"\nHOMING \"", "{HOMING}");
    let parts: Vec<_> = code.split('"').collect();
    let pairs = parts.as_chunks::<2>().0.iter().filter(|[before, _]| !before.ends_with('b'));
    let literal = |[before, text]: &[&str; 2]| Literal {
        file: file.to_string(),
        text: text.replace("\\n", "\n"),
        is_hint: ["problem", "health"].iter().any(|name| file.contains(name))
            || before.rsplit(';').next().is_some_and(|code| code.contains("hint")),
        is_formatted: before.trim_end().ends_with("format!(") || file.ends_with("health.rs"),
    };
    pairs.map(literal).collect()
}

fn sources(path: &Path) -> Vec<PathBuf> {
    if path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("tests")) {
        return Vec::new();
    }
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| sources(&entry.unwrap().path())).collect(),
        Err(_) if path.extension().is_some_and(|extension| extension == "rs") => vec![path.into()],
        Err(_) => Vec::new(),
    }
}
