//! Runs a node in this process, for `daemon run`, `relay serve` and `registry serve`.
//!
//! SIGTERM, SIGINT and `POST /v1/stop` make the node drain and exit with status 0. A
//! detached daemon reports the result of its start on stdout, where `homing up` reads it.

use std::io::Write;

use clap::Args;
use homing_api::agent::Info;
use homing_api::{ApiError, Client, Code};
use homing_home::config::declaration::FORWARD;
use homing_home::config::{ConfigError, Origin, Settings, outbound};
use homing_home::home::HomeError;
use homing_home::identity_file;
use homing_node::{Node, daemon};
use homing_os::logs::{self, LogTarget};
use homing_os::systemd;
use homing_types::fleet::FleetId;

use super::expose_flags::ExposeFlags;
use super::last_start::{self, LastStart};
use super::launch::{self, Ready};
use super::owners::OwnerWatch;
use super::service::lifecycle;
use super::start::{EXPOSE, Flags, StartArgs, expect_key};
use super::{Outcome, config, restart};
use crate::output;
use crate::session::{Session, api_error};

/// The flags of `daemon run`.
#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    start: StartArgs,
    /// Start a new session and report readiness on stdout
    #[arg(long, hide = true)]
    detached: bool,
    /// Save the flags after a successful start
    #[arg(long, hide = true)]
    save: bool,
}

/// Options for starting a node.
#[derive(Debug)]
pub(crate) struct NodeOptions {
    pub(crate) settings: Flags,
    pub(crate) takeover: bool,
    pub(crate) log: LogTarget,
}

pub(crate) async fn run(session: &Session, args: &RunArgs) -> Outcome {
    let owners = OwnerWatch::new(args.start.owner, &session.home);
    let log = match args.detached || systemd::is_service() {
        true => LogTarget::File(session.home.log()),
        false => LogTarget::Stderr,
    };
    let serving = || {
        Ok::<_, ApiError>(NodeOptions {
            settings: settings(session, args)?,
            takeover: args.start.takeover,
            log,
        })
    };

    let key_file = session.identity_file().await.unwrap_or_else(|_| session.home.identity());
    // A working key is usually issued for a new host, and its grants need a confirmation there.
    let is_issued = || {
        key_file.is_file()
            && identity_file::load(&key_file).is_ok_and(|key| key.certificate().is_some())
    };
    let mut notes =
        Vec::from_iter(left_behind(session).filter(|_| key_file.exists() && !is_issued()));

    if !args.detached {
        notes
            .extend(identity_file::mount_warning(&key_file).map(|text| format!("warning: {text}")));
        let serving = serving()?;
        let fleet = args.start.join.credential()?.map(|it| it.ledger().id());
        let ready = |client| {
            owners.start();
            notes.iter().for_each(|note| output::inform(note));
            tokio::spawn(report_ready(client, fleet));
        };
        return serve(session, serving, ready).await.inspect(|_| owners.finish());
    }

    // This fails only for a process group leader, which is sufficiently detached.
    let _ = nix::unistd::setsid();
    let ready = |_| {
        owners.start();
        if args.save
            && let Err(error) =
                args.start.save(session).and_then(|()| save_variables(session, &mut notes))
        {
            notes.push(format!(
                "warning: the flags were not saved: {}",
                homing_types::with_causes(&error)
            ));
        }
        notify_parent(&Ready { ready: true, notes });
    };

    // The parent shows the error to the user, so this process only exits with its status.
    let outcome = async { serve(session, serving()?, ready).await };
    outcome.await.inspect(|_| owners.finish()).or_else(|error| {
        notify_parent(&error);
        Ok(error.exit)
    })
}

/// Saves the proxy and certificate variables, and notes those that come from an earlier start.
fn save_variables(session: &Session, notes: &mut Vec<String>) -> Result<(), ConfigError> {
    let variables = outbound::effective(&session.home)?;
    let saved = variables.saved().collect::<Vec<_>>().join(", ");
    notes.extend((!saved.is_empty()).then(|| {
        format!("note: using {saved} from an earlier start; an empty value switches a variable off")
    }));
    outbound::save(&session.home, &variables).map(drop)
}

/// Returns the settings for this run. With `--save`, new peers are added to the known ones.
fn settings(session: &Session, args: &RunArgs) -> Result<Flags, ApiError> {
    // For a detached daemon, the command that spawned it has done this.
    if !args.detached {
        args.start.owner.register(&session.home)?;
    }
    args.start.prepare(session)?;
    args.start.join.stage(session)?;
    let mut settings = args.start.settings();
    // These flags are not saved, so their services and forwards are settings of this run.
    settings.extend(args.start.services().map(|text| (EXPOSE, text)));
    let forwards = &args.start.forward;
    settings.extend((!forwards.is_empty()).then(|| (FORWARD, forwards.join(","))));
    if args.start.reset {
        ExposeFlags::parse(&args.start.without_services())?.stage(session)?;
    }
    if args.save && !args.start.peer.is_empty() {
        let known = config::layers(session)?.settings().into_iter().find(|s| s.key == "peers");
        let known = known.and_then(|s| s.value).map_or_default(|v| v.to_string());
        let new = args.start.peer.iter().map(String::as_str);
        let old = known.split(',').filter(|old| !args.start.peer.iter().any(|new| new == old));
        settings.push(("peers", new.chain(old).collect::<Vec<_>>().join(",")));
    }
    Ok(settings)
}

/// Reports to the command that spawned this daemon, or to the log if that command has exited.
fn notify_parent(message: &impl serde::Serialize) {
    let line = serde_json::to_string(message).expect("our types serialise");
    if writeln!(std::io::stdout(), "{line}").is_err() {
        output::inform(&line);
    }
}

/// Lists the state that a new home directory lacks if only the key was copied into it.
fn left_behind(session: &Session) -> Option<String> {
    const STATE: [(&str, &str); 9] = [
        ("up.toml", "saved flags: --hostname, --relay, --peer"),
        ("config.toml", "settings"),
        ("services.json", "exposed services"),
        ("attestation.json", "what services require; those stay closed"),
        ("card.json", "agent card"),
        ("homing.db", "aliases, messages, unused shares; used ones return with their borrowers"),
        ("inbox/", "received files"),
        ("content/", "content that no keeper has"),
        ("audit/", "audit log, unless a log keeper has it"),
    ];
    let missing = STATE.iter().filter(|(file, _)| !session.home.dir().join(file).exists());
    let list: String = missing.map(|(file, what)| format!("  {file:<16} {what}\n")).collect();
    (!session.home.database().exists() && !session.home.audit().exists()).then(|| format!(
        "note: this key is starting in a new home directory. If the agent ran elsewhere before, it \
         keeps its address and trust, but these were left behind:\n{list}To move them too, stop \
         the agent and replace this directory with the old one."
    ))
}

async fn report_ready(client: Client, fleet: Option<FleetId>) {
    if let Ok(Info { address, name, pid, .. }) = client.info().await {
        let name = name.map_or_default(|n| format!("{n} "));
        output::inform(&format!("ready: {name}{address} (pid {pid})"));
    }
    if let Some(fleet) = fleet {
        super::fleet::offer::report_when_known(&client, fleet).await;
    }
}

/// Runs a node until it is stopped, calling `ready` once it accepts requests.
pub(crate) async fn serve(
    session: &Session,
    serving: NodeOptions,
    ready: impl FnOnce(Client),
) -> Outcome {
    expect_key(session)?;
    let layers = config::with_flags(session, &serving.settings)?;
    let level = Settings::parse(&layers).map_err(api_error)?.log.level;
    logs::init(&serving.log, &level).map_err(|source| match serving.log {
        LogTarget::File(path) => api_error(HomeError::Directory { path, source }),
        LogTarget::Stderr => {
            ApiError::new(Code::Internal, format!("cannot start logging: {source}"))
        }
    })?;

    let home = session.home.clone();
    let mut builder = Node::builder().home_at(home).environment(true).takeover(serving.takeover);
    builder = builder.program(super::program_path::current().ok());
    for setting in layers.settings() {
        if let (Origin::Flag, Some(value)) = (setting.origin, setting.value) {
            builder = builder.set(setting.key, value.to_string());
        }
    }

    let client = session.client()?.clone();
    // Once an upgrade has replaced the binary, its path can no longer be looked up.
    let program = launch::program();

    lifecycle::take_over(session).await?;
    // A request left over from a crash is not meant for this process.
    restart::take_request(session);

    let start = LastStart::of_process(&session.home, &layers, &serving.settings);
    let ready = |_: &Node| {
        start.record(&session.home);
        ready(client);
    };
    let cause = daemon::run_until_stopped(builder, ready).await?;

    // A signal that arrives while the daemon drains for a restart ends it for good.
    if !restart::take_request(session) || cause == daemon::StopCause::Signal {
        return Ok(lifecycle::exit_status(cause));
    }

    systemd::notify("RELOADING=1", "restarting");
    homing_content::content::folder::finish_updates();
    Err(launch::cannot_run(last_start::restart_in_place(&program?, &session.home)))
}
