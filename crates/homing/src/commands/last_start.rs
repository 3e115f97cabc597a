//! `daemon.json`: what the running daemon was started with.
//!
//! `homing restart` reads it to check the next start as that daemon would see it. If that start
//! fails all the same, a daemon with [`ROLLBACK`] in its environment returns to these settings.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use homing_api::ApiError;
use homing_api::agent::{ConfigValue, ConfigView, Info, Origin as ApiOrigin};
use homing_api::shown::HIDDEN;
use homing_home::config::variables::{RESTARTED, ROLLBACK};
use homing_home::config::{Layers, Origin, SavedFlags, Setting, outbound, replace_file};
use homing_home::home::Home;
use homing_http::Variables;
use serde::{Deserialize, Serialize};

use super::start::{EXPOSE, Flags};
use super::{config, launch, process};
use crate::output;
use crate::session::{Session, api_error};

/// Settings whose secret parts the daemon does not reveal, nor save if they come from a variable.
const REDACTED: [&str; 3] = ["registry.database", "audit.anchor.url", "otlp.headers"];
/// Holds the error of a restart in place for the command that asked for it.
const FAILURE_FILE: &str = "daemon.error";
/// A daemon answers requests shortly before it writes the file. An embedded node never writes it.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the node of this process has started.
static STARTED: AtomicBool = AtomicBool::new(false);

/// The circumstances of a successful start.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LastStart {
    pid: u32,
    /// The value of each key; empty if it is unset.
    settings: BTreeMap<String, String>,
    /// The keys that the daemon's own flags and environment decide.
    fixed: BTreeSet<String>,
    /// The proxy and certificate variables in the daemon's own environment.
    pub(super) variables: Variables,
    /// The key file, if a flag, variable or credential names it.
    pub(super) identity: Option<PathBuf>,
    /// The daemon's working directory.
    directory: Option<PathBuf>,
}

impl LastStart {
    /// Describes the start of this process, which was given `flags`.
    pub(super) fn of_process(home: &Home, layers: &Layers, flags: &Flags) -> Self {
        let (mut settings, mut fixed) = (BTreeMap::new(), BTreeSet::new());
        for setting in layers.settings() {
            let is_variable = matches!(setting.origin, Origin::Environment(_));
            if is_variable || flags.iter().any(|(key, _)| *key == setting.key) {
                fixed.insert(setting.key.to_owned());
            }
            if !is_variable || !REDACTED.contains(&setting.key) {
                settings.insert(setting.key.to_owned(), text(&setting));
            }
        }
        Self {
            pid: std::process::id(),
            settings,
            fixed,
            variables: Variables::of_process(),
            identity: home.names_identity().then(|| home.identity()),
            directory: std::env::current_dir().ok(),
        }
    }

    /// Describes the running daemon. It is asked if its file is missing or not yet written.
    pub(super) async fn of_daemon(session: &Session, daemon: &Info) -> Result<Self, ApiError> {
        let is_current = |start: &Self| start.pid == daemon.pid;
        if let Some(start) = Self::read(&session.home).filter(is_current) {
            return Ok(start);
        }
        let (mut settings, mut fixed) = (BTreeMap::new(), BTreeSet::new());
        for setting in session.client()?.config().await?.values {
            if matches!(setting.origin, ApiOrigin::Env | ApiOrigin::Flag) {
                fixed.insert(setting.key.clone());
            }
            if setting.value.is_null() || !is_redacted(&setting) {
                settings.insert(setting.key, config::plain(&setting.value));
            }
        }
        let environment = std::fs::read(process::file(daemon.pid, "environ")).unwrap_or_default();
        let environment = String::from_utf8_lossy(&environment);
        let variables = Variables::from_lookup(|name| {
            let mut entries = environment.split('\0');
            entries.find_map(|entry| Some(entry.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
        });
        let identity = Some(daemon.identity_file.clone().into());
        let directory = std::fs::read_link(process::file(daemon.pid, "cwd")).ok();
        Ok(Self { pid: daemon.pid, settings, fixed, variables, identity, directory })
    }

    /// Returns whether the running daemon has written the file, as only Homing's own program does.
    pub(super) async fn is_recorded(session: &Session, daemon: &Info) -> bool {
        Self::of_pid(&session.home, daemon.pid).await.is_some()
    }

    /// Waits briefly for the file of this process.
    async fn of_pid(home: &Home, pid: u32) -> Option<Self> {
        let recorded = async {
            loop {
                if let Some(last) = Self::read(home).filter(|last| last.pid == pid) {
                    return last;
                }
                tokio::time::sleep(launch::POLL_INTERVAL).await;
            }
        };
        tokio::time::timeout(RECORD_TIMEOUT, recorded).await.ok()
    }

    fn read(home: &Home) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(home.last_start()).ok()?).ok()
    }

    /// Writes the file with mode 0600. Without it, only the return to these settings is lost.
    pub(super) fn write(&self, home: &Home) {
        let json = serde_json::to_vec(self).unwrap_or_default();
        let _ = replace_file(&home.last_start(), &json);
    }

    /// Changes to the daemon's directory if it still exists, as its flags may hold relative paths.
    pub(super) fn enter_directory(&self) {
        if let Some(directory) = &self.directory {
            let _ = std::env::set_current_dir(directory);
        }
    }

    /// Records that the node of this process has started.
    pub(super) fn record(&self, home: &Home) {
        STARTED.store(true, Ordering::Relaxed);
        self.write(home);
    }

    /// Returns the settings that the daemon would have if it restarted in place.
    pub(super) fn layers_in_place(&self, home: &Home) -> Result<Layers, ApiError> {
        let mut layers = Layers::read(&home.config(), std::iter::empty()).map_err(api_error)?;
        SavedFlags::read(home).map_err(api_error)?.apply(&mut layers);
        for (key, value) in self.settings.iter().filter(|(key, _)| self.fixed.contains(*key)) {
            // A key that this version does not know has no effect on it.
            let _ = layers.flag(key, value);
        }
        Ok(layers)
    }

    /// Lists the keys that have another value in `layers`, with the values that they had.
    pub(super) fn differences(&self, layers: &Layers) -> Flags {
        let old = |setting: &Setting| {
            let old = self.settings.get(setting.key).filter(|old| **old != text(setting))?;
            Some((setting.key, old.clone()))
        };
        layers.settings().iter().filter_map(old).collect()
    }

    /// Returns the variables that the daemon uses: its own, completed by the saved ones.
    pub(super) fn effective_variables(&self, home: &Home) -> Result<Variables, ApiError> {
        Ok(self.variables.clone().or_saved(outbound::saved(home).map_err(api_error)?))
    }
}

/// Returns whether the daemon may have left something out of a value.
pub(super) fn is_redacted(setting: &ConfigValue) -> bool {
    // Declarations in full are one text, and the daemon's own are a list.
    let has_gap = setting.value.is_array() && config::plain(&setting.value).contains(HIDDEN);
    has_gap || REDACTED.contains(&setting.key.as_str())
}

/// Returns the running daemon's settings with its declarations in full, which its API hides.
pub(super) async fn running_config(session: &Session) -> Result<ConfigView, ApiError> {
    let client = session.client()?;
    let mut config = client.config().await?;
    let hidden = config.values.iter_mut().find(|it| it.key == EXPOSE && is_redacted(it));
    let Some(setting) = hidden else { return Ok(config) };
    let last = LastStart::of_pid(&session.home, client.info().await?.pid).await;
    if let Some(text) = last.and_then(|mut last| last.settings.remove(EXPOSE)) {
        setting.value = text.into();
    }
    Ok(config)
}

fn text(setting: &Setting) -> String {
    setting.value.as_ref().map_or_default(ToString::to_string)
}

/// Puts the settings of the last start on top of `layers`, if this process is to return to them.
pub(super) fn apply_rollback(home: &Home, layers: &mut Layers) -> Result<(), ApiError> {
    let last = std::env::var_os(ROLLBACK).and_then(|_| LastStart::read(home));
    for (key, value) in last.map_or_default(|last| last.differences(layers)) {
        layers.flag(key, &value).map_err(api_error)?;
    }
    Ok(())
}

/// Replaces this process with `program` and the same arguments. Returns only if that fails.
pub(super) fn restart_in_place(program: &Path, home: &Home) -> std::io::Error {
    let error = same_command(program).env(RESTARTED, home.dir()).exec();
    let Some(running) = process::own_image() else { return error };
    output::inform(&format!("warning: {}: {error}; keeping this version", program.display()));
    same_command(&running).env(RESTARTED, home.dir()).exec()
}

/// If a restart in place has failed with `error`, starts once more with the previous settings.
pub(crate) fn roll_back_in_place(error: &ApiError) {
    let home = std::env::var_os(RESTARTED).filter(|_| !STARTED.load(Ordering::Relaxed));
    let (Some(home), Ok(program)) = (home, launch::program()) else { return };
    let json = serde_json::to_vec(error).expect("errors serialise");
    let _ = replace_file(&Path::new(&home).join(FAILURE_FILE), &json);
    output::inform(&format!("warning: {}; returning to the previous settings", error.message));
    let _ = same_command(&program).env(ROLLBACK, "1").exec();
}

fn same_command(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.args(std::env::args_os().skip(1)).env_remove(RESTARTED).env_remove(ROLLBACK);
    command
}

/// Removes and returns the error with which a restart in place has failed.
pub(super) fn take_failure(home: &Home) -> Option<ApiError> {
    let path = home.dir().join(FAILURE_FILE);
    let json = std::fs::read(&path).ok()?;
    let _ = std::fs::remove_file(path);
    serde_json::from_slice(&json).ok()
}
