//! `homing attest collateral`: manages the cache that verifiers read. It needs no daemon.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use homing_api::{ApiError, Code, HOMING};
use homing_attest::collateral::{Cache, CacheError, Import, Item, Refresh, Sources};
use homing_attest::limits::FILE_BYTES_MAX;
use homing_attest::{Collateral, Roots, VerifyError};
use homing_home::config::AttestSettings;
use homing_os::clock;
use serde::Serialize;

use super::evidence::read_evidence;
use crate::commands::card::{read_up_to, save, write_error};
use crate::commands::{OK, Outcome, config};
use crate::output;
use crate::render::Table;
use crate::render::words::count;
use crate::session::{Session, api_error};

/// Manage the vendors' certificates, revocation lists and reference values
#[derive(Debug, Args)]
#[command(after_help = help_text!("attest-collateral"))]
pub(crate) struct CollateralArgs {
    #[command(subcommand)]
    command: Option<CollateralCommand>,
}

#[derive(Debug, Subcommand)]
enum CollateralCommand {
    /// List the cached items and when they expire
    #[command(after_help = help_text!("attest-collateral-list"))]
    List,
    /// Download collateral from Intel, AMD and NVIDIA
    #[command(after_help = help_text!("attest-collateral-refresh"))]
    Refresh {
        /// Raw reports to download collateral for
        #[arg(value_name = "REPORT")]
        reports: Vec<PathBuf>,
        /// Download items even if the cached ones are recent
        #[arg(long)]
        force: bool,
    },
    /// Add files to the cache
    #[command(after_help = help_text!("attest-collateral-import"))]
    Import {
        /// Exports, Intel collateral, certificates, CRLs, OCSP responses or RIMs
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Save the cache as one file, for a machine without network access
    #[command(after_help = help_text!("attest-collateral-export"))]
    Export {
        /// Write to this file [default: standard output]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
    },
    /// Remove everything from the cache
    #[command(after_help = help_text!("attest-collateral-clear"))]
    Clear,
}

/// The `homing.collateral_list/v1` result.
#[derive(Debug, Serialize)]
struct Listing<'a> {
    schema: &'static str,
    items: Vec<Row<'a>>,
}

#[derive(Debug, Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    item: &'a Item,
    state: &'static str,
}

pub(super) async fn run(session: &Session, args: CollateralArgs) -> Outcome {
    let cache = cache(session);
    let load = || cache.load().map_err(cache_error);

    match args.command.unwrap_or(CollateralCommand::List) {
        CollateralCommand::List => show(session, &load()?, "cached"),
        CollateralCommand::Refresh { reports, force } => {
            refresh(session, &reports, force).await?;
            show(session, &load()?, "cached");
        }
        CollateralCommand::Import { files } => {
            let collateral = read_collateral(&files, &load()?)?;
            session.home.ensure().map_err(api_error)?;
            cache.store(&collateral).map_err(cache_error)?;
            show(session, &collateral, "imported");
        }
        CollateralCommand::Export { to: Some(file) } if file != Path::new("-") => {
            let collateral = load()?;
            save(&file, collateral.to_json().as_bytes())?;
            show(session, &collateral, "exported");
        }
        CollateralCommand::Export { .. } => output::print_bytes(load()?.to_json().as_bytes()),
        CollateralCommand::Clear => {
            let collateral = load()?;
            cache.clear().map_err(cache_error)?;
            show(session, &collateral, "removed");
        }
    }
    Ok(OK)
}

async fn refresh(session: &Session, reports: &[PathBuf], force: bool) -> Result<(), ApiError> {
    let (cache, sources) = (cache(session), sources(session)?);
    for file in reports {
        let (platform, evidence) = read_evidence(file, None)?;
        cache.remember(platform, &evidence).map_err(cache_error)?;
    }

    let out = session.out;
    let inform = |text: &str| out.advise(text);
    let refresh = Refresh { sources: &sources, roots: &Roots::vendors(), force, progress: &inform };
    let limit = session.timeout.unwrap_or(std::time::Duration::MAX);
    let report = tokio::time::timeout(limit, refresh.run(clock::wall(), &cache))
        .await
        .map_err(|_| {
            ApiError::new(Code::Timeout, "the refresh did not finish in time")
                .hint("use a longer --timeout")
        })?
        .map_err(cache_error)?;

    if !report.failures.is_empty() {
        let message = format!("{} could not be refreshed", count(report.failures.len(), "item"));
        return Err(ApiError::new(Code::NoRoute, message).why(report.failures.join("; ")).hint(
            format!(
                "check the attest.*_url settings, or use: {HOMING} attest collateral import FILE"
            ),
        ));
    }

    inform(&match (report.fetched, report.current) {
        (0, 0) => "nothing to download: no known evidence needs collateral".into(),
        (fetched, current) => format!("{fetched} downloaded, {current} already up to date"),
    });
    Ok(())
}

fn sources(session: &Session) -> Result<Sources, ApiError> {
    Ok(homing_audit::attestation::sources(&AttestSettings::parse(&config::layers(session)?)))
}

fn show(session: &Session, collateral: &Collateral, action: &str) {
    let now = clock::wall();
    let state = |item: &Item| match item.is_current(now) {
        true => "valid",
        false if now < item.valid_from => "not_yet_valid",
        false => "expired",
    };
    let mut items: Vec<_> =
        collateral.items().map(|item| Row { item, state: state(item) }).collect();
    items.sort_by_key(|row| (row.item.kind, &row.item.subject, row.item.valid_from));
    let listing = Listing { schema: "homing.collateral_list/v1", items };
    let ids = || listing.items.iter().map(|row| row.item.id.clone()).collect();
    session.out.result(&listing, ids, || {
        let rows = Table::of(&listing.items)
            .column("KIND", |row| row.item.kind)
            .column("SUBJECT", |row| &row.item.subject)
            .column("UNTIL", |row| format!("{:.10}", row.item.valid_until.to_string()))
            .column("STATE", |row| row.state.replace('_', " "))
            .render_or("");
        format!("{rows}{} {action}\n", count(listing.items.len(), "item"))
    });
}

pub(super) fn cache(session: &Session) -> Cache {
    Cache::in_home(session.home.dir())
}

pub(super) fn cache_error(error: CacheError) -> ApiError {
    match &error {
        CacheError::Io { path, source } => {
            ApiError::new(write_error(path, source).code, error.to_string()).why(source.to_string())
        }
        CacheError::Evidence(cause) if cause.needs_collateral() => {
            ApiError::new(Code::AttestationRejected, error.to_string())
                .hint(format!("add it first: {HOMING} attest collateral import FILE"))
        }
        _ => ApiError::new(Code::AttestationRejected, error.to_string()),
    }
}

/// Reads collateral files. Parts of Intel's are completed from the other files or from `cached`.
pub(super) fn read_collateral(
    files: &[PathBuf],
    cached: &Collateral,
) -> Result<Collateral, ApiError> {
    let mut import = Import::default();
    for file in files {
        parse_file(file, |contents| import.add(contents))?;
    }
    import.finish(cached).map_err(|error| {
        ApiError::new(Code::AttestationRejected, "cannot combine Intel's files")
            .why(error.to_string())
            .hint("pass the TCB info, QE identity, both CRLs and their issuer chains together")
    })
}

/// Reads a file, or standard input for `-`, and names it in any error.
pub(super) fn parse_file<T>(
    file: &Path,
    parse: impl FnOnce(&[u8]) -> Result<T, VerifyError>,
) -> Result<T, ApiError> {
    let contents = read_up_to(file, FILE_BYTES_MAX)?;
    let unusable = |code, reason: String| {
        ApiError::new(code, format!("cannot use {}", file.display())).why(reason)
    };
    if contents.len() > FILE_BYTES_MAX {
        return Err(unusable(Code::LimitReached, format!("it exceeds {FILE_BYTES_MAX} bytes")));
    }
    parse(&contents).map_err(|error| unusable(Code::AttestationRejected, error.to_string()))
}
