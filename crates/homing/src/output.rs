//! Writes results to stdout, and errors and progress to stderr.
//!
//! Errors use the same format as results: plain text, or one `homing.error/v1` object. All text
//! passes through [`printable::escape`] here, so commands need not know which parts strangers wrote.

use std::fs::{File, Permissions};
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::process::ExitCode;
use std::sync::OnceLock;

use clap::ValueEnum;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code};
use homing_os::printable;
use serde::Serialize;

use crate::args::Color;
use crate::render::wrap::wrap;

/// The width assumed for a terminal that does not report one.
pub(crate) const COLUMNS_DEFAULT: usize = 80;
const COLUMNS_MIN: usize = 40;

/// The coloured mark that this command prints, which is the only text that is not escaped.
static MARK: OnceLock<String> = OnceLock::new();

/// How results are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    #[default]
    Auto,
    Table,
    // One JSON object.
    Json,
    // One JSON object per line, for streams.
    Jsonl,
    // One identifier per line.
    Name,
}

impl Format {
    /// Returns whether results and errors are JSON.
    pub(crate) fn is_json(self) -> bool {
        matches!(self, Format::Json | Format::Jsonl)
    }

    /// Returns whether the output is for people.
    pub(crate) fn is_text(self) -> bool {
        matches!(self, Format::Auto | Format::Table)
    }
}

/// The output format and colour setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
    color: bool,
}

impl Output {
    pub(crate) fn new(format: Format, color: Color) -> Self {
        let plain = std::env::var_os("NO_COLOR").is_some_and(|v| !v.is_empty())
            || std::env::var_os("TERM").is_some_and(|v| v == "dumb");
        let color = match color {
            Color::Always => true,
            Color::Never => false,
            Color::Auto => !plain && io::stdout().is_terminal(),
        };
        Self { format, color }
    }

    /// Prints a result: the object for programs, `names` for `-o name`, else `text`.
    pub(crate) fn result<T: Serialize>(
        &self,
        value: &T,
        names: impl FnOnce() -> Vec<String>,
        text: impl FnOnce() -> String,
    ) {
        match self.format {
            Format::Json => {
                let text = serde_json::to_string_pretty(value).expect("our types serialise");
                print(&format!("{text}\n"));
            }
            Format::Jsonl => self.line(value),
            Format::Name => print(&names().iter().map(|n| format!("{n}\n")).collect::<String>()),
            Format::Auto | Format::Table => show(&text()),
        }
    }

    /// Prints a single value that people copy or scripts capture. It is never wrapped.
    pub(crate) fn value<T: Serialize>(&self, value: &T, text: &str) {
        match self.format.is_json() {
            true => self.result(value, Vec::new, String::new),
            false => print(&format!("{text}\n")),
        }
    }

    /// Prints one object of a stream on one line.
    pub(crate) fn line<T: Serialize>(&self, value: &T) {
        let text = serde_json::to_string(value).expect("our types serialise");
        print(&format!("{text}\n"));
    }

    /// Returns the mark of a change, or says that there was nothing to change.
    pub(crate) fn mark(&self, changed: bool) -> String {
        if changed { self.good("✓") } else { "unchanged:".to_owned() }
    }

    /// Prints advice to stderr, unless a program reads the output.
    pub(crate) fn advise(&self, text: &str) {
        if !self.format.is_json() {
            inform(text);
        }
    }

    /// Colours the mark of success green if colour is enabled. A command has only one such mark.
    pub(crate) fn good(&self, mark: &str) -> String {
        if !self.color {
            return mark.to_owned();
        }
        MARK.get_or_init(|| format!("\x1b[32m{mark}\x1b[0m")).clone()
    }
}

/// Escapes whatever could steer the terminal or disguise text.
pub(crate) fn escape(text: &str) -> String {
    let Some(mark) = MARK.get() else { return printable::escape(text) };
    text.split(mark).map(printable::escape).collect::<Vec<_>>().join(mark)
}

/// Returns the width of stdout, or `None` for a pipe or file unless `COLUMNS` is set.
pub(crate) fn width() -> Option<usize> {
    width_of(io::stdout())
}

fn width_of(stream: impl IsTerminal + std::os::fd::AsFd) -> Option<usize> {
    let requested = std::env::var("COLUMNS").ok().and_then(|text| text.parse::<usize>().ok());
    let terminal = stream.is_terminal().then(|| {
        terminal_size::terminal_size_of(&stream)
            .map_or(COLUMNS_DEFAULT, |(width, _)| width.0.into())
    });
    requested.filter(|columns| *columns > 0).or(terminal).map(|columns| columns.max(COLUMNS_MIN))
}

/// Writes human-readable text to stdout, wrapped to the terminal.
pub(crate) fn show(text: &str) {
    print(&wrap(&escape(text), width()));
}

/// Writes to stdout and flushes. Exits quietly if the pipe is closed, as with `| head`.
pub(crate) fn print(text: &str) {
    write(escape(text).as_bytes());
}

/// Writes a document to stdout: byte for byte into a pipe or file, and escaped on a terminal.
pub(crate) fn print_bytes(bytes: &[u8]) {
    if io::stdout().is_terminal() { print(&String::from_utf8_lossy(bytes)) } else { write(bytes) }
}

/// Writes to stdout, and exits with an error if that fails.
fn write(bytes: &[u8]) {
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    match written {
        Ok(()) => {}
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        Err(error) => {
            inform(&format!("error: the result could not be written\n  why: {error}"));
            std::process::exit(Code::Internal.exit().into());
        }
    }
}

/// Prints a message to stderr, wrapped to the terminal.
pub(crate) fn inform(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", wrap(&escape(text), width_of(io::stderr())));
}

/// Writes text to stderr, and leaves its line open.
pub(crate) fn inform_in_line(text: &str) {
    let _ = write!(io::stderr().lock(), "{}", escape(text));
}

/// Prints a progress line to stderr, overwriting the previous one.
pub(crate) fn show_progress(text: &str) {
    // Truncate the text, because only the last row of a wrapped line can be overwritten.
    let text: String = escape(text)
        .replace('\n', " ")
        .chars()
        .take(width_of(io::stderr()).unwrap_or(usize::MAX) - 1)
        .collect();
    let mut stderr = io::stderr().lock();
    let _ = write!(stderr, "\r\x1b[2K{text}").and_then(|()| stderr.flush());
}

/// Prints an error in the given format and returns its exit code.
pub(crate) fn fail(error: &ApiError, format: Format) -> ExitCode {
    if format.is_json() {
        inform(&serde_json::to_string(error).expect("errors serialise"));
    } else {
        inform(&lines(error));
    }
    ExitCode::from(if error.exit == 0 { Code::Internal.exit() } else { error.exit })
}

/// Reports the failure of one connection, in a command that goes on running.
pub(crate) fn inform_of_failure(connection: &str, error: &ApiError) {
    inform(&failure_line(connection, error));
}

fn failure_line(connection: &str, error: &ApiError) -> String {
    let why = error.why.as_ref().map_or_default(|why| format!(" ({why})"));
    format!("{connection}: {error}{why}").replace('\n', " ")
}

fn lines(error: &ApiError) -> String {
    // A line break in a stranger's text must not start a line that looks like ours.
    let indented = |text: &str| text.replace('\n', "\n       ");
    let mut text = format!("error: {}", indented(&error.message));
    if let Some(why) = &error.why {
        text.push_str(&format!("\n  why: {}", indented(why)));
    }
    if let Some(hint) = &error.hint {
        text.push_str(&format!("\n  try: {}", indented(hint)));
    }
    text.push_str(&format!("\n  code: {} (exit {})", error.code, error.exit));
    text
}

/// Keeps other users from reading a secret, such as a token, when standard output is a file.
///
/// A file that already has content is probably a log, so its mode is left alone.
pub(crate) fn protect(secret: &str) {
    let Ok(file) = std::io::stdout().as_fd().try_clone_to_owned().map(File::from) else { return };
    let Ok(found) = file.metadata() else { return };
    if !found.is_file() || found.mode() & 0o004 == 0 {
        return;
    }
    if found.len() == 0 && file.set_permissions(Permissions::from_mode(0o600)).is_ok() {
        inform(&format!("note: the {secret}'s file is readable only by its owner (mode 0600)"));
    } else {
        // Only Linux names the file behind a descriptor this way.
        let remedy = match std::fs::read_link("/proc/self/fd/1") {
            Ok(path) => format!("to fix that: chmod 600 {}", shell_path(path)),
            Err(_) => "run chmod 600 on it".to_owned(),
        };
        inform(&format!("warning: every user can read the {secret}'s file; {remedy}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_says_what_why_what_to_try_and_its_code() {
        let error = ApiError::new(Code::PeerOffline, "gpu-7 is not answering")
            .why("last seen 4m ago")
            .hint("homing wait online gpu-7");
        let expected = "error: gpu-7 is not answering\n  why: last seen 4m ago\n  \
                        try: homing wait online gpu-7\n  code: peer_offline (exit 7)";
        assert_eq!(lines(&error), expected);
    }

    #[test]
    fn a_failed_connection_takes_one_line_with_its_cause() {
        let error = ApiError::new(Code::StreamBroken, "it broke").why("closed by\nthe peer");
        let line = failure_line("stream from db", &error);
        assert_eq!(line, "stream from db: it broke (closed by the peer)");
    }
}
