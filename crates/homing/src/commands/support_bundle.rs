//! `homing support-bundle`: one archive that describes this agent and holds none of its secrets.
//!
//! No file of the home is copied. Each part is a report that has passed through [`redact`].

mod archive;
mod redact;

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use homing_api::documents::FleetQuery;
use homing_api::{ApiError, Code, Stamp};
use serde::Serialize;
use serde_json::{Value, json};

use super::logs::files::{self, Filter, Level};
use super::{Outcome, config, doctor, logs};
use crate::render::{Table, words};
use crate::session::Session;

/// The time allowed for one report, so that a stuck daemon cannot prevent the bundle.
const PART_TIMEOUT: Duration = Duration::from_secs(20);
const LOG_LINES_MAX: usize = 5_000;

/// Write an archive for a bug report, without secrets
#[derive(Debug, Args)]
#[command(after_help = help_text!("support-bundle"))]
pub(crate) struct BundleArgs {
    /// The file to create [default: homing-support-TIME.tar]
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
}

/// The `homing.support_bundle/v1` result, and the archive's `contents.json`.
#[derive(Debug, Default, Serialize)]
struct Bundle {
    schema: &'static str,
    file: String,
    parts: Vec<Part>,
    missing: Vec<MissingPart>,
}

#[derive(Debug, Serialize)]
struct Part {
    name: &'static str,
    bytes: u64,
    #[serde(skip)]
    text: String,
}

#[derive(Debug, Serialize)]
struct MissingPart {
    name: &'static str,
    why: String,
}

impl Bundle {
    fn add_text(&mut self, name: &'static str, text: Result<String, ApiError>) {
        match text {
            Ok(text) => self.parts.push(Part { name, bytes: text.len() as u64, text }),
            Err(error) => {
                self.missing.push(MissingPart { name, why: redact::text(&error.message) });
            }
        }
    }

    fn add(&mut self, name: &'static str, report: Result<impl Serialize, ApiError>) {
        let text = report.map(|report| format!("{:#}\n", redact::json(json!(report))));
        self.add_text(name, text);
    }
}

pub(crate) async fn run(session: &Session, args: &BundleArgs) -> Outcome {
    let now = Stamp::now();
    let time: String = now.to_string().chars().filter(char::is_ascii_digit).take(14).collect();
    let folder = format!("homing-support-{time}");
    let path = args.to.clone().unwrap_or_else(|| format!("{folder}.tar").into());
    let (schema, file) = ("homing.support_bundle/v1", path.display().to_string());
    let mut bundle = Bundle { schema, file, ..Bundle::default() };
    gather(session, &mut bundle).await;
    bundle.add("contents.json", Ok(json!(bundle)));
    let parts = bundle.parts.iter().map(|part| (format!("{folder}/{}", part.name), &*part.text));
    create(&path, &archive::tar(parts, now.0))?;
    session.finish(&bundle, || vec![bundle.file.clone()], || text(session, &bundle))
}

async fn gather(session: &Session, bundle: &mut Bundle) {
    let (os, arch) = (std::env::consts::OS, std::env::consts::ARCH);
    let version = json!({"version": env!("HOMING_BUILD"), "os": os, "arch": arch});
    bundle.add("version.json", Ok(version));
    let daemon = async {
        let client = session.client()?;
        Ok::<_, ApiError>((client, client.info().await?))
    };
    let daemon = limited(daemon).await;
    bundle.add("doctor.json", Ok(doctor::report(session, PART_TIMEOUT).await));
    bundle.add("settings.json", config::values(session));
    bundle.add_text("daemon.log", log(session));
    let (client, info) = match daemon {
        Ok(daemon) => daemon,
        Err(error) => return bundle.add_text("the daemon's reports", Err(error)),
    };
    bundle.add("info.json", Ok(info));
    bundle.add("running-settings.json", limited(client.config()).await);
    bundle.add("status.json", limited(client.status(None)).await);
    bundle.add("netcheck.json", limited(client.netcheck(None)).await);
    bundle.add("fleets.json", limited(client.fleets(&FleetQuery::default())).await);
    bundle.add("key-status.json", limited(client.key_status()).await);
    bundle.add("services.json", limited(client.services()).await);
    let redacted = |text: String| text.lines().map(|line| redact::text(line) + "\n").collect();
    bundle.add_text("metrics.txt", limited(client.metrics()).await.map(redacted));
}

async fn limited<T>(report: impl Future<Output = Result<T, ApiError>>) -> Result<T, ApiError> {
    let report = tokio::time::timeout(PART_TIMEOUT, report).await;
    report.map_err(|_| ApiError::new(Code::Timeout, "the daemon did not answer"))?
}

/// Returns the recent lines. Those below `info` may quote what peers and libraries exchange.
fn log(session: &Session) -> Result<String, ApiError> {
    let filter = Filter { since: None, level: Some(Level::Info), lines: LOG_LINES_MAX };
    let (lines, _) = files::recent(&session.home.log(), filter).map_err(|error| {
        let why = logs::other_destination(session).unwrap_or_else(|| error.to_string());
        ApiError::new(Code::NotFound, why)
    })?;
    let redacted = lines.into_iter().map(|line| match line.json {
        Some(json) => redact::json(json),
        None => Value::String(redact::text(&line.text)),
    });
    Ok(redacted.map(|line| format!("{line}\n")).collect())
}

/// Writes a new file that only its owner can read.
fn create(path: &Path, bytes: &[u8]) -> Result<(), ApiError> {
    let failed = |error: io::Error| {
        let code = match error.kind() {
            io::ErrorKind::AlreadyExists => Code::AlreadyExists,
            io::ErrorKind::NotFound => Code::NotFound,
            io::ErrorKind::StorageFull => Code::DiskFull,
            _ => Code::PermissionDenied,
        };
        ApiError::new(code, format!("cannot create {}: {error}", path.display()))
            .hint("choose another file with --to")
    };
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.map_err(failed)?.write_all(bytes).map_err(|error| {
        let _ = std::fs::remove_file(path);
        failed(error)
    })
}

fn text(session: &Session, bundle: &Bundle) -> String {
    let parts = Table::of(&bundle.parts)
        .column("FILE", |part| part.name)
        .column("SIZE", |part| words::bytes(part.bytes))
        .render();
    let missing = |part: &MissingPart| format!("without {}: {}\n", part.name, part.why);
    let missing: String = bundle.missing.iter().map(missing).collect();
    format!(
        "{} wrote {}\n{parts}{missing}It has names and IP addresses, so read it before you share \
         it.\n",
        session.out.good("✓"),
        bundle.file
    )
}
