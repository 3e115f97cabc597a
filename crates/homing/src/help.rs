//! Argument parsing, help output and usage errors.

mod guesses;

use std::error::Error as _;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches};
use homing_api::shown::{self, Reader};
use homing_api::{ApiError, Code};
use homing_types::name::LabelError;

pub(crate) use self::guesses::with_guess;
use self::guesses::{guess, is_close};
use crate::args::{Cli, GROUPS, MAIN_COMMANDS, RARE_COMMANDS};
use crate::commands::timeout::Scope;
use crate::options::Invocation;
use crate::output::{self, Format};
use crate::render::wrap::wrap;

/// Longer lines of help are hard to read, even on a wide terminal.
const COLUMNS_MAX: usize = 100;
const HEAD: &str = "{about}\n\nUsage: homing <COMMAND> [OPTIONS]\n\n";
const TOOL_ARGUMENTS: &str =
    "give the arguments as one JSON object; in a shell: '{\"a\": 2, \"b\": 3}'";

/// Show the main commands, all of them, or the help of one
#[derive(Debug, Args)]
#[command(after_help = help_text!("help"))]
struct HelpArgs {
    /// A command, such as `fleet invite`
    command: Vec<String>,
    /// Also list the rarely needed commands and the global options
    #[arg(long)]
    all: bool,
}

/// Builds the command tree. Its own help shows only the main commands, and fits one screen.
pub(crate) fn command() -> clap::Command {
    let command = Cli::command().subcommand(HelpArgs::augment_args(clap::Command::new("help")));
    let main = group(&command, "Commands", MAIN_COMMANDS);
    command.help_template(format!("{HEAD}{main}{}", help_text!("homing")))
}

/// Builds the tree for parsing and ordinary help. The schema and completions use [`command`],
/// because they leave out what is hidden.
fn abridged_command() -> clap::Command {
    RARE_COMMANDS.iter().fold(command(), |root, (name, rare)| {
        root.mut_subcommand(name, |parent| {
            let examples = parent.get_after_help().map_or_default(ToString::to_string);
            let end = format!("{examples}\nRarely needed commands: homing help --all {name}");
            rare.iter().fold(parent.after_help(end), |parent, rare| {
                parent.mut_subcommand(rare, |sub| sub.hide(true))
            })
        })
    })
}

/// Renders `homing help --all`.
fn full_help() -> String {
    let command = command();
    let groups: String =
        GROUPS.iter().map(|(title, names)| group(&command, title, names)).collect();
    let rare = RARE_COMMANDS.iter().filter_map(|(name, rare)| {
        let title = format!("Rarely needed, after `homing {name}`");
        Some(group(command.find_subcommand(name)?, &title, rare))
    });
    let rare: String = rare.collect();
    let template =
        format!("{HEAD}{groups}{rare}Options:\n{{options}}\n\n{}", help_text!("homing-all"));
    command.help_template(template).render_help().to_string()
}

fn group(command: &clap::Command, title: &str, names: &[&str]) -> String {
    let mut text = format!("{title}:\n");
    // Wrapping finds the second column by a gap of two spaces.
    let width = names.iter().map(|name| name.len() + 1).fold(12, usize::max);
    for name in names {
        let about = command.find_subcommand(name).and_then(clap::Command::get_about);
        let about = about.map_or_default(ToString::to_string);
        text.push_str(&format!("  {name:<width$} {about}\n"));
    }
    text + "\n"
}

/// Answers `homing help`.
fn requested_help(args: &HelpArgs) -> Result<String, ApiError> {
    if args.all && args.command.is_empty() {
        return Ok(full_help());
    }
    let mut root = if args.all { command() } else { abridged_command() };
    // Building gives each subcommand its full name and the global options.
    root.build();
    let mut found = &root;
    for word in &args.command {
        found = found.find_subcommand(word).ok_or_else(|| {
            ApiError::new(Code::Usage, format!("unknown command `{}`", args.command.join(" ")))
                .hint(guess(&args.command, word).unwrap_or("homing help --all"))
        })?;
    }
    Ok(found.clone().render_help().to_string())
}

/// Parses the command line, or prints help, the version or an error and returns the exit code.
pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Cli, ExitCode> {
    let args: Vec<OsString> = args.into_iter().collect();
    if args.len() <= 1 {
        print_help(&command().render_help().to_string());
        return Err(ExitCode::SUCCESS);
    }
    let mut root = abridged_command();
    let stop = |error: clap::Error| match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => {
            print_help(&error.to_string());
            ExitCode::SUCCESS
        }
        _ => output::fail(&usage(&error, &args), wanted_format(&args)),
    };
    let matches = root.try_get_matches_from_mut(&args).map_err(stop)?;
    if let Some(help) = matches.subcommand_matches("help") {
        let text = requested_help(&HelpArgs::from_arg_matches(help).map_err(stop)?);
        print_help(&text.map_err(|error| output::fail(&error, wanted_format(&args)))?);
        return Err(ExitCode::SUCCESS);
    }
    let cli = Cli::from_arg_matches(&matches).map_err(stop)?;
    let invocation = Invocation::new(&root, &matches);
    let checked = invocation.check(&cli.global, &args);
    checked.map_err(|error| output::fail(&error, cli.global.format()))?;
    Ok(Cli { timeout_scope: Scope::of(&invocation.name), ..cli })
}

/// Wraps help here, because clap would break the example commands.
fn print_help(text: &str) {
    let width = output::width().unwrap_or(output::COLUMNS_DEFAULT).min(COLUMNS_MAX);
    output::print(&wrap(text, Some(width)));
}

/// Detects the requested output format in arguments that failed to parse.
fn wanted_format(args: &[OsString]) -> Format {
    let texts: Vec<_> = args.iter().map(|a| a.to_string_lossy()).collect();
    let json = |value: &str| value.starts_with("json");
    let pair = texts.windows(2).any(|w| (w[0] == "-o" || w[0] == "--output") && json(&w[1]));
    let single = texts.iter().any(|a| {
        a == "--json" || a.strip_prefix("--output=").or(a.strip_prefix("-o")).is_some_and(json)
    });
    if pair || single { Format::Json } else { Format::Auto }
}

fn usage(error: &clap::Error, args: &[OsString]) -> ApiError {
    const EXPOSE_HELP: &str = "homing expose --help";
    let (mut help, commands) = help_hint(args);
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        // `expose` has subcommands, but is usually given a target.
        return match help.as_str() {
            EXPOSE_HELP => ApiError::new(Code::Usage, "TARGET is missing").hint(help),
            _ => ApiError::new(Code::Usage, "a command is missing")
                .why(format!("choose from: {commands}"))
                .hint(help),
        };
    }

    // clap takes a word after the argument of `share` or `expose` for a subcommand in conflict.
    let (kind, argument) = match (error.kind(), context(error, ContextKind::InvalidSubcommand)) {
        (ErrorKind::ArgumentConflict, Some(word)) => (ErrorKind::UnknownArgument, Some(word)),
        (kind, _) => (kind, context(error, ContextKind::InvalidArg)),
    };
    let message = match (kind, argument) {
        (ErrorKind::UnknownArgument, Some(flag)) if flag.starts_with('-') => {
            format!("unknown flag {flag}")
        }
        (ErrorKind::UnknownArgument, Some(word)) => {
            if help == EXPOSE_HELP {
                help = "homing expose TARGET --name SERVICE".to_owned();
            } else if help == "homing mcp expose --help" {
                help = "put -- before the server's command, or --url before its URL".to_owned();
            } else if help == "homing mcp call --help" {
                help = TOOL_ARGUMENTS.to_owned();
            }

            // A stray URL or variable may hold a secret, which the message must not repeat.
            let is_value = word.contains("://")
                || (word.contains('=') && args.iter().any(|it| it == "expose"));
            let word =
                if is_value { shown::arguments(&[word], Reader::Owner).concat() } else { word };
            format!("unexpected argument {word}")
        }
        (ErrorKind::MissingRequiredArgument, Some(what)) => format!("{what} is missing"),
        _ => first_lines(error),
    };

    // Our own guesses come first, then clap's suggestion, and the general help last.
    let unknown =
        [ContextKind::InvalidSubcommand, ContextKind::InvalidValue, ContextKind::InvalidArg];
    let unknown = unknown.into_iter().find_map(|kind| context(error, kind)).unwrap_or_default();
    let words: Vec<_> = args.iter().skip(1).map(|it| it.to_string_lossy().into_owned()).collect();
    let is_unknown = matches!(kind, ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
    if let Some(meant) = guess(&words, if is_unknown { &unknown } else { "" }) {
        return ApiError::new(Code::Usage, message).hint(meant);
    }

    let cause = error.source().and_then(|cause| cause.downcast_ref());
    if let Some(LabelError::Character { what: "service", .. }) = cause
        && let Some((_, service)) = unknown.split_once('/')
    {
        return ApiError::new(Code::Usage, message).hint(format!("give only the name: {service}"));
    }

    let suggestion = [ContextKind::SuggestedArg, ContextKind::SuggestedSubcommand]
        .into_iter()
        .chain([ContextKind::SuggestedValue])
        .find_map(|kind| context(error, kind).filter(|it| is_close(&unknown, it)));
    let is_of_group = error.kind() == ErrorKind::InvalidSubcommand && help != "homing --help";
    match suggestion {
        Some(meant) => ApiError::new(Code::Usage, message).hint(format!("did you mean {meant}?")),
        None if is_of_group => {
            ApiError::new(Code::Usage, message).why(format!("choose from: {commands}")).hint(help)
        }
        None => ApiError::new(Code::Usage, message).hint(help),
    }
}

/// Returns clap's message without the `error: ` prefix and the usage block.
fn first_lines(error: &clap::Error) -> String {
    let text = error.to_string();
    let body = text.trim_prefix("error: ");
    let lines: Vec<_> = body.lines().take_while(|l| !l.is_empty()).map(str::trim).collect();
    lines.join(" ").replace('\'', "`")
}

fn context(error: &clap::Error, kind: ContextKind) -> Option<String> {
    match error.get(kind)? {
        ContextValue::String(text) => Some(text.clone()),
        // clap puts the closest match last.
        ContextValue::Strings(list) => list.last().cloned(),
        ContextValue::StyledStr(text) => Some(text.to_string()),
        _ => None,
    }
}

/// Builds the `--help` command for the deepest subcommand in `args`, and lists its usual commands.
fn help_hint(args: &[OsString]) -> (String, String) {
    let mut command = abridged_command();
    let mut path = String::from("homing");
    for word in args.iter().skip(1).filter_map(|a| a.to_str()) {
        let Some(next) = command.find_subcommand(word).cloned() else { continue };
        path = format!("{path} {}", next.get_name());
        command = next;
    }
    let usual =
        command.get_subcommands().filter(|it| !it.is_hide_set()).map(clap::Command::get_name);
    (format!("{path} --help"), usual.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod hint_tests;

#[cfg(test)]
mod tests {
    use super::*;

    fn all(command: &clap::Command, path: &str, visit: &mut dyn FnMut(&clap::Command, &str)) {
        visit(command, path);
        for sub in command.get_subcommands() {
            all(sub, &format!("{path} {}", sub.get_name()), visit);
        }
    }

    #[test]
    fn the_tree_is_well_formed() {
        command().debug_assert();
    }

    #[test]
    fn every_visible_command_is_in_one_group() {
        let grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        let tree = command();
        let mut visible: Vec<_> =
            tree.get_subcommands().filter(|c| !c.is_hide_set()).map(|c| c.get_name()).collect();
        let mut sorted = grouped.clone();
        sorted.sort_unstable();
        visible.sort_unstable();
        assert_eq!(sorted, visible);
    }

    #[test]
    fn every_help_ends_with_examples_that_parse() {
        let mut examples = Vec::new();
        all(&command(), "homing", &mut |c, path| {
            let text = c.get_after_help().map_or_default(ToString::to_string);
            let leaf = c.get_subcommands().next().is_none();
            let own: Vec<_> = text
                .lines()
                .filter_map(|l| l.strip_prefix("  homing ").map(|l| format!("homing {l}")))
                .collect();
            assert!(!leaf || c.is_hide_set() || own.len() >= 2, "{path}: {} examples", own.len());
            examples.extend(own);
        });
        assert!(examples.len() > 60, "only {} examples found", examples.len());
        for example in examples {
            // A full certificate pin is too wide for the help, so examples abbreviate it.
            let example = example.replace("sha256=…", &format!("sha256={}", "0".repeat(64)));
            let words = words(&example);
            let parsed = command().try_get_matches_from(&words);
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
        }
    }

    /// Splits a line as a shell would, stopping at a comment, pipe or redirection.
    pub(super) fn words(line: &str) -> Vec<String> {
        let mut words = Vec::new();
        let mut word: Option<String> = None;
        let mut quote = false;
        for c in line.chars().chain([' ']) {
            match c {
                '\'' => {
                    quote = !quote;
                    word.get_or_insert_default();
                }
                ' ' if !quote => words.extend(word.take()),
                c => word.get_or_insert_default().push(c),
            }
        }
        let stop =
            words.iter().position(|w| ["|", "||", "<", ">", "&&", "#"].contains(&w.as_str()));
        words.truncate(stop.unwrap_or(words.len()));
        words
    }

    #[test]
    fn a_familiar_word_leads_to_its_command_and_a_distant_one_to_none() {
        for (line, meant) in [
            ("stop", "homing down"),
            ("serve 3000", "homing expose"),
            ("policy", "homing fleet policy"),
            ("share stop docs", "homing share end"),
            ("up --authkey k", "--join"),
            ("up --name alice", "--hostname"),
            ("find --service worker/web", "only the name: web"),
            ("logs --tail 5", "-n"),
            ("share web off", "homing share end"),
            ("share web --with bob", "the printed line"),
            ("fleet call", "homing mcp call"),
            ("key remove", "homing key --help"),
            ("stauts", "did you mean status?"),
            ("tropical", "homing --help"),
        ] {
            let args: Vec<OsString> =
                words(&format!("homing {line}")).into_iter().map(Into::into).collect();
            let error = usage(&command().try_get_matches_from(&args).unwrap_err(), &args);
            assert!(error.hint.as_ref().unwrap().contains(meant), "{line}: {error:?}");
        }
    }

    #[test]
    fn a_typo_names_the_flag_that_was_meant() {
        let args: Vec<OsString> = ["homing", "up", "--hostnam", "x"].map(Into::into).into();
        let error = command().try_get_matches_from(&args).unwrap_err();
        let error = usage(&error, &args);
        assert_eq!(error.message, "unknown flag --hostnam");
        assert_eq!(error.hint.as_deref(), Some("did you mean --hostname?"));
    }
}
