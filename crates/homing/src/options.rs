//! Refuses options that a command would have to ignore.
//!
//! clap checks conflicts between the arguments of one command. The checks here involve global
//! options, which clap cannot relate to a subcommand, or depend on the values.

use std::ffi::{OsStr, OsString};
use std::time::Duration;

use clap::{ArgMatches, FromArgMatches};
use homing_api::{ApiError, Code, HOMING};
use homing_types::time::parse_duration;

use crate::args::Global;
use crate::commands::start::StartArgs;
use crate::commands::timeout::Scope;
use crate::output::Format;

/// Global options that a later occurrence overrides, so that a wrapper script can set a default.
const OVERRIDABLE: [&str; 3] = ["color", "output", "timeout"];
/// The commands that take the flags of `homing up`.
const STARTING: [&str; 5] = ["up", "restart", "daemon start", "daemon run", "service install"];

/// A parsed command line.
pub(crate) struct Invocation<'a> {
    /// The command's full name, such as `fleet policy show`.
    pub(crate) name: String,
    /// Each level of the command, from the root down, with its arguments.
    levels: Vec<(&'a clap::Command, &'a ArgMatches)>,
}

impl<'a> Invocation<'a> {
    pub(crate) fn new(root: &'a clap::Command, matches: &'a ArgMatches) -> Self {
        let below = |(command, matches): &(&'a clap::Command, &'a ArgMatches)| {
            let (name, matches) = matches.subcommand()?;
            Some((command.find_subcommand(name)?, matches))
        };
        let levels: Vec<_> = std::iter::successors(Some((root, matches)), below).collect();
        let words: Vec<_> = levels[1..].iter().map(|(command, _)| command.get_name()).collect();
        Self { name: words.join(" "), levels }
    }

    /// Fails if the command cannot honour one of its options. `words` is the raw command line.
    pub(crate) fn check(&self, global: &Global, words: &[OsString]) -> Result<(), ApiError> {
        global.check_format()?;
        self.check_format(global.format())?;
        if global.timeout.is_some() && Scope::of(&self.name) == Scope::Refused {
            return Err(self
                .refusal("--timeout")
                .why("it runs until it is stopped")
                .hint("omit --timeout; to limit its run time, start it with timeout(1)"));
        }
        // The words after `run` belong to another program.
        if self.name != "run" {
            self.check_repeats(words)?;
        }
        self.check_settings()
    }

    fn arguments(&self) -> &ArgMatches {
        self.levels.last().expect("there is a root").1
    }

    fn refusal(&self, option: &str) -> ApiError {
        ApiError::new(Code::Usage, format!("{option} cannot be used with `homing {}`", self.name))
    }

    /// Fails if the command's output has no form in `format`.
    fn check_format(&self, format: Format) -> Result<(), ApiError> {
        let (arguments, is_name) = (self.arguments(), format == Format::Name);
        let option = match format {
            Format::Auto | Format::Table => return Ok(()),
            Format::Json => "--json",
            Format::Jsonl => "-o jsonl",
            Format::Name => "-o name",
        };

        let omit = format!("omit {option}");
        let (why, hint) = match self.name.as_str() {
            "completions" => ("it prints a shell script", omit),
            "record new" | "record withdraw" | "record heartbeat"
                if !arguments.contains_id("to") =>
            {
                ("without --to, it prints the signed bytes", format!("add --to FILE, or {omit}"))
            }
            "card get" | "audit prove" if is_name && !arguments.contains_id("to") => {
                ("without --to, it prints the document", format!("add --to FILE, or {omit}"))
            }
            "card show" if is_name && arguments.get_flag("raw") => {
                ("--raw prints the whole card", format!("{omit} or --raw"))
            }
            "schema" if is_name && !arguments.contains_id("part") => {
                ("it prints one document", format!("name a part, or {omit}"))
            }
            "api" | "daemon logs" | "logs" | "mcp call" | "metrics" | "netcheck" if is_name => {
                ("its output has no identifiers", format!("{omit}, or use --json"))
            }
            _ => return Ok(()),
        };
        Err(self.refusal(option).why(why).hint(hint))
    }

    /// Fails if a global option has different values before and after a subcommand, because clap
    /// keeps only the later ones.
    fn check_repeats(&self, words: &[OsString]) -> Result<(), ApiError> {
        let all = self.levels.iter().flat_map(|(command, _)| command.get_arguments());
        for option in all.filter(|arg| arg.is_global_set() && arg.get_action().takes_values()) {
            let (id, Some(long)) = (option.get_id().as_str(), option.get_long()) else { continue };
            if OVERRIDABLE.contains(&id) {
                continue;
            }
            let kept: Vec<_> = self.arguments().get_raw(id).into_iter().flatten().collect();
            if let Some(lost) = values_of(long, words).find(|value| !kept.contains(value)) {
                let message = format!("--{long} is given both before and after a subcommand");
                return Err(ApiError::new(Code::Usage, message)
                    .why(format!("the value {} would be ignored", lost.display()))
                    .hint(format!("give --{long} in one place")));
            }
        }
        Ok(())
    }

    /// Fails if the flags of `up` give one setting two values.
    fn check_settings(&self) -> Result<(), ApiError> {
        let starts = |name: &&&str| format!("{} ", self.name).starts_with(&format!("{name} "));
        let Some(name) = STARTING.iter().find(starts) else { return Ok(()) };
        let arguments = self.levels[name.split(' ').count()].1;
        // `up` has checked the user's flags, and adds the settings of the previous daemon to them.
        if *name == "daemon run" && arguments.get_flag("detached") {
            return Ok(());
        }

        let Ok(start) = StartArgs::from_arg_matches(arguments) else { return Ok(()) };
        if *name == "service install" && start.takeover {
            return Err(self
                .refusal("--takeover")
                .why("a service starts with the saved flags, and --takeover is never saved")
                .hint(format!("{HOMING} up --takeover, then: {HOMING} service install")));
        }

        let settings = start.settings();
        for (at, (key, value)) in settings.iter().enumerate() {
            let later =
                settings[at + 1..].iter().find(|other| other.0 == *key && other.1 != *value);
            if let Some((_, other)) = later {
                let is_flag = at < settings.len() - start.set.len();
                let first = if is_flag { flag_for(key) } else { format!("--set {key}={value}") };
                let message = format!("{first} conflicts with --set {key}={other}");
                return Err(ApiError::new(Code::Usage, message)
                    .hint("give each setting once, and separate the items of a list with commas"));
            }
        }
        Ok(())
    }
}

/// Parses a duration for a request field that counts whole seconds.
pub(crate) fn whole_seconds(text: &str) -> Result<Duration, String> {
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    if duration.subsec_nanos() > 0 {
        return Err("must be a whole number of seconds".to_owned());
    }
    Ok(duration)
}

/// Returns the values of the option `--long` in a raw command line.
fn values_of<'w>(long: &str, words: &'w [OsString]) -> impl Iterator<Item = &'w OsStr> {
    let (flag, prefix) = (format!("--{long}"), format!("--{long}="));
    let options = words.iter().enumerate().take_while(|(_, word)| *word != "--");
    options.filter_map(move |(at, word)| match word.to_str()? {
        word if word == flag => words.get(at + 1).map(OsString::as_os_str),
        word => word.strip_prefix(&prefix).map(OsStr::new),
    })
}

/// Returns the flag of `homing up` that stands for a configuration key.
fn flag_for(key: &str) -> String {
    let flag = match key {
        "name" => "hostname",
        "relays" => "relay",
        "peers" => "peer",
        "tun.enabled" => "tun",
        other => other,
    };
    format!("--{flag}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_as_people_write_them() {
        let cases =
            [("500ms", 500), ("10s", 10_000), ("1.5m", 90_000), ("2h", 7_200_000), ("7", 7_000)];
        for (text, ms) in cases {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "m", "5x", "-3s", "1e9999s"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
