//! `homing expose`: manages the services that the daemon offers to peers.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use homing_api::attestation::AttestationStatus;
use homing_api::documents::{Exposed, ServiceView, Services};
use homing_api::exposures::{HeaderFileView, Mode, NOT_HTTP_PORTS, Target, UnexposeRequest};
use homing_api::shown;
use homing_api::streams::Protocol;
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_types::Service;
use serde::Serialize;

use super::attest::view::{self, WithAttestation};
use super::exposing::{ExposeOutput, ExposingArgs, in_current_dir, warn_if_declared};
use super::own_service::OwnService;
use super::plan::{self, PlanFlags};
use super::{OK, Outcome, card, header_file, share, trial};
use crate::help::with_guess;
use crate::output;
use crate::render::{Table, words, yes_no};
use crate::session::Session;

/// How the socket names of PostgreSQL, MySQL and Redis begin.
const NOT_HTTP_SOCKETS: [&str; 4] = [".s.PGSQL.", "mysql.sock", "mysqld.sock", "redis"];
/// Programs that run a local script. Others, such as `docker` and `ssh`, may name a file elsewhere.
const INTERPRETERS: [&str; 8] = ["python", "uv", "node", "bun", "deno", "ruby", "sh", "bash"];
const SCRIPT_ENDINGS: [&str; 7] = [".py", ".js", ".mjs", ".cjs", ".ts", ".rb", ".sh"];

/// Share a program, socket or directory with trusted peers
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    arg_required_else_help = true,
    after_help = help_text!("expose")
)]
pub(crate) struct ExposeArgs {
    #[command(subcommand)]
    command: Option<ExposeCommand>,
    /// PORT, HOST:PORT, http(s)://URL, unix:/PATH, or a directory
    target: Option<String>,
    /// Service name [default: the port, directory or program name]
    #[arg(long, value_name = "SERVICE")]
    name: Option<Service>,
    #[command(flatten)]
    options: ExposingArgs,
    /// Command to run for each stream, connected through stdin and stdout
    #[arg(last = true, value_name = "CMD", conflicts_with = "target")]
    process: Vec<String>,
}

#[derive(Debug, Subcommand)]
enum ExposeCommand {
    /// List exposed services
    #[command(after_help = help_text!("expose-list"))]
    List,
    /// Restart a service's command, after an edit or with a new key
    #[command(after_help = help_text!("expose-restart"))]
    Restart {
        /// Service name, as shown by `homing expose list`
        name: OwnService,
    },
    /// Remove a service, end its shares and close its streams
    #[command(after_help = help_text!("expose-rm"))]
    Rm {
        /// Service name, as shown by `homing expose list`
        name: OwnService,
        #[command(flatten)]
        plan: PlanFlags,
    },
}

/// The result of `expose list`: the daemon's list, with the header file of each service.
#[derive(Serialize)]
struct List<'a> {
    schema: Schema<Services>,
    services: Vec<Row<'a>>,
}

#[derive(Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    service: ServiceView,
    /// It takes the place of the service's own field, which has only the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    header_file: Option<&'a HeaderFileView>,
}

impl<'a> List<'a> {
    fn new(services: &'a Services) -> Self {
        let row = |service: &'a ServiceView| {
            let mut files = services.header_files.iter().flatten();
            let header_file = files.find(|file| file.service == service.name);
            let mut service = service.clone();
            service.options.header_file = None;
            Row { service, header_file }
        };
        Self { schema: Schema::new(), services: services.services.iter().map(row).collect() }
    }
}

pub(crate) async fn run(session: &Session, args: ExposeArgs) -> Outcome {
    match &args.command {
        Some(ExposeCommand::List) => {
            let services = session.client()?.services().await?;
            let names = || services.services.iter().map(|s| s.name.to_string()).collect();
            let attestation = view::fetch(session).await;
            let required = Some(&attestation.services).filter(|list| !list.is_empty());
            let list = List::new(&services);
            let all = WithAttestation { output: &list, attestation: required };
            session.out.result(&all, names, || table(&list.services, &attestation));
        }
        Some(ExposeCommand::Restart { name }) => {
            return trial::restart(session, &name.name(session).await?).await;
        }
        Some(ExposeCommand::Rm { name, plan: flags }) => {
            let (name, client) = (&name.name(session).await?, session.client()?);
            let before = client.services().await?;
            let remove =
                async |apply| client.unexpose(&UnexposeRequest { name: name.clone(), apply }).await;
            let Some(done) = flags.carry_out(session, remove).await? else { return Ok(OK) };

            let removed = before.services.iter().find(|it| it.name == *name);
            let lent = removed.and_then(share::borrowers).map(|it| format!(", or {it}"));
            let text = format!("✓ {name} is no longer exposed{}\n", lent.unwrap_or_default());
            session.out.result(&done, Vec::new, || text);
            plan::remark(session, done.plan.as_ref());
            warn_if_declared(&before, name);
            card::warn_if_advertised(session.client()?, name).await;
        }
        None => {
            let request = args.options.request(&target(&args)?, args.name.as_ref())?;
            let Some((exposed, hold)) = args.options.expose(session, &request).await? else {
                return Ok(OK);
            };
            return hold.during(show(session, &exposed)).await;
        }
    }
    Ok(OK)
}

fn target(args: &ExposeArgs) -> Result<Target, ApiError> {
    match &args.target {
        Some(text) => in_current_dir(|base| Target::parse(text, base))
            .map(tidy)
            .map_err(|error| with_guess(error, "expose", text)),
        None if args.process.is_empty() => Err(ApiError::new(Code::Usage, "no target was given")
            .hint(format!("{HOMING} expose PORT, or: {HOMING} expose -- CMD ARGS"))),
        None => Ok(Target::Command { argv: args.process.clone(), cwd: None }),
    }
}

/// Returns what peers call this agent: its name, or else its address.
pub(super) async fn own_name(session: &Session) -> Result<String, ApiError> {
    let info = session.client()?.info().await?;
    Ok(info.name.map_or_else(|| info.address.to_string(), |name| name.to_string()))
}

/// Canonicalises a directory, so that equivalent paths count as the same target.
fn tidy(target: Target) -> Target {
    match target {
        Target::Directory { path } => {
            Target::Directory { path: path.canonicalize().unwrap_or(path) }
        }
        other => other,
    }
}

async fn show(session: &Session, exposed: &Exposed) -> Result<(), ApiError> {
    let service = &exposed.service;
    let names = || vec![service.name.to_string()];
    let mut full = ExposeOutput::fetch(session, exposed).await;
    if trial::is_due(service) {
        full.add_trial(session).await;
    }
    let mark = full.mark(session);
    session.out.result(&full, names, || {
        format!(
            "{mark} {} exposes {} to trusted peers\n{}",
            service.name,
            service.target,
            full.text()
        )
    });
    if session.out.format.is_text()
        && let Ok(me) = own_name(session).await
    {
        output::print(&usage(&me, service));
    }
    full.warn(session);
    Ok(())
}

/// Warns of a mistyped script, which would otherwise fail only at the first call.
pub(super) fn warn_of_missing_script(session: &Session, service: &ServiceView) {
    if let Some(file) = script(&service.target)
        && matches!(file.try_exists(), Ok(false))
    {
        session.out.advise(&format!(
            "warning: service {} runs {}, which does not exist",
            service.name,
            file.display()
        ));
    }
}

/// Returns the script of a command such as `python3 server.py`.
fn script(target: &Target) -> Option<PathBuf> {
    let Target::Command { argv, cwd: Some(cwd) } = target else { return None };
    let (program, arguments) = argv.split_first()?;
    let program = Path::new(program).file_name()?.to_str()?;
    let program = program.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
    // Any other option may take a value or change the directory.
    let file = arguments.iter().find(|word| !["run", "-u"].contains(&word.as_str()))?;
    let is_path = !file.starts_with('-') && !file.contains(':');
    let is_script = is_path && SCRIPT_ENDINGS.iter().any(|ending| file.ends_with(ending));
    (is_script && INTERPRETERS.contains(&program)).then(|| cwd.join(file))
}

/// Says that a name is also a built-in service's, or that rules for it leave other names open.
pub(super) fn warn_of_other_names(session: &Session, service: &ServiceView, services: &Services) {
    if !service.name.takes_limits() {
        session.out.advise(&format!(
            "warning: rules treat {} as a built-in service, and cannot limit its tools, paths or \
             rate; choose another --name",
            service.name
        ));
    }

    let port = service.target.port();
    // Targets whose secrets are hidden may look the same although they differ.
    let is_known = shown::is_whole(&service.target);
    let is_same = |other: &&ServiceView| {
        other.name != service.name
            && ((is_known && other.target == service.target)
                || (port.is_some()
                    && other.target.port() == port
                    && site(&other.target) == site(&service.target)))
    };

    let others = services.services.iter().filter(is_same);
    let others: Vec<_> = others.map(|other| other.name.as_str()).collect();
    if !others.is_empty() {
        session.out.advise(&format!(
            "note: the same {} is exposed as {}; a rule that denies something must list each name",
            if port.is_some() { "port" } else { "target" },
            others.join(", ")
        ));
    }
}

/// Returns the domain of an HTTPS URL. Unrelated APIs all have port 443.
fn site(target: &Target) -> Option<String> {
    let Target::Url { url } = target else { return None };
    let url = url::Url::parse(url).ok().filter(|url| url.scheme() == "https")?;
    url.domain().filter(|domain| *domain != "localhost").map(str::to_owned)
}

/// Returns the commands and the URL with which a peer reaches the service.
fn usage(me: &str, service: &ServiceView) -> String {
    let name = &service.name;
    let mut text = format!("  on a peer:  homing connect {me}/{name}\n");
    if is_known_not_http(service) {
        text += &format!("  as a port:  homing forward PORT {me}/{name}\n");
    } else if protocol(service) != "bytes" {
        text += &format!("  over HTTP:  homing url {me}/{name}\n");
        text += &format!("              (by default http://127.0.0.1:7420/@{me}/{name}/)\n");
        text += &format!("  a web app:  homing forward 8080 {me}/{name}\n");
    }
    text
}

/// Returns whether the target is the usual port or socket of another protocol.
fn is_known_not_http(service: &ServiceView) -> bool {
    match &service.target {
        _ if service.options.mode != Mode::Auto => false,
        Target::Tcp { port, .. } => NOT_HTTP_PORTS.contains(port),
        Target::Unix { path } => path.file_name().is_some_and(|name| {
            NOT_HTTP_SOCKETS.iter().any(|prefix| name.to_string_lossy().starts_with(prefix))
        }),
        _ => false,
    }
}

fn table(rows: &[Row<'_>], attestation: &AttestationStatus) -> String {
    Table::of(rows)
        .column("NAME", |s| &s.service.name)
        .column("TARGET", |s| &s.service.target)
        .column("PROTOCOL", |s| s.service.speaks.map_or(protocol(&s.service), |it| it.as_str()))
        .column("SOURCE", |s| s.service.source.unwrap_or_default().as_str())
        .column("LISTED", |s| yes_no(s.service.listed))
        .column("STREAMS", |s| s.service.streams)
        .column("SINCE", |s| words::ago(s.service.since))
        .optional(&["SINCE", "LISTED", "STREAMS"])
        .notes(|s| s.service.error.as_ref().map(fault))
        .notes(|s| attestation.requirement_of(&s.service.name).map(|r| format!("requires {r}")))
        .notes(|s| s.header_file.map_or_default(header_file::notes))
        .notes(|s| s.service.options.notes())
        .notes(|s| share::borrowers(&s.service))
        .notes(|s| (!s.service.kept).then_some("temporary: exposed with --foreground"))
        .render_or("nothing is exposed\n")
}

fn fault(error: &ApiError) -> String {
    let state = if error.code == Code::TargetDown { "down" } else { "not exposed" };
    format!("{state}: {error}")
}

fn protocol(service: &ServiceView) -> &'static str {
    match (service.protocol, service.options.mode, &service.target) {
        (Protocol::Http, _, _) => "http",
        (_, Mode::Auto, Target::Tcp { .. } | Target::Unix { .. }) => "auto",
        _ => "bytes",
    }
}
