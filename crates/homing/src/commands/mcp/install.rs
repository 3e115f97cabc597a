//! `mcp install`: prints or writes the entry with which an MCP client starts `mcp connect`.
//!
//! The configuration file is replaced atomically, and its previous version is kept as
//! `FILE.before-homing`.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use homing_api::{ApiError, Code, HOMING};
use homing_base::Name;
use homing_base::fleet::TagRef;
use homing_gateway::TOOLS_PATH;
use serde::Serialize;
use serde_json::Value;

use super::clients::Program;
use super::connect::TransportArgs;
use super::{Target, entry};
use crate::commands::card::write_error;
use crate::commands::{OK, Outcome, program_path, url, warn_if_unknown};
use crate::output;
use crate::session::Session;

/// The name of the entry for all peers. `homing` is what people call that of `mcp serve`.
const ALL_PEERS: &str = "homing-tools";
/// Larger files are not edited.
const FILE_BYTES_MAX: usize = 64 * 1_024 * 1_024;
/// The mode of a new file; such files often come to hold API keys.
const PRIVATE: u32 = 0o600;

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
    /// Use this configuration file instead of the client's default
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The server's name in the configuration [default: homing-tools, or from peer and service]
    #[arg(long = "as", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    #[command(flatten)]
    transport: TransportArgs,
}

/// The output `homing.mcp_install/v1`.
#[derive(Debug, Serialize)]
struct Installed {
    schema: &'static str,
    name: String,
    file: Option<String>,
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
    let entry = args.client.entry(&program()?, &arguments(session, args));
    let file = args.file.clone().or_else(|| args.client.file());
    let mut done = Installed {
        schema: "homing.mcp_install/v1",
        name,
        file: file.as_ref().map(|file| file.display().to_string()),
        entry,
        written: args.write,
        changed: false,
        backup: None,
        offered: None,
        url: None,
    };
    if let Some(target) = &args.target {
        warn_if_unknown(session, &target.peer).await;
        done.offered = is_offered(session, target).await;
        if done.offered == Some(false) {
            output::inform(&format!(
                "note: {} offers no service named {} to this agent now; see: {HOMING} mcp tools",
                target.peer, target.service
            ));
        }
    } else {
        entry::refuse_timeout(session)?;
        done.url = url::gateway(session).await.ok().map(|gateway| gateway.url + TOOLS_PATH);
    }
    let outcome = if args.write {
        write(session, args.client, file, done)?
    } else {
        show(session, args.client, &done)?
    };
    if args.target.is_none() {
        session.out.advise(
            "note: the assistant reaches your peers' tools through find_tools and call_tool; \
             it also gets send_message, read_messages and ask_agent",
        );
    }
    Ok(outcome)
}

fn write(
    session: &Session,
    client: Program,
    file: Option<PathBuf>,
    mut done: Installed,
) -> Outcome {
    let file = file.ok_or_else(|| {
        ApiError::new(Code::NotFound, "cannot determine your home directory")
            .hint("pass the configuration file with --file")
    })?;
    let (changed, backup) = merge(&file, client, &done.name, &done.entry)?;
    (done.changed, done.backup) = (changed, backup.map(|b| b.display().to_string()));
    session.finish(&done, || vec![done.name.clone()], || text(session, &done))
}

/// Asks without starting the server. A no is not an error, because scripts install entries early.
async fn is_offered(session: &Session, Target { peer, service }: &Target) -> Option<bool> {
    let client = session.client().ok()?;
    if let Err(error) = client.peer_status(Some(peer)).await
        && !crate::commands::is_this_agent(client, peer).await
    {
        return (error.code == Code::NotFound).then_some(false);
    }
    // Only one member of a tag answers below, and another may have the service.
    if let Some(Ok(TagRef { tag, fleet })) = TagRef::in_peer(&homing_node::spelling::peer(peer)) {
        let all = client.fleet_services(fleet.as_ref().map(Name::as_str)).await.ok()?.services;
        if all.iter().any(|it| it.service == *service && it.tags.contains(&tag.to_string())) {
            return Some(true);
        }
    }
    Some(url::services(session, peer, service).await?.0.contains(service))
}

fn text(session: &Session, done: &Installed) -> String {
    let file = done.file.as_deref().unwrap_or_default();
    if !done.changed {
        return format!("unchanged: {file} already contains {}\n", done.name);
    }
    let kept = done.backup.as_ref().map(|b| format!("backup: {b}\n")).unwrap_or_default();
    let name = &done.name;
    if done.offered == Some(false) {
        return format!(
            "added {name} to {file}, but it will not work until the service exists\n{kept}"
        );
    }
    format!("{} added {name} to {file}; restart the client\n{kept}", session.out.good("✓"))
}

fn show(session: &Session, client: Program, shown: &Installed) -> Outcome {
    let snippet = client.edit("", &shown.name, &shown.entry).expect("an empty file can be edited");
    session.out.result(shown, || vec![shown.name.clone()], || snippet);
    let file = shown.file.as_deref().unwrap_or("the client's configuration");
    session.out.advise(&format!("add this to {file}, or run again with --write"));
    if let Some(url) = &shown.url {
        session.out.advise(&format!("a client that takes a URL can use {url}"));
    }
    Ok(OK)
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
fn arguments(session: &Session, args: &InstallArgs) -> Vec<String> {
    let mut arguments = vec!["mcp".to_owned(), "connect".to_owned()];
    if let Some(target) = &args.target {
        arguments.extend([target.to_string(), "--retry".to_owned()]);
    }
    arguments.extend(args.transport.http.then(|| "--http".to_owned()));
    if let Some(path) = &args.transport.path {
        arguments.extend(["--path".to_owned(), path.clone()]);
    }
    if let Some(timeout) = session.timeout {
        arguments.extend(["--timeout".to_owned(), format!("{}ms", timeout.as_millis())]);
    }
    if session.home_given || std::env::var_os("HOMING_HOME").is_some() {
        let home = std::path::absolute(session.home.dir());
        let home = home.unwrap_or_else(|_| session.home.dir().to_owned());
        arguments.extend(["--home".to_owned(), home.display().to_string()]);
    }
    arguments
}

/// Adds the entry to the file, and returns whether it changed and the path of the backup.
fn merge(
    file: &Path,
    client: Program,
    name: &str,
    entry: &Value,
) -> Result<(bool, Option<PathBuf>), ApiError> {
    let before = read(file)?;
    let bytes = before.as_deref().unwrap_or_default();
    let text = homing_base::text::decode(bytes).map_err(|e| not_editable(file, &e.to_string()))?;
    let mut edited = client.edit(&text, name, entry).map_err(|why| not_editable(file, &why))?;
    if edited == text {
        return Ok((false, None));
    }
    if bytes.starts_with("\u{feff}".as_bytes()) {
        edited.insert(0, '\u{feff}');
    }
    // Resolve symbolic links, so that the rename does not replace them.
    let target = std::fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    if let Some(folder) = target.parent().filter(|p| !p.as_os_str().is_empty()) {
        std::fs::create_dir_all(folder).map_err(|e| write_error(folder, &e))?;
    }
    let mode = std::fs::metadata(&target).map_or(PRIVATE, |m| m.permissions().mode());
    let mut backup = target.clone().into_os_string();
    backup.push(".before-homing");
    let backup = before.as_ref().map(|_| PathBuf::from(backup));
    if let (Some(backup), Some(bytes)) = (&backup, &before) {
        save(backup, bytes, mode)?;
    }
    save(&target, edited.as_bytes(), mode)?;
    Ok((true, backup))
}

fn read(file: &Path) -> Result<Option<Vec<u8>>, ApiError> {
    let mut bytes = Vec::new();
    match File::open(file).and_then(|f| f.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)) {
        Ok(count) if count <= FILE_BYTES_MAX => Ok(Some(bytes)),
        Ok(_) => Err(not_editable(file, "it is larger than 64 MiB")),
        Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
        Err(e) => Err(write_error(file, &e)),
    }
}

/// Writes a file atomically, keeping it private until it has its final mode.
fn save(file: &Path, bytes: &[u8], mode: u32) -> Result<(), ApiError> {
    let mut draft = file.as_os_str().to_owned();
    draft.push(format!(".{}.tmp", std::process::id()));
    let draft = PathBuf::from(draft);
    let write = || {
        let mut to = OpenOptions::new().write(true).create_new(true).mode(PRIVATE).open(&draft)?;
        to.write_all(bytes)?;
        to.set_permissions(Permissions::from_mode(mode))?;
        to.sync_all()?;
        std::fs::rename(&draft, file)
    };
    write().map_err(|e| {
        std::fs::remove_file(&draft).ok();
        write_error(file, &e)
    })
}

fn not_editable(file: &Path, why: &str) -> ApiError {
    ApiError::new(Code::ConfigInvalid, format!("cannot edit {}", file.display()))
        .why(why)
        .hint("fix the file, or run without --write and paste the entry yourself")
}
