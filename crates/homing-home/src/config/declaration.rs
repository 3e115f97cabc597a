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

use std::fmt;
use std::mem::take;
use std::path::{Path, PathBuf};

use homing_api::ApiError;
use homing_api::attestation::NO_REQUIREMENT;
use homing_api::exposures::{ExposeRequest, FullExposeRequest, Mode, Target};
use homing_api::hint::shell_quote;
use homing_base::attestation::Requirement;
use homing_base::{Service, ServiceProtocol};
use nix::unistd::{AccessFlags, access};

/// The key under which the settings declare services.
pub const EXPOSE: &str = "expose";
/// The key under which the settings declare the agent card.
pub const CARD: &str = "card";

const FORM: &str = "expected NAME=TARGET, such as web=8080, or NAME=-- CMD ARGS for a command";
const OPTIONS: &str = "--http, --tcp, --keep-host, --allow-roots, --sticky, --unlisted, --cwd, \
                       --header-file, --protocol, --require, --measurement, --max-age and \
                       --allow-advisories";

/// One declared service.
#[derive(Clone, Debug)]
pub struct Declaration {
    /// The name under which peers reach the service.
    pub name: Service,
    /// The declaration as a request to expose the service.
    pub request: FullExposeRequest,
    /// The values of `--require`.
    kinds: Vec<String>,
    /// The other conditions on evidence, as a [`Requirement`] spells them.
    conditions: Vec<String>,
    /// The options as they were written, except `--cwd` and `--header-file`.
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
            && let Target::Command { argv, .. } = &mut declaration.request.exposure.target
            && let Some(program) = find_program(&argv[0])
        {
            argv[0] = absolute(base, &program).display().to_string();
        }
        declaration.to_string()
    };
    scan(text).into_iter().map(resolve).collect()
}

fn absolute(base: &Path, path: &Path) -> PathBuf {
    base.join(path).components().collect()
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
        let mut arguments = Arguments::parse(rest.into_iter().chain(words))?;
        let (target, mode) = (arguments.target(base)?, arguments.mode()?);
        let (keep_host, unlisted) = (arguments.has("--keep-host"), arguments.has("--unlisted"));
        let request = ExposeRequest { target, name: Some(name.clone()), mode, keep_host, unlisted };
        let mut request = FullExposeRequest::new(request, arguments.has("--allow-roots"));
        request.sticky = arguments.has("--sticky");
        request.protocol = arguments.protocol()?;
        request.header_file = arguments.header_file.take().map(|it| absolute(base, Path::new(&it)));
        let Arguments { kinds, conditions, options, .. } = arguments;
        let declaration = Self { name, request, kinds, conditions, options };
        declaration.requirement()?;
        // This comes last, because any other fault also leaves the paths relative.
        declaration.request.exposure.target.check().map_err(reason)?;
        Ok(declaration)
    }

    /// Returns whether the declaration says which evidence callers need, even if that is none.
    pub fn sets_requirement(&self) -> bool {
        !self.kinds.is_empty()
    }

    /// Returns the evidence that callers need.
    pub fn requirement(&self) -> Result<Option<Requirement>, String> {
        let items = [&self.kinds[..], &self.conditions].concat();
        if items.is_empty() || items == [NO_REQUIREMENT] {
            return Ok(None);
        }
        if self.kinds.is_empty() {
            return Err("--measurement, --max-age and --allow-advisories need --require".into());
        }
        items.join(",").parse::<Requirement>().map(Some).map_err(|e| e.to_string())
    }
}

impl fmt::Display for Declaration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = self.options.clone();
        if let Some(file) = &self.request.header_file {
            words.extend(["--header-file".into(), file.display().to_string()]);
        }
        match &self.request.exposure.target {
            Target::Command { argv, cwd } => {
                words
                    .extend(cwd.iter().flat_map(|dir| ["--cwd".into(), dir.display().to_string()]));
                words.push("--".into());
                words.extend_from_slice(argv);
            }
            Target::Tcp { host, port } if host == "localhost" => words.insert(0, port.to_string()),
            target => words.insert(0, target.to_string()),
        }
        let words: Vec<_> = words.iter().map(|word| shell_quote(word)).collect();
        write!(f, "{}={}", self.name, words.join(" "))
    }
}

/// The words after the name, sorted by what they are.
#[derive(Default)]
struct Arguments {
    target: Option<String>,
    command: Option<Vec<String>>,
    cwd: Option<String>,
    header_file: Option<String>,
    protocol: Option<String>,
    kinds: Vec<String>,
    conditions: Vec<String>,
    options: Vec<String>,
}

impl Arguments {
    fn parse(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut found = Self::default();
        while let Some(word) = words.next() {
            let (option, value) = match word.split_once('=') {
                Some((option, value)) => (option, Some(value.to_owned())),
                None => (word.as_str(), None),
            };
            match option {
                "--" if value.is_none() => found.command = Some(words.by_ref().collect()),
                "--http" | "--tcp" | "--keep-host" | "--allow-roots" | "--sticky"
                | "--unlisted"
                    if value.is_none() =>
                {
                    found.options.push(word.clone());
                }
                "--allow-advisories" if value.is_none() => {
                    found.conditions.push("allow-advisories".into());
                    found.options.push(word.clone());
                }
                "--header-file" if found.header_file.is_some() => {
                    return Err("a service has only one --header-file".into());
                }
                "--cwd" | "--header-file" | "--protocol" | "--require" | "--measurement"
                | "--max-age" => {
                    // An unset shell variable must not weaken a requirement.
                    let value = value.or_else(|| words.next());
                    let value = value.filter(|v| !v.trim().is_empty() && !v.starts_with("--"));
                    found.set(option, value.ok_or_else(|| format!("{option} needs a value"))?);
                }
                _ if word.starts_with('-') => {
                    return Err(format!("unknown option {word}; the options are {OPTIONS}"));
                }
                _ if found.target.is_some() => {
                    return Err(format!(
                        "unexpected {word}; put a semicolon between services, and -- before a command"
                    ));
                }
                _ => found.target = Some(word.clone()),
            }
        }
        Ok(found)
    }

    fn set(&mut self, option: &str, value: String) {
        match option {
            "--cwd" => {
                self.cwd = Some(value);
                return;
            }
            "--header-file" => {
                self.header_file = Some(value);
                return;
            }
            "--protocol" => self.protocol = Some(value.clone()),
            "--require" => self.kinds.push(value.clone()),
            "--max-age" => self.conditions.push(format!("max-age={value}")),
            _ => self.conditions.push(value.clone()),
        }
        self.options.extend([option.to_owned(), value]);
    }

    fn has(&self, option: &str) -> bool {
        self.options.iter().any(|given| given == option)
    }

    fn protocol(&self) -> Result<Option<ServiceProtocol>, String> {
        let parsed = self.protocol.as_deref().map(str::parse::<ServiceProtocol>);
        parsed.transpose().map_err(|e| e.to_string())
    }

    fn mode(&self) -> Result<Mode, String> {
        match (self.has("--http"), self.has("--tcp")) {
            (true, true) => Err("--http cannot be used with --tcp".into()),
            (true, false) => Ok(Mode::Http),
            (false, true) => Ok(Mode::Tcp),
            (false, false) => Ok(Mode::Auto),
        }
    }

    fn target(&mut self, base: &Path) -> Result<Target, String> {
        match (self.target.take(), self.command.take()) {
            (None, None) => Err(FORM.into()),
            (Some(_), Some(_)) => Err("a service has either a target or a command".into()),
            (None, Some(argv)) if argv.is_empty() => Err("the command must not be empty".into()),
            (None, Some(argv)) => {
                let cwd = absolute(base, Path::new(self.cwd.as_deref().unwrap_or_default()));
                Ok(Target::Command { argv, cwd: Some(cwd) })
            }
            (Some(_), None) if self.cwd.is_some() => Err("--cwd needs a command".into()),
            (Some(text), None) => match Target::parse(&text, base) {
                Ok(Target::Directory { path }) => {
                    Ok(Target::Directory { path: path.components().collect() })
                }
                Ok(target) => Ok(target),
                Err(error) => Err(format!(
                    "{}; use PORT, HOST:PORT, a URL, unix:/PATH, a directory, or -- CMD ARGS",
                    reason(error)
                )),
            },
        }
    }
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
        if !std::mem::replace(&mut in_word, true) {
            piece.words.push(String::new());
        }
        let word = piece.words.last_mut().expect("a word has begun");
        if take(&mut is_escaped) {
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
