//! `--stop-with` and `--temporary`: ties a daemon, and its home, to the programs that use it.
//!
//! ```text
//! daemon.owners   one line for each process: its ID and its start time
//! temporary       marks a home that was empty when `--temporary` first used it
//! ```
//! `homing up` adds an owner before it looks for a daemon. A daemon whose last owner has ended
//! locks the list until it is gone, so no owner is added to a daemon that is about to stop. The
//! daemon watches the processes itself, so it also notices `kill -9`.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Seek, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::Args;
use homing_api::agent::Info;
use homing_api::{ApiError, Code};
use homing_home::home::{Home, HomeError, TEMPORARY_MARK as MARK};

use super::process::{self, Process, lacks_flag};
use crate::session::api_error;

/// How often a daemon checks its owners.
const CHECK_PERIOD: Duration = Duration::from_millis(if process::HAS_FILES { 250 } else { 1_000 });
const OWNERS: &str = "daemon.owners";

/// The flags that limit a daemon's life. They are never saved.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct OwnerFlags {
    /// Stop when this process ends. If several programs ask for that, stop after the last
    #[arg(long, value_name = "PID")]
    stop_with: Option<u32>,
    /// Delete the agent's directory when it stops; the directory must be new or empty
    #[arg(long, requires = "stop_with")]
    temporary: bool,
}

impl OwnerFlags {
    pub(super) fn to_flags(self) -> Vec<String> {
        let owner =
            self.stop_with.into_iter().flat_map(|pid| ["--stop-with".into(), pid.to_string()]);
        owner.chain(self.temporary.then(|| "--temporary".into())).collect()
    }

    /// Fails if the flags were given where they cannot apply, for the reason `why`.
    pub(super) fn refuse(self, why: &str) -> Result<(), ApiError> {
        if self.stop_with.is_none() {
            return Ok(());
        }
        Err(ApiError::new(Code::Usage, "--stop-with cannot be used here")
            .why(why)
            .hint("omit it, or run a second agent: homing up --home DIR --stop-with PID"))
    }

    /// Describes how the running daemon differs from what the flags ask for.
    pub(super) fn difference(self, daemon: &Info) -> Option<String> {
        (self.stop_with.is_some() && lacks_flag(daemon, "--stop-with"))
            .then(|| "it does not stop with a program".to_owned())
    }

    /// Adds the owner to the home's list, and returns whether it is new there.
    pub(super) fn register(self, home: &Home) -> Result<bool, ApiError> {
        let Some(pid) = self.stop_with else { return Ok(false) };
        let owner =
            Process::find(pid).map_err(unusable(process::file(pid, "stat")))?.ok_or_else(|| {
                ApiError::new(Code::NotFound, format!("process {pid} is not running"))
                    .hint("give --stop-with the ID of a running process, such as $$ in a shell")
            })?;

        let lock = || {
            home.ensure().map_err(api_error)?;
            if self.temporary {
                mark(home.dir())?;
            }
            Ok::<_, ApiError>(OwnerList::lock(home.dir()))
        };
        let list = match lock()? {
            // A stopping daemon has just deleted its home.
            Err(error) if error.kind() == ErrorKind::NotFound => lock()?,
            list => list,
        };

        let add = |mut list: OwnerList| {
            let mut owners = running_owners(home.dir())?;
            let is_new = !owners.contains(&owner);
            owners.extend(is_new.then_some(owner));
            list.write(&owners).map(|()| is_new)
        };
        list.and_then(add).map_err(unusable(home.dir().join(OWNERS)))
    }

    /// Undoes [`Self::register`] after a failed start, as far as that is possible.
    pub(super) fn unregister(self, home: &Home) {
        let Ok(mut list) = OwnerList::lock(home.dir()) else { return };
        let Ok(mut owners) = running_owners(home.dir()) else { return };
        owners.retain(|owner| Some(owner.pid) != self.stop_with);
        // A daemon that is running without other owners now stops, and cleans up by itself.
        if list.write(&owners).is_ok() && owners.is_empty() && home.holder().is_none() {
            self.delete(home.dir());
        }
    }

    /// Passes a daemon's owners on to its replacement. Its home is kept while the result lives.
    pub(super) fn inherit(
        &mut self,
        home: &Home,
        daemon: Option<&Info>,
    ) -> Result<Option<File>, ApiError> {
        let is_tied = daemon.is_some_and(|daemon| !lacks_flag(daemon, "--stop-with"));
        if !is_tied && daemon.is_some_and(|daemon| lacks_flag(daemon, "--detached")) {
            self.refuse("a foreground daemon keeps the flags that it was started with")?;
        }
        if is_tied && self.stop_with.is_none() {
            let owners = running_owners(home.dir()).unwrap_or_default();
            self.stop_with = Some(owners.first().map_or(std::process::id(), |owner| owner.pid));
        }
        self.register(home)?;
        self.temporary = self.stop_with.is_some() && home.is_temporary();
        Ok(File::open(home.dir().join(MARK)).ok().filter(|mark| mark.lock_shared().is_ok()))
    }

    /// Deletes a temporary home, unless a restart needs it or a new daemon runs at its path.
    fn delete(self, dir: &Path) {
        let is_unused = self.temporary && Home::at(dir).holder().is_none();
        if is_unused && File::open(dir.join(MARK)).is_ok_and(|mark| mark.try_lock().is_ok()) {
            // Moving it aside first keeps another start from finding half a home.
            let aside = dir.with_added_extension(format!("deleted-{}", std::process::id()));
            let _ = fs::remove_dir_all(fs::rename(dir, &aside).map_or(dir, |()| &aside));
        }
    }
}

/// A daemon's watch over its owners.
#[derive(Clone, Debug)]
pub(super) struct OwnerWatch {
    flags: OwnerFlags,
    dir: PathBuf,
    /// Held from the decision to stop until the daemon is gone.
    list: Arc<OnceLock<OwnerList>>,
}

impl OwnerWatch {
    pub(super) fn new(flags: OwnerFlags, home: &Home) -> Self {
        Self { flags, dir: home.dir().to_owned(), list: Arc::default() }
    }

    /// Starts watching, once the daemon is running.
    pub(super) fn start(&self) {
        if !self.flags.temporary {
            // From now on the home may hold things that nobody agreed to lose.
            let _ = fs::remove_file(self.dir.join(MARK));
        }
        if self.flags.stop_with.is_some() {
            tokio::spawn(self.clone().stop_after_owners());
        }
    }

    /// Deletes a temporary home after the daemon has stopped.
    pub(super) fn finish(&self) {
        if self.flags.temporary {
            let _list = self.list.get().is_none().then(|| OwnerList::lock(&self.dir));
            self.flags.delete(&self.dir);
        }
    }

    async fn stop_after_owners(self) {
        while !self.is_abandoned() {
            tokio::time::sleep(CHECK_PERIOD).await;
        }
        tracing::info!("every process named by --stop-with has ended");
        // Unlike the local API, a signal still works if somebody has deleted the home.
        let _ = nix::sys::signal::raise(nix::sys::signal::SIGTERM);
    }

    /// Returns whether all owners have ended, and if so keeps others from being added.
    fn is_abandoned(&self) -> bool {
        let is_empty = || running_owners(&self.dir).is_ok_and(|owners| owners.is_empty());
        if !is_empty() {
            return false;
        }
        match OwnerList::lock(&self.dir) {
            Ok(list) => is_empty() && self.list.set(list).is_ok(),
            Err(error) => error.kind() == ErrorKind::NotFound,
        }
    }
}

/// Marks a home as temporary, unless it already has files that would be lost.
fn mark(dir: &Path) -> Result<(), ApiError> {
    let is_empty = fs::read_dir(dir).map_err(unusable(dir.into()))?.next().is_none();
    if is_empty || dir.join(MARK).exists() {
        return fs::write(dir.join(MARK), "").map_err(unusable(dir.into()));
    }
    Err(ApiError::new(Code::AlreadyExists, format!("{} is not empty", dir.display()))
        .why("--temporary would delete the files in it")
        .hint("choose a new directory with --home DIR, or omit --temporary"))
}

fn unusable(path: PathBuf) -> impl FnOnce(io::Error) -> ApiError {
    |source| api_error(HomeError::Directory { path, source })
}

/// The locked list of a home's owners.
#[derive(Debug)]
struct OwnerList(File);

impl OwnerList {
    /// Waits for the lock. `NotFound` means that the home has been deleted.
    fn lock(dir: &Path) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        let file = options.write(true).create(true).mode(0o600).open(dir.join(OWNERS))?;
        file.lock()?;
        if file.metadata()?.nlink() == 0 {
            return Err(ErrorKind::NotFound.into());
        }
        Ok(Self(file))
    }

    fn write(&mut self, owners: &[Process]) -> io::Result<()> {
        let text: String = owners.iter().map(|owner| format!("{owner}\n")).collect();
        self.0.rewind()?;
        self.0.write_all(text.as_bytes())?;
        self.0.set_len(text.len() as u64)
    }
}

/// Lists the owners that are still running. Without the lock, the list may be incomplete.
fn running_owners(dir: &Path) -> io::Result<Vec<Process>> {
    let list = match fs::read_to_string(dir.join(OWNERS)) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        list => list?,
    };
    let mut owners = Vec::new();
    for line in list.lines() {
        let Some(pid) = line.split(' ').next().and_then(|pid| pid.parse().ok()) else { continue };
        owners.extend(Process::find(pid)?.filter(|process| process.to_string() == line));
    }
    Ok(owners)
}
