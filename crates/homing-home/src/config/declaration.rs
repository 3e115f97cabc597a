//! The syntax of the settings `expose` and `card`.
//!
//! ```text
//! web=8080 --http; site=./public, db=unix:/run/db.sock; mcp=--cwd /srv -- python3 server.py
//! ```
//! A declaration is a name, `=` and the arguments of `homing expose`, quoted as in a shell.
//! Semicolons, line breaks and commas separate declarations, but a command keeps its commas.
//!
//! Paths become absolute as soon as a value is read, so it means the same to every later process.
//! Not here: whether the target exists, which the exposure role checks.

use std::any::TypeId;
use std::fmt;
use std::mem::take;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{Arg, Args, Command, FromArgMatches};
use homing_api::ApiError;
use homing_api::documents::ExposeRequest;
use homing_api::exposures::Target;
use homing_api::shown::{self, HIDDEN, Reader};
use homing_types::Service;
use nix::unistd::{AccessFlags, access};

use crate::flags::{ServiceArgs, absolute};

/// The key under which the settings declare services.
pub const EXPOSE: &str = "expose";
/// The key under which the settings declare forwards.
pub const FORWARD: &str = "forward";
/// The key under which the settings declare the agent card.
pub const CARD: &str = "card";

const FORM: &str = "expected NAME=TARGET, such as web=8080, or NAME=-- CMD ARGS for a command";

/// One declared service.
#[derive(Clone, Debug)]
pub struct Declaration {
    /// The name under which peers reach the service.
    pub name: Service,
    /// The declaration as a request to expose the service.
    pub request: ExposeRequest,
    /// The options as they were written but with absolute paths, except `--cwd`.
    options: Vec<String>,
}

/// Returns the separator with which a list can be read back.
pub(super) fn separator(list: &[String]) -> &'static str {
    let is_command =
        |text: &String| text.contains("--") && scan(text).iter().any(Piece::is_command);
    if list.iter().any(is_command) { "; " } else { "," }
}

/// Makes the path of a card absolute. An empty one means that there is none.
pub(super) fn resolve_card(text: &str, base: &Path) -> String {
    if text.is_empty() {
        return String::new();
    }
    absolute(base, Path::new(text)).display().to_string()
}

/// Splits `text` into declarations with absolute paths. An invalid one stays as it is, so that
/// validation reports it.
pub(super) fn resolve_services(text: &str, base: &Path, finds_programs: bool) -> Vec<String> {
    let resolve = |piece: Piece| {
        let text = piece.text.trim();
        let Ok(mut declaration) = Declaration::parse(text, base) else { return text.to_owned() };
        if finds_programs
            && let Target::Command { argv, .. } = &mut declaration.request.target
            && let Some(program) = find_program(&argv[0])
        {
            argv[0] = absolute(base, &program).display().to_string();
        }
        declaration.to_string()
    };
    scan(text).into_iter().map(resolve).collect()
}

/// Returns declarations as `reader` is shown them.
pub(super) fn shown(text: &str, reader: Reader) -> String {
    let show = |piece: Piece| {
        let Ok(mut declaration) = Declaration::parse(&piece.text, Path::new("/")) else {
            return shown_invalid(&piece, reader);
        };
        declaration.request.target = shown::target(&declaration.request.target, reader);
        let mut is_variable = false;
        for word in &mut declaration.options {
            if is_variable && let Some((name, _)) = word.split_once('=') {
                *word = format!("{name}={HIDDEN}");
            }
            is_variable = *word == "--env";
        }
        declaration.to_string()
    };
    let list: Vec<_> = scan(text).into_iter().map(show).collect();
    list.join(separator(&list))
}

/// Nothing marks the command of an invalid declaration, so all of its words count as arguments.
fn shown_invalid(piece: &Piece, reader: Reader) -> String {
    let mut words = piece.words.clone();
    let name = words[0].split_once('=').map(|it| it.0).filter(|it| it.parse::<Service>().is_ok());
    let name = name.map_or_default(|name| format!("{name}="));
    words[0].replace_range(..name.len(), "");
    name + &shown::arguments(&words, reader).join(" ")
}

/// Looks for a program without a directory on this process's `PATH`.
pub fn find_program(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").filter(|_| !program.contains('/'))?;
    let runs = |file: &PathBuf| file.is_file() && access(file.as_path(), AccessFlags::X_OK).is_ok();
    std::env::split_paths(&path).map(|folder| folder.join(program)).find(runs)
}

/// Joins an error's message and reason.
pub fn reason(error: ApiError) -> String {
    match error.why {
        Some(why) => format!("{} ({why})", error.message),
        None => error.message,
    }
}

impl Declaration {
    /// Returns the request. As for `homing expose`, equivalent paths become the same target.
    pub fn into_request(self) -> ExposeRequest {
        let mut request = self.request;
        if let Target::Directory { path } = &mut request.target
            && let Ok(canonical) = path.canonicalize()
        {
            *path = canonical;
        }
        request
    }

    pub(super) fn parse(text: &str, base: &Path) -> Result<Self, String> {
        let Piece { mut words, is_open, .. } = scan(text).into_iter().next().ok_or(FORM)?;
        if is_open {
            return Err("a quotation mark is not closed".into());
        }
        let first = words.remove(0);
        let (name, rest) = first.split_once('=').ok_or(FORM)?;
        let name = name.parse::<Service>().map_err(|e| e.to_string())?;
        if name.is_reserved() {
            return Err(format!("the name {name} is reserved"));
        }
        let rest = Some(rest.to_owned()).filter(|rest| !rest.is_empty());
        let mut arguments = Arguments::split(rest.into_iter().chain(words), base)?;
        let target = arguments.target(base)?;
        let request =
            arguments.flags()?.request(target, Some(name.clone()), base).map_err(reason)?;
        // This comes last, because any other fault also leaves the paths relative.
        request.target.check().map_err(reason)?;
        let mut options = arguments.options;
        options.retain(|option| option[0] != "--cwd");
        // `up` compares this text with that of the running daemon, and 0.3.0 has the file last.
        options.sort_by_key(|option| option[0] == "--header-file");
        Ok(Self { name, request, options: options.concat() })
    }
}

impl fmt::Display for Declaration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = self.options.clone();
        match &self.request.target {
            Target::Command { argv, cwd } => {
                words
                    .extend(cwd.iter().flat_map(|dir| ["--cwd".into(), dir.display().to_string()]));
                words.push("--".into());
                words.extend_from_slice(argv);
            }
            Target::Tcp { host, port } if host == "localhost" => words.insert(0, port.to_string()),
            Target::Url { url } => words.insert(0, url.clone()),
            target => words.insert(0, target.to_string()),
        }
        let words: Vec<_> = words.iter().map(|word| shown::quote(word)).collect();
        write!(f, "{}={}", self.name, words.join(" "))
    }
}

/// The words after the name, sorted by what they are.
#[derive(Default)]
struct Arguments {
    target: Option<String>,
    command: Option<Vec<String>>,
    /// Each flag, followed by its value if it takes one.
    options: Vec<Vec<String>>,
}

/// Defines the flags. A repeated one replaces itself.
static SYNTAX: LazyLock<Command> = LazyLock::new(|| {
    ServiceArgs::augment_args(Command::new(EXPOSE).no_binary_name(true).args_override_self(true))
});

impl Arguments {
    fn split(mut words: impl Iterator<Item = String>, base: &Path) -> Result<Self, String> {
        let mut found = Self::default();
        while let Some(word) = words.next() {
            if word == "--" {
                found.command = Some(words.by_ref().collect());
            } else if word.starts_with('-') {
                found.options.push(option(&word, &mut words, base)?);
            } else if found.target.is_some() {
                let word = shown::arguments(&[word], Reader::Owner).concat();
                return Err(format!(
                    "unexpected {word}; put a semicolon between services, and -- before a command"
                ));
            } else {
                found.target = Some(word);
            }
        }
        Ok(found)
    }

    fn flags(&self) -> Result<ServiceArgs, String> {
        if self.options.iter().filter(|option| option[0] == "--header-file").count() > 1 {
            return Err("a service has only one --header-file".into());
        }
        let matches =
            SYNTAX.clone().try_get_matches_from(self.options.iter().map(|it| it.join("=")));
        matches.and_then(|matches| ServiceArgs::from_arg_matches(&matches)).map_err(|error| {
            if error.kind() == ErrorKind::MissingRequiredArgument {
                return "--measurement, --max-age and --allow-advisories need --require".into();
            }
            // The other lines show the usage of a command that does not exist.
            let text = error.to_string();
            text.lines().next().unwrap_or_default().trim_start_matches("error: ").into()
        })
    }

    fn target(&mut self, base: &Path) -> Result<Target, String> {
        match (self.target.take(), self.command.take()) {
            (None, None) => Err(FORM.into()),
            (Some(_), Some(_)) => Err("a service has either a target or a command".into()),
            (None, Some(argv)) if argv.is_empty() => Err("the command must not be empty".into()),
            (None, Some(argv)) => Ok(Target::Command { argv, cwd: None }),
            (Some(text), None) => match Target::parse(&text, base) {
                Ok(Target::Directory { path }) => {
                    Ok(Target::Directory { path: path.components().collect() })
                }
                Ok(target) => Ok(target),
                // A directory that has gone must not make the settings invalid.
                Err(_) if text.contains(char::is_alphabetic) && !text.contains(':') => {
                    Ok(Target::Directory { path: base.join(text) })
                }
                Err(error) => Err(format!(
                    "{}; use PORT, HOST:PORT, a URL, unix:/PATH, a directory, or -- CMD ARGS",
                    reason(error)
                )),
            },
        }
    }
}

/// Reads a flag and its value, which follows `=` or is the next word. A path becomes absolute.
fn option(
    word: &str,
    rest: &mut impl Iterator<Item = String>,
    base: &Path,
) -> Result<Vec<String>, String> {
    let (flag, value) =
        word.split_once('=').map_or((word, None), |(flag, value)| (flag, Some(value)));
    let spelling = |known: &Arg| format!("--{}", known.get_long().unwrap_or_default());
    let Some(known) = SYNTAX.get_arguments().find(|known| spelling(known) == flag) else {
        let all: Vec<_> = SYNTAX.get_arguments().map(spelling).collect();
        return Err(format!("unknown option {flag}; the options are {}", all.join(", ")));
    };
    if !known.get_action().takes_values() {
        return Ok(vec![word.to_owned()]);
    }
    // An unset shell variable must not weaken a requirement.
    let value = value.map(str::to_owned).or_else(|| rest.next());
    let value = value.filter(|value| !value.trim().is_empty() && !value.starts_with("--"));
    let mut value = value.ok_or_else(|| format!("{flag} needs a value"))?;
    if known.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
        value = absolute(base, Path::new(&value)).display().to_string();
    }
    Ok(vec![flag.to_owned(), value])
}

/// The text of one declaration, and its words without their quotation marks.
#[derive(Default)]
struct Piece {
    text: String,
    words: Vec<String>,
    /// Whether the text ends inside quotation marks or after a backslash.
    is_open: bool,
}

impl Piece {
    fn is_command(&self) -> bool {
        self.words.first().is_some_and(|first| first.ends_with("=--"))
            || self.words.iter().any(|word| word == "--")
    }
}

/// Splits `text` into pieces of at least one word.
fn scan(text: &str) -> Vec<Piece> {
    let (mut pieces, mut piece) = (Vec::new(), Piece::default());
    let (mut quote, mut is_escaped, mut in_word) = (None, false, false);
    for c in text.chars() {
        let is_plain = quote.is_none() && !is_escaped;
        if is_plain && (c == ';' || c == '\n' || (c == ',' && !piece.is_command())) {
            pieces.push(take(&mut piece));
            in_word = false;
            continue;
        }

        piece.text.push(c);
        if is_plain && c.is_ascii_whitespace() {
            in_word = false;
            continue;
        }

        // A quote begins a word too, so that `''` is an empty argument.
        if !std::mem::replace(&mut in_word, true) {
            piece.words.push(String::new());
        }
        let word = piece.words.last_mut().expect("a word has begun");
        if take(&mut is_escaped) {
            // Within double quotes, a backslash escapes only a quote or another backslash.
            word.extend((quote.is_some() && c != '"' && c != '\\').then_some('\\'));
            word.push(c);
            continue;
        }
        match c {
            '\\' if quote != Some('\'') => is_escaped = true,
            '\'' | '"' if quote.is_none() => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            _ => word.push(c),
        }
    }

    pieces.push(Piece { is_open: quote.is_some() || is_escaped, ..piece });
    pieces.retain(|piece| !piece.words.is_empty());
    pieces
}
