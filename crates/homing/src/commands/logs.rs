//! `homing logs`: the daemon's log for people, and `homing daemon logs`, which prints it as stored.

pub(super) mod files;
mod service;

use std::io;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use homing_api::{ApiError, Code, HOMING, Stamp};
use serde_json::{Value, json};

use super::own_service::OwnService;
use super::{OK, Outcome, process};
use crate::output;
use crate::session::Session;
use files::{Filter, Level, Line};

const LINES_DEFAULT: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Show the daemon's log
#[derive(Debug, Args)]
#[command(after_help = help_text!("logs"))]
pub(crate) struct LogsArgs {
    /// Show the output of this exposed service instead
    #[arg(long, value_name = "NAME", conflicts_with = "level")]
    service: Option<OwnService>,
    /// Keep printing new lines
    #[arg(long, short)]
    follow: bool,
    /// Only lines since this time, such as 10m or 2026-11-21
    #[arg(long, value_name = "TIME", value_parser = Stamp::parse_since)]
    since: Option<Stamp>,
    /// Only lines of this level or a more severe one
    #[arg(long, value_enum)]
    level: Option<Level>,
    /// Number of recent lines to show [default: 200, or all with --since]
    #[arg(long, short = 'n', value_name = "N")]
    lines: Option<usize>,
}

pub(crate) async fn run(session: &Session, args: &LogsArgs) -> Outcome {
    let lines = args.lines.unwrap_or(args.since.map_or(LINES_DEFAULT, |_| usize::MAX));
    let filter = Filter { since: args.since, level: args.level, lines };
    if let Some(name) = &args.service {
        return service::print(session, &name.name(session).await?, filter, args.follow).await;
    }
    print(session, filter, args.follow, |line| match session.out.format.is_json() {
        true => session.out.line(&object(line)),
        false => output::print(&readable(line)),
    })
    .await
}

/// Prints the lines as they are stored.
pub(super) async fn raw(session: &Session, follow: bool, lines: usize) -> Outcome {
    let filter = Filter { since: None, level: None, lines };
    print(session, filter, follow, |line| output::print(&format!("{}\n", line.text))).await
}

async fn print(session: &Session, filter: Filter, follow: bool, show: impl Fn(&Line)) -> Outcome {
    let (path, elsewhere) = (session.home.log(), other_destination(session));
    let unreadable = |error: io::Error| unreadable(&path, &error, elsewhere.as_deref());
    let (lines, mut tail) = files::recent(&path, filter).map_err(unreadable)?;
    lines.iter().for_each(&show);
    if let Some(place) = &elsewhere {
        output::inform(&format!("note: this is the log of earlier runs; {place}"));
    }
    if !follow {
        return Ok(OK);
    }
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let lines = tail.read().map_err(unreadable)?;
        lines.iter().filter(|line| filter.admits(line)).for_each(&show);
    }
}

fn unreadable(path: &Path, error: &io::Error, elsewhere: Option<&str>) -> ApiError {
    let message = format!("{}: {error}", path.display());
    match (error.kind(), elsewhere) {
        (io::ErrorKind::NotFound, Some(place)) => {
            ApiError::new(Code::NotFound, message).hint(place)
        }
        (io::ErrorKind::NotFound, None) => ApiError::new(Code::NotFound, message)
            .why("a foreground daemon logs to standard error instead")
            .hint(format!("look in its terminal, container or journal, or run: {HOMING} up")),
        (io::ErrorKind::PermissionDenied, _) => ApiError::new(Code::PermissionDenied, message)
            .hint("run as the user who started the daemon"),
        _ => ApiError::new(Code::Internal, message),
    }
}

/// Says where the running daemon logs, if it is known not to have the log file open.
pub(super) fn other_destination(session: &Session) -> Option<String> {
    let pid = session.home.holder()??;
    let descriptors = process::file(pid, "fd");
    let open = std::fs::read_dir(&descriptors).ok()?.flatten();
    let open: Vec<_> = open.filter_map(|entry| std::fs::read_link(entry.path()).ok()).collect();
    // In another container, the daemon's process ID means some other process here.
    let home = session.home.dir().canonicalize().ok()?;
    let log = home.join(session.home.log().file_name()?);
    if open.contains(&log) || !open.iter().any(|file| file.starts_with(&home)) {
        return None;
    }
    let stderr = std::fs::read_link(descriptors.join("2")).ok()?.display().to_string();
    let place = match stderr.split(':').next() {
        Some("socket") => format!("if that is the journal: journalctl _PID={pid}"),
        Some("pipe") => "look at the program or container that started it".to_owned(),
        _ => format!("that is {stderr}"),
    };
    Some(format!("the running daemon logs to its standard error; {place}"))
}

/// Returns the line as an object, also if it is plain text such as a panic.
fn object(line: &Line) -> Value {
    line.json.clone().unwrap_or_else(|| json!({"fields": {"message": line.text}}))
}

fn readable(line: &Line) -> String {
    let (Some(json), Some(at)) = (&line.json, line.at) else { return format!("{}\n", line.text) };
    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let mut text = format!("{at} {:<5}", json["level"].as_str().unwrap_or_default());
    if let Some(library) = json["target"].as_str().filter(|name| !name.starts_with("homing")) {
        text.push_str(&format!(" {library}:"));
    }
    if let Some(message) = json["fields"].get("message") {
        text.push_str(&format!(" {}", plain(message)));
    }
    for (name, value) in fields(json) {
        let shown = Some(plain(value)).filter(|shown| !shown.contains(' '));
        text.push_str(&format!(" {name}={}", shown.unwrap_or_else(|| value.to_string())));
    }
    // A line break in a stranger's text must not start a line that looks like ours.
    format!("{}\n", text.replace('\n', "\\n"))
}

/// Lists the fields of an event, then those of its spans from the innermost out, each name once.
fn fields(json: &Value) -> Vec<(&String, &Value)> {
    let own = json["fields"].as_object().into_iter().flatten();
    let mut fields: Vec<_> = own.filter(|(name, _)| *name != "message").collect();
    let spans = json["spans"].as_array().into_iter().flatten().rev();
    for (name, value) in spans.filter_map(Value::as_object).flatten() {
        // `name` is the span's own.
        if name != "name" && fields.iter().all(|(known, _)| *known != name) {
            fields.push((name, value));
        }
    }
    fields
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fields_of_spans_follow_once_and_stay_on_the_line() {
        let stored = json!({
            "timestamp": "2026-11-21T04:00:00.123456Z", "level": "DEBUG", "target": "homing_node",
            "fields": {"message": "ended", "peer": "a"},
            "spans": [{"name": "stream", "peer": "b", "service": "x\ny"}, {"name": "call", "call": 1}],
        });
        let shown = readable(&Line::parse(&stored.to_string()));
        assert_eq!(shown, "2026-11-21T04:00:00.123Z DEBUG ended peer=a call=1 service=x\\ny\n");
    }

    #[test]
    fn a_line_shows_its_time_level_message_and_fields() {
        let stored = json!({
            "timestamp": "2026-11-21T04:00:00.123456Z", "level": "WARN", "target": "homing_node",
            "fields": {"message": "two\nlines", "error": "no route"},
        });
        let shown = readable(&Line::parse(&stored.to_string()));
        assert_eq!(shown, "2026-11-21T04:00:00.123Z WARN  two\\nlines error=\"no route\"\n");
        assert_eq!(readable(&Line::parse("thread panicked")), "thread panicked\n");
    }
}
