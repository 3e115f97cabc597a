//! `homing lab record` logs a live fleet's joins and leaves for `simulate --events`.
//!
//! It follows each daemon's events and polls its DHT contacts. An existing log is appended to,
//! after removing any line truncated by a crash.

use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use homing_api::dht::DhtPeerState;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Client, Code, HOMING};
use homing_home::home::Home;
use homing_os::clock;
use homing_types::{NodeId, Wall};
use serde_json::json;

use super::super::Outcome;
use super::roster::{Line, Roster};
use super::runner::interrupted;
use crate::output;
use crate::session::{Session, api_error};

const LOG_BYTES_MAX: u64 = homing_sim::lab::limits::LOG_BYTES_MAX;
/// Maximum number of daemons to poll.
const DAEMONS_MAX: usize = 64;
/// Time after which a daemon counts as unresponsive.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Keeps the polls from loading the daemons.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// A contact counts as online if it replied within this time.
const FRESH: Duration = Duration::from_secs(90);

/// Record joins and leaves in a live fleet for `homing lab simulate --events`
#[derive(Debug, Args)]
#[command(after_help = help_text!("lab-record"))]
pub(crate) struct RecordArgs {
    /// Event log to create or append to
    file: PathBuf,
    /// Home directory of a daemon to watch; may be repeated [default: this agent]
    #[arg(long, value_name = "HOME")]
    daemon: Vec<PathBuf>,
    /// Stop after this long [default: until Ctrl-C]
    #[arg(long = "for", value_name = "DURATION", value_parser = homing_types::time::parse_duration)]
    length: Option<Duration>,
    /// Interval between polls of the routing tables
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = poll_interval)]
    every: Duration,
    /// Count an agent as gone after this long without contact
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = homing_types::time::parse_duration)]
    patience: Duration,
}

fn poll_interval(text: &str) -> Result<Duration, String> {
    let interval = homing_types::time::parse_duration(text).map_err(|e| e.to_string())?;
    if interval < POLL_INTERVAL_MIN {
        return Err(format!("must be at least {POLL_INTERVAL_MIN:?}"));
    }
    Ok(interval)
}

struct Log {
    path: PathBuf,
    file: File,
    bytes: u64,
    lines: usize,
}

pub(crate) async fn run(session: &Session, args: &RecordArgs) -> Outcome {
    let clients = clients(session, args)?;
    let unresponsive = unresponsive(&clients).await;
    if unresponsive.len() == clients.len() {
        return Err(ApiError::new(Code::DaemonNotRunning, "none of the daemons is responding")
            .hint(format!("{HOMING} up, or select a running daemon with --daemon HOME")));
    }
    for socket in unresponsive {
        output::inform(&format!(
            "note: the daemon at {} is not responding; will keep trying",
            socket.display()
        ));
    }

    let (mut log, up, last) = open(&args.file)?;
    let mut roster = Roster::new(args.patience, up, last, clock::wall());
    poll(&clients, &mut roster, &mut log).await?;
    let daemons = clients.len();
    output::inform(&format!(
        "recording {} agents from {daemons} daemons to {}; press Ctrl-C to stop",
        roster.len(),
        log.path.display()
    ));

    let length = [args.length, session.timeout].into_iter().flatten().min();
    let (hear, mut heard) = tokio::sync::mpsc::channel(1_024);
    let listening: Vec<_> =
        clients.iter().map(|client| tokio::spawn(listen(client.clone(), hear.clone()))).collect();
    let mut looks = tokio::time::interval(args.every);
    looks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let recording = async {
        loop {
            tokio::select! {
                Some(peer) = heard.recv() => log.append(&roster.heard(clock::wall(), &[peer]))?,
                _ = looks.tick() => poll(&clients, &mut roster, &mut log).await?,
            }
        }
    };

    // Cancelling is safe because there is no await between updating the roster and the log.
    let outcome: Result<(), ApiError> = tokio::select! {
        _ = interrupted(length) => Ok(()),
        failure = recording => failure,
    };
    listening.iter().for_each(tokio::task::JoinHandle::abort);
    outcome?;

    let answer = json!({
        "schema": "homing.lab_record/v1", "file": log.path, "lines": log.lines, "agents_up": roster.len(),
    });
    let text = || {
        format!(
            "{} lines in {}, {} agents online\nto replay: homing lab simulate --events {}\n",
            log.lines,
            log.path.display(),
            roster.len(),
            shell_path(&log.path)
        )
    };
    session.finish(&answer, || vec![log.path.display().to_string()], text)
}

fn clients(session: &Session, args: &RecordArgs) -> Result<Vec<Client>, ApiError> {
    if args.daemon.is_empty() {
        return Ok(vec![session.client()?.clone()]);
    }
    if args.daemon.len() > DAEMONS_MAX {
        let message = format!("too many daemons: {} (at most {DAEMONS_MAX})", args.daemon.len());
        return Err(ApiError::new(Code::Usage, message).hint("select a few long-running daemons"));
    }
    // Deduplicate paths that refer to the same home.
    let homes: BTreeSet<PathBuf> =
        args.daemon.iter().map(|home| home.canonicalize().unwrap_or(home.clone())).collect();
    let client = |home: &PathBuf| Ok(Client::new(Home::at(home).socket().map_err(api_error)?));
    homes.iter().map(client).collect()
}

/// Returns the sockets of daemons that do not respond.
async fn unresponsive(clients: &[Client]) -> Vec<&Path> {
    let mut unresponsive = Vec::new();
    for client in clients {
        if !matches!(tokio::time::timeout(REPLY_TIMEOUT, client.info()).await, Ok(Ok(_))) {
            unresponsive.push(client.socket());
        }
    }
    unresponsive
}

/// Returns the agents that the daemons can see, or `None` if no daemon responds.
async fn ask(clients: &[Client]) -> Option<Vec<NodeId>> {
    let mut seen = BTreeSet::new();
    for client in clients {
        let asked = async { Ok::<_, ApiError>((client.info().await?, client.dht_peers().await?)) };
        let Ok(Ok((info, peers))) = tokio::time::timeout(REPLY_TIMEOUT, asked).await else {
            continue;
        };
        seen.insert(info.node_id);
        let now = clock::wall();
        let there = peers.peers.into_iter().filter(|p| {
            p.linked || (p.state == DhtPeerState::Good && now.since(p.heard.0) < FRESH)
        });
        seen.extend(there.map(|p| p.peer.node_id));
    }
    (!seen.is_empty()).then(|| seen.into_iter().collect())
}

/// Polls the daemons once and logs any changes.
async fn poll(clients: &[Client], roster: &mut Roster, log: &mut Log) -> Result<(), ApiError> {
    let seen = ask(clients).await;
    let now = clock::wall();
    let mut lines = roster.heard(now, seen.as_deref().unwrap_or_default());
    lines.extend(roster.looked(now, seen.is_some()));
    log.append(&lines)
}

/// Forwards connection events, reconnecting if the daemon restarts.
async fn listen(client: Client, hear: tokio::sync::mpsc::Sender<NodeId>) {
    loop {
        if let Ok(mut events) = client.events().await {
            while let Ok(Some(event)) = events.recv_event().await {
                let peer = event.peer.filter(|_| event.kind == "peer_connected");
                if let Some(peer) = peer
                    && hear.send(peer.node_id).await.is_err()
                {
                    return;
                }
            }
        }
        tokio::time::sleep(REPLY_TIMEOUT).await;
    }
}

/// Opens the log for appending and returns it with the online agents and last timestamp.
fn open(path: &Path) -> Result<(Log, Vec<NodeId>, Wall), ApiError> {
    let failed = |error: std::io::Error| {
        let code = if error.kind() == std::io::ErrorKind::PermissionDenied {
            Code::PermissionDenied
        } else {
            Code::NotFound
        };
        ApiError::new(code, format!("{}: {error}", path.display()))
            .hint("choose a writable file in an existing directory")
    };

    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .map_err(failed)?;
    if file.metadata().map_err(failed)?.len() >= LOG_BYTES_MAX {
        return Err(full(path));
    }

    let bytes = std::fs::read(path).map_err(failed)?;
    let whole = bytes.iter().rposition(|b| *b == b'\n').map_or(0, |at| at + 1);
    // Only truncate a last line that this command could have written.
    let is_torn = bytes[whole..].iter().zip(br#"{"at":""#).all(|(a, b)| a == b);
    let whole = if is_torn { whole } else { bytes.len() };

    // Replaying the log gives the agents that were online at its end.
    let mut up = BTreeSet::new();
    let (mut last, mut lines) = (Wall(0), 0);
    for (nth, text) in bytes[..whole].split_inclusive(|b| *b == b'\n').enumerate() {
        let foreign = || {
            let message =
                format!("{}, line {}: not written by homing lab record", path.display(), nth + 1);
            ApiError::new(Code::ConfigInvalid, message).hint("choose another file")
        };
        let text = text.strip_suffix(b"\n").ok_or_else(foreign)?;
        let line: Line = serde_json::from_slice(text).map_err(|_| foreign())?;
        let id: NodeId = line.agent.parse().map_err(|_| foreign())?;
        last = last.max(line.at.parse().map_err(|_| foreign())?);
        if line.event == "join" {
            up.insert(id)
        } else {
            up.remove(&id)
        };
        lines = nth + 1;
    }

    // The file is cut only after every line has proved to be ours.
    file.set_len(whole as u64).map_err(failed)?;
    file.seek(SeekFrom::End(0)).map_err(failed)?;
    let log = Log { path: path.to_owned(), file, bytes: whole as u64, lines };
    Ok((log, up.into_iter().collect(), last))
}

fn full(path: &Path) -> ApiError {
    let message = format!("{} has reached the limit of {LOG_BYTES_MAX} bytes", path.display());
    ApiError::new(Code::DiskFull, message).hint("continue in a new file")
}

impl Log {
    /// Appends lines and syncs them to disk.
    fn append(&mut self, lines: &[Line]) -> Result<(), ApiError> {
        if lines.is_empty() {
            return Ok(());
        }
        let mut text = String::new();
        for line in lines {
            text.push_str(&serde_json::to_string(line).expect("a line is JSON"));
            text.push('\n');
        }
        if self.bytes + text.len() as u64 > LOG_BYTES_MAX {
            return Err(full(&self.path));
        }
        let written = self.file.write_all(text.as_bytes()).and_then(|()| self.file.sync_data());
        written
            .map_err(|e| ApiError::new(Code::DiskFull, format!("{}: {e}", self.path.display())))?;
        self.bytes += text.len() as u64;
        self.lines += lines.len();
        Ok(())
    }
}
