//! `mcp install`: prints, writes or removes the entry with which an MCP client starts `mcp connect`.

mod change;
mod file;
mod ownership;
mod settings;

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use homing_api::{ApiError, Code, HOMING};
use homing_gateway::TOOLS_PATH;
use homing_mcp_client::entry::Capacity;
use homing_types::Name;
use homing_types::fleet::TagRef;
use serde::Serialize;
use serde_json::Value;

use self::change::{Change, Slot};
use super::clients::Program;
use super::connect::TransportArgs;
use super::{Target, entry};
use crate::commands::{OK, Outcome, program_path, url, warn_if_unknown};
use crate::output;
use crate::session::Session;

/// The name of the entry for all peers. `homing` is what people call that of `mcp serve`.
const ALL_PEERS: &str = "homing-tools";
/// Models take tool names of 64 characters, and clients put up to `mcp__ENTRY__` before ours.
const NAMES_LENGTH_MAX: usize = 64 - "mcp____".len();

#[derive(Debug, Args)]
pub(crate) struct InstallArgs {
    /// The peer's name, address or node ID, or tag:TAG, and its service unless that is mcp [default: all peers]
    #[arg(value_name = "PEER[/SERVER]")]
    target: Option<Target>,
    /// The MCP client to configure; generic uses .mcp.json in the current directory
    #[arg(long, value_enum, default_value_t, value_name = "PROGRAM")]
    client: Program,
    /// Write the entry to the client's configuration file instead of printing it
    #[arg(long)]
    write: bool,
    /// Remove the entry from that file
    #[arg(long, conflicts_with_all = ["max_tools", "http", "path"])]
    remove: bool,
    /// Use this configuration file instead of the client's default
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The server's name in the configuration [default: homing-tools, or from peer and service]
    #[arg(long = "as", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// List at most this many tools; the rest stay behind a search [default: what the client takes]
    #[arg(long, value_name = "N", conflicts_with = "target")]
    max_tools: Option<usize>,
    #[command(flatten)]
    transport: TransportArgs,
}

/// The output `homing.mcp_install/v1`.
#[derive(Debug, Default, Serialize)]
struct Installed {
    schema: &'static str,
    name: String,
    file: Option<String>,
    /// Null with `--remove`.
    entry: Value,
    written: bool,
    changed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<String>,
    /// Whether the peer offers the service to this agent, if the daemon could ask.
    #[serde(skip_serializing_if = "Option::is_none")]
    offered: Option<bool>,
    /// Where the gateway serves the entry for all peers.
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
}

pub(super) async fn run(session: &Session, args: &InstallArgs) -> Outcome {
    let name = args.name.clone().or(args.target.as_ref().map(label));
    let name = name.unwrap_or_else(|| ALL_PEERS.to_owned());
    let client = match (args.client, &args.file) {
        (Program::Generic, Some(file)) => Program::of_file(file),
        (client, _) => client,
    };
    let file = args.file.clone().or_else(|| change::default_file(client, &name));

    let mut done = Installed {
        schema: "homing.mcp_install/v1",
        name: name.clone(),
        file: file.as_ref().map(|file| file.display().to_string()),
        written: args.write || args.remove,
        ..Installed::default()
    };
    if !args.remove {
        describe(session, args, client, &mut done).await?;
    }

    if done.written {
        let file = file.as_deref().ok_or_else(|| {
            ApiError::new(Code::NotFound, "cannot determine your home directory")
                .hint("pass the configuration file with --file")
        })?;
        let (home, target) = (session.home.dir(), args.target.as_ref());
        let slot = Slot { client, file, name: &name, home, target };
        let change = if args.remove { slot.remove()? } else { slot.add(&mut done.entry)? };
        done.changed = change.is_changed;
        done.backup = change.backup.as_ref().map(|backup| backup.display().to_string());
        session.out.result(&done, || vec![name.clone()], || text(session, &done, &change));
    } else {
        show(session, client, &done);
    }

    if args.target.is_none() && !args.remove {
        explain(session, &done.entry);
    }
    Ok(OK)
}

/// Fills in the entry, and what the daemon knows about its servers.
async fn describe(
    session: &Session,
    args: &InstallArgs,
    client: Program,
    done: &mut Installed,
) -> Result<(), ApiError> {
    let room = NAMES_LENGTH_MAX.saturating_sub(done.name.len()).max(Capacity::NAME_LENGTH_MIN);
    let capacity = Capacity::new(args.max_tools.unwrap_or(client.tools_max()), Some(room), true)?;
    done.entry =
        client.entry(&program()?, &arguments(session, args, capacity, done.file.as_deref()));
    if let Some(target) = &args.target {
        warn_if_unknown(session, &target.peer).await;
        done.offered = is_offered(session, target).await;
        if done.offered == Some(false) {
            output::inform(&format!(
                "note: {} offers no service named {} to this agent now; see: {HOMING} mcp tools",
                target.peer, target.service
            ));
        }
        return Ok(());
    }
    entry::refuse_timeout(session)?;
    let gateway = url::gateway(session).await.ok();
    done.url = gateway.map(|gateway| format!("{}{TOOLS_PATH}?{}", gateway.url, capacity.query()));
    // Codex begins without any other server that needs over a second for its list. This entry can
    // be required, because it starts even while the daemon and the peers are down.
    if client == Program::Codex {
        done.entry["required"] = true.into();
    }
    Ok(())
}

fn explain(session: &Session, entry: &Value) {
    session.out.advise(
        "note: besides your peers' tools, the assistant gets find_tools, ask_agent, send_message \
         and read_messages",
    );
    if entry["required"] == true {
        session
            .out
            .advise("note: Codex waits for this entry, so --remove it before you uninstall Homing");
    }
}

/// Asks without starting the server. A no is not an error, because scripts install entries early.
async fn is_offered(session: &Session, Target { peer, service }: &Target) -> Option<bool> {
    let client = session.client().ok()?;
    if let Err(error) = client.status(Some(peer)).await
        && !crate::commands::is_this_agent(client, peer).await.unwrap_or(false)
    {
        return (error.code == Code::NotFound).then_some(false);
    }
    // Only one member of a tag answers below, and another may have the service.
    if let Some(Ok(TagRef { tag, fleet })) = TagRef::in_peer(&homing_os::spelling::peer(peer)) {
        let all = client.fleet_services(fleet.as_ref().map(Name::as_str)).await.ok()?.services;
        if all.iter().any(|it| it.service == *service && it.tags.contains(&tag.to_string())) {
            return Some(true);
        }
    }
    Some(url::services(session, peer, service).await?.0.contains(service))
}

fn text(session: &Session, done: &Installed, change: &Change) -> String {
    let (name, file) = (&done.name, done.file.as_deref().unwrap_or_default());
    let is_removal = done.entry.is_null();
    let what = match (done.changed, is_removal) {
        (false, true) => format!("unchanged: {file} does not contain {name}"),
        (false, false) => format!("unchanged: {file} already contains {name}"),
        (true, true) => format!("removed {name} from {file}"),
        (true, false) if change.before.is_null() => format!("added {name} to {file}"),
        (true, false) => format!("updated {name} in {file}"),
    };
    let kept = done.backup.as_ref().map_or_default(|b| format!("backup: {b}\n"));
    if change.is_disabled && !is_removal {
        format!("{what}, but that file switches it off; enable it in the client\n{kept}")
    } else if !done.changed {
        format!("{what}\n")
    } else if done.offered == Some(false) {
        format!("{what}, but it will not work until the service exists\n{kept}")
    } else {
        format!("{} {what}; restart the client\n{kept}", session.out.good("✓"))
    }
}

fn show(session: &Session, client: Program, shown: &Installed) {
    let snippet =
        settings::edit(client, "", &shown.name, &shown.entry).expect("an empty file can be edited");
    session.out.result(shown, || vec![shown.name.clone()], || snippet);
    let file = shown.file.as_deref().unwrap_or("the client's configuration");
    session.out.advise(&format!("add this to {file}, or run again with --write"));
    if let Some(url) = &shown.url {
        session.out.advise(&format!("a client that takes a URL can use {url}"));
    }
}

/// Derives a server name from the characters that all clients accept.
fn label(target: &Target) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    target.to_string().chars().map(plain).collect()
}

/// Returns an absolute path of this binary that outlasts upgrades.
fn program() -> Result<String, ApiError> {
    let path = program_path::lasting(program_path::Fallback::CopyForUser)?;
    let text = path.to_str().ok_or_else(|| {
        ApiError::new(Code::Usage, format!("the path {} is not valid UTF-8", path.display()))
    })?;
    Ok(text.to_owned())
}

/// Builds the arguments, including a custom home because the client may not pass on `HOMING_HOME`.
fn arguments(
    session: &Session,
    args: &InstallArgs,
    capacity: Capacity,
    file: Option<&str>,
) -> Vec<String> {
    let mut arguments = vec!["mcp".to_owned(), "connect".to_owned()];
    if let Some(target) = &args.target {
        arguments.extend([target.to_string(), "--retry".to_owned()]);
    } else {
        arguments.extend(capacity.args());
        if let Some(file) = file.and_then(|file| std::path::absolute(file).ok()) {
            arguments.extend(["--assistant-file".to_owned(), file.display().to_string()]);
        }
    }
    arguments.extend(args.transport.http.then(|| "--http".to_owned()));
    if let Some(path) = &args.transport.path {
        arguments.extend(["--path".to_owned(), path.clone()]);
    }
    if let Some(timeout) = session.timeout {
        arguments.extend(["--timeout".to_owned(), format!("{}ms", timeout.as_millis())]);
    }
    if session.names_home() {
        let home = std::path::absolute(session.home.dir());
        let home = home.unwrap_or_else(|_| session.home.dir().to_owned());
        arguments.extend(["--home".to_owned(), home.display().to_string()]);
    }
    arguments
}
