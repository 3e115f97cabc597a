//! Watches the files that tokens came from, and joins with a newer token when one appears there.
//!
//! `token-files.json` in the home lists those files, so that a later start without `--join` goes on
//! watching them. A file is read by its path each time, which follows renames and symlink swaps.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use homing_api::ApiError;
use homing_control::agent::AgentHandle;
use homing_home::health::Health;
use homing_home::home::Home;
use homing_os::{clock, task, text_file};
use homing_types::Mono;
use homing_types::fleet::{FleetId, Token};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::{info, warn};
use zeroize::Zeroizing;

use crate::{routes, startup, view, warnings};

const FILE: &str = "token-files.json";
const FILE_BYTES_MAX: u64 = 256 * 1_024;
/// The most files to watch; the one that was used longest ago is dropped.
const FILES_MAX: usize = 16;
/// The time between looks at the files' metadata while a token may be needed, and otherwise.
const INTERVAL: Duration = Duration::from_secs(1);
const IDLE_INTERVAL: Duration = Duration::from_secs(15);
/// The quick looks that follow news of a fleet. They last until the monitor has seen a lockout.
const LOOKS_AFTER_NEWS: u8 = 5;
/// The conditions of a member that is locked out. Its relay may be all that it hears from.
const LOCKED_OUT: [&str; 4] =
    [warnings::MEMBERSHIP_ENDED, "fleet_unreachable", "relay_unreachable", "relay_degraded"];
/// The files are read this often even if they look the same, because a read may have failed.
const REREAD: Duration = Duration::from_secs(300);
/// The time after which a refused token is tried again, because the clock or the ledger may change.
const RETRY: Duration = Duration::from_secs(60);

/// A file that held a token of a fleet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Entry {
    fleet: String,
    path: PathBuf,
}

fn read(home: &Home) -> Vec<Entry> {
    let text = text_file::read(&home.dir().join(FILE), FILE_BYTES_MAX).ok();
    text.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

fn update(home: &Home, change: impl FnOnce(&mut Vec<Entry>)) -> Result<(), ApiError> {
    let before = read(home);
    let mut entries = before.clone();
    change(&mut entries);
    if entries == before {
        return Ok(());
    }
    startup::write_for_daemon(home, FILE, &format!("{:#}\n", serde_json::json!(entries)))
}

/// Makes the daemon watch the file that `token` was read from, unless it is a pipe or a descriptor.
///
/// # Errors
/// Fails if the home cannot be written.
pub fn remember(home: &Home, token: &Token, path: &Path) -> Result<(), ApiError> {
    let Some(path) = watchable(path) else { return Ok(()) };
    let entry = Entry { fleet: token.ledger().id().to_string(), path };
    update(home, |entries| {
        entries.retain(|other| *other != entry);
        entries.insert(0, entry);
        entries.truncate(FILES_MAX);
    })
}

fn watchable(path: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(path).ok()?;
    (path.is_file() && !text_file::is_descriptor(&path) && path.to_str().is_some()).then_some(path)
}

/// Stops watching the files of a fleet.
pub(crate) fn forget(home: &Home, fleet: FleetId) -> Result<(), ApiError> {
    update(home, |entries| entries.retain(|entry| entry.fleet != fleet.to_string()))
}

/// Returns whether the agent has joined with a token from this file, and so can start without it.
#[must_use]
pub fn has_served(home: &Home, path: &Path) -> bool {
    let (path, routes) = (std::path::absolute(path).unwrap_or_default(), routes::read(home));
    read(home).iter().any(|entry| entry.path == path && routes.contains_key(&entry.fleet))
}

/// The background task that watches the files.
pub(crate) struct Watcher {
    pub(crate) agent: AgentHandle,
    pub(crate) home: Home,
    /// The file that the environment names. Only this one may bring a token of a new fleet.
    pub(crate) environment: Option<PathBuf>,
    pub(crate) ephemeral: bool,
}

/// What a file held at the last look.
struct Seen {
    text: Zeroizing<String>,
    retry: Option<Mono>,
}

/// A file's inode, size and time of change; `None` if it is missing.
type Version = Option<(u64, u64, i64, i64)>;

/// The result of reading the watched files.
#[derive(Default)]
struct Contents {
    texts: BTreeMap<PathBuf, Zeroizing<String>>,
    /// The version of each file, and of the list of files.
    versions: Vec<(Version, PathBuf)>,
}

impl Watcher {
    /// Runs until the agent stops.
    pub(crate) async fn run(self, health: Arc<Health>, mut activity: watch::Receiver<()>) {
        let mut seen = BTreeMap::<PathBuf, Seen>::new();
        let mut versions = Vec::<(Version, PathBuf)>::new();
        let (mut next_read, mut quick_looks) = (self.agent.now().mono, LOOKS_AFTER_NEWS);
        loop {
            if quick_looks > 0 || LOCKED_OUT.iter().any(|code| health.holds(code)) {
                quick_looks = quick_looks.saturating_sub(1);
                tokio::time::sleep(INTERVAL).await;
            } else if clock::news_or_beat(&mut activity, IDLE_INTERVAL).await {
                quick_looks = LOOKS_AFTER_NEWS;
            }

            // Metadata is cheap to check, so the files are read only if they changed or are due.
            let now = self.agent.now().mono;
            if now < next_read && versions.iter().all(|(old, path)| *old == version(path)) {
                continue;
            }
            let (home, environment) = (self.home.clone(), self.environment.clone());
            let files = task::blocking(move || Ok(contents(&home, environment))).await;
            let files = files.unwrap_or_default();
            (versions, next_read) = (files.versions, now.after(REREAD));

            let mut before = std::mem::take(&mut seen);
            for (path, text) in files.texts {
                let old = before.remove(&path).filter(|old| old.text == text);
                let mut retry = old.as_ref().and_then(|old| old.retry);
                if old.is_none() || retry.is_some_and(|at| at <= now) {
                    let outcome = self.apply(&path, &text).await;
                    // A file is warned of once for each text, and not at every retry.
                    if let Err(error) = &outcome
                        && old.is_none()
                    {
                        let why = error.why.as_deref().unwrap_or_default();
                        warn!(path = %path.display(), %error, why, "ignoring the token file");
                    }
                    retry = outcome.is_err().then(|| now.after(RETRY));
                }
                next_read = retry.map_or(next_read, |at| at.min(next_read));
                seen.insert(path, Seen { text, retry });
            }
        }
    }

    async fn apply(&self, path: &Path, text: &str) -> Result<(), ApiError> {
        let startup::Credential::Token(token) = startup::Credential::parse(text)? else {
            return Ok(());
        };
        let fleet = token.ledger().id();
        if startup::has_left(&self.home, &token) || !routes::is_news(&self.home, &token) {
            return Ok(());
        }
        let entry = Entry { fleet: fleet.to_string(), path: path.into() };
        let is_known = startup::is_settled(&self.home, &token) && read(&self.home).contains(&entry);
        if !is_known && self.environment.as_deref() != Some(path) {
            info!(path = %path.display(), "ignoring a token of another fleet");
            return Ok(());
        }
        // A member that chose to be ephemeral stays so.
        let held = view::fetch(&self.agent, fleet).await?.and_then(|fleet| fleet.membership);
        let chose =
            held.is_some_and(|m| m.is_ephemeral() && m.invitation().ephemeral != Some(true));
        info!(path = %path.display(), "the token file has a new token");
        startup::join(&self.agent, &self.home, &token, self.ephemeral || chose).await?;
        if let Err(error) = remember(&self.home, &token, path) {
            warn!(%error, "cannot remember the token file");
        }
        Ok(())
    }
}

/// Reads the watched files that exist and are not empty.
fn contents(home: &Home, environment: Option<PathBuf>) -> Contents {
    let list = home.dir().join(FILE);
    // Each version is taken before the read, so that a write in between shows at the next look.
    let mut versions = vec![(version(&list), list)];
    let paths = read(home).into_iter().map(|entry| entry.path).chain(environment);
    let texts = paths.filter_map(|path| {
        versions.push((version(&path), path.clone()));
        let text = startup::read_secret(&watchable(&path)?).ok()?;
        Some((path, text))
    });
    let texts = texts.filter(|(_, text)| !text.trim().is_empty()).collect();
    Contents { texts, versions }
}

fn version(path: &Path) -> Version {
    let file = path.metadata().ok()?;
    Some((file.ino(), file.len(), file.ctime(), file.ctime_nsec()))
}
