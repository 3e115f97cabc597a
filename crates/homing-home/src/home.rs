//! The agent's home directory (`$HOMING_HOME`) and the lock that limits it to one daemon.
//!
//! ```text
//! identity.json   the key: the root, or a working key
//! issued/         the latest public certificate that `homing key` has signed for each identity
//! key-epoch       the epoch of a theft that a working key was issued without
//! key-backed-up   the fingerprints of the keys in the last backup
//! origin.json     when the database began, and whether the key began with it
//! .start-N        shows whether a backup has been copied over the home
//! config.toml     settings
//! up.toml         flags saved by `homing up`
//! public-notice   what the user has been told about the public relays
//! proxy.json      proxy and certificate variables saved by `homing up`
//! missing.json    what the agent offered on its previous host and lacks here
//! daemon.json     the settings of the latest start, to return to if a restart fails
//! registry.db     the registry role's entities
//! card.json       the published agent card
//! services.json   exposed services
//! protocols.json  which of them speak MCP or A2A
//! sources.json    which of them come from a flag or a setting
//! staged.json     what `--expose` asks the next start to change in them
//! tasks.jsonl     which caller owns each of their MCP and A2A tasks
//! homing.db       the agent's record, trust, names and peers
//! audit/          the audit log
//! audit-earlier/  the audit logs of earlier hosts, and from before a theft of the key
//! audit-copies/   other agents' audit logs, on a log keeper or an administrator
//! audit-versions/ the audit entries about kept references
//! homing.sock     the local API, unless HOMING_SOCKET is set
//! daemon.log      the log, as JSON lines
//! daemon.pid      the daemon's process ID and lock
//! daemon.running  present from a start until a clean stop
//! daemon.owners   the processes that the daemon stops with, if any
//! restart.lock    held during a restart; `homing down` removes it to cancel that
//! restart.queue   the same for `homing restart` commands, which take turns
//! shown.json      the requests that `homing pending` has shown
//! ```
//! The kernel releases the `flock` when the process exits, so it is never stale. A stale socket is
//! removed only under the lock. A directory named `.homing` is restricted to mode 0700. Others keep
//! their mode, but private files are always 0600.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use homing_os::own_file::OwnFile;
use nix::fcntl::{Flock, FlockArg};

/// The size of `sun_path`, minus the terminating NUL.
pub const SOCKET_PATH_BYTES_MAX: usize = homing_api::client::SOCKET_PATH_BYTES_MAX;
/// The file that marks a home which is deleted when its daemon stops.
pub const TEMPORARY_MARK: &str = "temporary";

/// [`Home::holder`] takes the lock for an instant, so a starting daemon has to retry.
const LOCK_RETRIES: u32 = 10;
const LOCK_RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(10);

/// The files of one agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Home {
    dir: PathBuf,
    identity: Option<PathBuf>,
    socket: Option<PathBuf>,
}

impl Home {
    /// The folder of the header files that `mcp import` writes.
    pub const IMPORTED_HEADERS: &str = "imported-headers";

    /// Uses `dir` as the home directory.
    #[must_use]
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into(), identity: None, socket: None }
    }

    /// Locates the home directory from `flag`, `HOMING_HOME` or `~/.homing`, in that order, and
    /// applies `HOMING_IDENTITY` and `HOMING_SOCKET`.
    ///
    /// # Errors
    /// [`HomeError::Unknown`] if neither is given and the user has no home directory.
    pub fn locate(flag: Option<PathBuf>) -> Result<Self, HomeError> {
        let set = |name| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
        let dir = flag.or_else(|| set("HOMING_HOME"));
        // A boot script has no `HOME`, so this also asks the user database.
        let dir = dir.or_else(|| Some(std::env::home_dir()?.join(".homing")));
        let dir = std::path::absolute(dir.ok_or(HomeError::Unknown)?)
            .map_err(|source| HomeError::Directory { path: PathBuf::from("."), source })?;
        // The daemon may have a different working directory.
        let identity =
            set("HOMING_IDENTITY").map(|file| std::path::absolute(&file).unwrap_or(file));
        Ok(Self { dir, identity, socket: set("HOMING_SOCKET") })
    }

    /// Returns whether this is not the user's default home, and that one has an agent too.
    #[must_use]
    pub fn is_beside_default(&self) -> bool {
        let identity = |dir: &Path| dir.join("identity.json").canonicalize().ok();
        let default = std::env::home_dir().and_then(|dir| identity(&dir.join(".homing")));
        default.is_some() && default != identity(&self.dir)
    }

    /// Returns the path of the file with the port that the gateway had at its first start.
    #[must_use]
    pub fn gateway_port(&self) -> PathBuf {
        self.dir.join("gateway.port")
    }

    /// Returns whether the directory is deleted when its daemon stops.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.dir.join(TEMPORARY_MARK).exists()
    }

    /// Returns the path of the file that lists the keys in the last backup.
    #[must_use]
    pub fn backup_mark(&self) -> PathBuf {
        self.dir.join("key-backed-up")
    }

    /// Overrides the path of the identity file.
    #[must_use]
    pub fn with_identity(self, path: impl Into<PathBuf>) -> Self {
        Self { identity: Some(path.into()), ..self }
    }

    /// Overrides the path of the socket.
    #[must_use]
    pub fn with_socket(self, path: impl Into<PathBuf>) -> Self {
        Self { socket: Some(path.into()), ..self }
    }

    /// Returns the path of the home directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of the identity file.
    #[must_use]
    pub fn identity(&self) -> PathBuf {
        self.identity.clone().unwrap_or_else(|| self.dir.join("identity.json"))
    }

    /// Returns whether the path of the identity file was overridden.
    #[must_use]
    pub fn names_identity(&self) -> bool {
        self.identity.is_some()
    }

    /// Returns the path of the configuration file.
    #[must_use]
    pub fn config(&self) -> PathBuf {
        self.dir.join("config.toml")
    }

    /// Returns the path of the flags saved by `homing up`.
    #[must_use]
    pub fn saved_flags(&self) -> PathBuf {
        self.dir.join("up.toml")
    }

    /// Returns the path of the proxy and certificate variables saved by `homing up`.
    #[must_use]
    pub fn saved_variables(&self) -> PathBuf {
        self.dir.join("proxy.json")
    }

    /// Returns the path of the settings that the latest daemon started with.
    #[must_use]
    pub fn last_start(&self) -> PathBuf {
        self.dir.join("daemon.json")
    }

    /// Returns the path of the published agent card.
    #[must_use]
    pub fn card(&self) -> PathBuf {
        self.dir.join("card.json")
    }

    /// Returns the path of the list of exposed services.
    #[must_use]
    pub fn services(&self) -> PathBuf {
        self.dir.join("services.json")
    }

    /// Returns the path of the list of saved forwards.
    #[must_use]
    pub fn forwards(&self) -> PathBuf {
        self.dir.join("forwards.json")
    }

    /// Returns the path of the changes to the services that wait for the next start.
    pub fn staged_services(&self) -> PathBuf {
        self.dir.join("staged.json")
    }

    /// Returns the list of what the agent offered on its previous host and lacks here.
    pub fn missing(&self) -> PathBuf {
        self.dir.join("missing.json")
    }

    /// Returns the list of which caller owns each MCP and A2A task.
    pub fn task_owners(&self) -> PathBuf {
        self.dir.join("tasks.jsonl")
    }

    /// Returns the path of the agent's database.
    #[must_use]
    pub fn database(&self) -> PathBuf {
        self.dir.join("homing.db")
    }

    /// Returns the path of the registry's database.
    #[must_use]
    pub fn registry(&self) -> PathBuf {
        self.dir.join("registry.db")
    }

    /// Returns the directory of the audit log.
    #[must_use]
    pub fn audit(&self) -> PathBuf {
        self.dir.join("audit")
    }

    /// Returns the directory of the logs that this node keeps for others.
    #[must_use]
    pub fn audit_copies(&self) -> PathBuf {
        self.dir.join("audit-copies")
    }

    /// Returns the path of the daemon's log.
    #[must_use]
    pub fn log(&self) -> PathBuf {
        self.dir.join("daemon.log")
    }

    /// Returns the path of the PID file, which is also the lock.
    #[must_use]
    pub fn pid(&self) -> PathBuf {
        self.dir.join("daemon.pid")
    }

    /// Returns the path of the local API's socket.
    ///
    /// # Errors
    /// [`HomeError::SocketPath`] if the path exceeds the kernel's limit.
    pub fn socket(&self) -> Result<PathBuf, HomeError> {
        let path = self.socket.clone().unwrap_or_else(|| self.dir.join("homing.sock"));
        match path.as_os_str().len() {
            0..=SOCKET_PATH_BYTES_MAX => Ok(path),
            bytes => Err(HomeError::SocketPath { path, bytes }),
        }
    }

    /// Creates the directory with mode 0700, or restricts an existing `.homing` that we own.
    ///
    /// # Errors
    /// [`HomeError::Directory`] if it cannot be created or is not a directory.
    pub fn ensure(&self) -> Result<(), HomeError> {
        let failed = |source| HomeError::Directory { path: self.dir.clone(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir).map_err(failed)?;
        if self.dir.file_name().is_some_and(|name| name == ".homing") {
            tighten(&self.dir, 0o700).map_err(failed)?;
        }
        Ok(())
    }

    /// Locks the home directory until the returned guard is dropped.
    ///
    /// # Errors
    /// [`HomeError::Running`] if another process holds the lock.
    pub fn lock(&self) -> Result<HomeLock, HomeError> {
        let path = self.pid();
        let failed = |source| HomeError::Directory { path: path.clone(), source };

        // The file is not truncated, because it may hold the process ID of a running daemon.
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(&path)
            .map_err(failed)?;

        // A command that only looks for the daemon holds the lock for an instant.
        let mut locked = Flock::lock(file, FlockArg::LockExclusiveNonblock);
        for _ in 0..LOCK_RETRIES {
            locked = locked.or_else(|(file, _)| {
                std::thread::sleep(LOCK_RETRY_DELAY);
                Flock::lock(file, FlockArg::LockExclusiveNonblock)
            });
        }

        match locked {
            Ok(mut file) => {
                write_pid(&mut file).map_err(failed)?;
                Ok(HomeLock { _file: file, running: self.dir.join("daemon.running"), mark: None })
            }
            Err((file, nix::errno::Errno::EWOULDBLOCK)) => {
                Err(HomeError::Running { dir: self.dir.clone(), pid: read_pid(file) })
            }
            Err((_, errno)) => Err(failed(errno.into())),
        }
    }

    /// Returns the process that holds the lock, if any. `Some(None)` means that its ID is unknown.
    #[must_use]
    pub fn holder(&self) -> Option<Option<u32>> {
        let file = File::open(self.pid()).ok()?;
        match Flock::lock(file, FlockArg::LockSharedNonblock) {
            Ok(_) => None,
            Err((file, _)) => Some(read_pid(file)),
        }
    }
}

/// Restricts a database and its `-wal` and `-shm` files to their owner. SQLite creates those files
/// with the database's mode.
pub fn private_database(path: &Path) -> io::Result<()> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    for end in ["", "-wal", "-shm"] {
        let mut file = path.as_os_str().to_owned();
        file.push(end);
        match tighten(Path::new(&file), 0o600) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            done => done?,
        }
    }
    Ok(())
}

/// Removes group and world access from `path` if we own it.
fn tighten(path: &Path, mode: u32) -> io::Result<()> {
    let found = std::fs::metadata(path)?;
    let ours = found.uid() == nix::unistd::geteuid().as_raw();
    match ours && found.mode() & 0o077 != 0 {
        true => std::fs::set_permissions(path, Permissions::from_mode(mode)),
        false => Ok(()),
    }
}

/// An exclusive lock on a home directory.
#[derive(Debug)]
pub struct HomeLock {
    _file: Flock<File>,
    /// The file that outlasts a crash. The process ID cannot serve, because it outlasts any stop.
    running: PathBuf,
    /// That file, once the run has begun.
    mark: Option<OwnFile>,
}

impl HomeLock {
    /// Marks the home as running, and warns if the previous run has left its mark.
    pub fn begin_run(self) -> Self {
        let mark = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.running);
        if mark.is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists) {
            tracing::warn!(
                "the previous run ended without a clean stop: it crashed, was killed or lost power"
            );
        }
        Self { mark: OwnFile::at(&self.running).ok(), ..self }
    }

    /// Removes the mark, and releases the lock.
    pub fn end_run(self) {
        if let Some(mark) = &self.mark {
            mark.remove();
        }
    }
}

fn write_pid(file: &mut File) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    writeln!(file, "{}", std::process::id())
}

fn read_pid(mut file: File) -> Option<u32> {
    let mut text = String::new();
    file.rewind().and_then(|()| file.read_to_string(&mut text)).ok()?;
    text.trim().parse().ok()
}

/// The reason a home is unusable.
#[derive(Debug, thiserror::Error)]
pub enum HomeError {
    /// Neither `HOMING_HOME` nor `HOME` is set.
    #[error("neither HOMING_HOME nor HOME is set")]
    Unknown,
    /// The directory cannot be created or used.
    #[error("cannot use {path}")]
    Directory {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// Another daemon is using the directory.
    #[error("a daemon is already running in {dir}")]
    Running {
        /// The home directory.
        dir: PathBuf,
        /// Its process id, if it could be read.
        pid: Option<u32>,
    },
    /// The socket path exceeds the kernel's limit.
    #[error("the socket path {path} is {bytes} bytes long; the limit is {SOCKET_PATH_BYTES_MAX}")]
    SocketPath {
        /// The affected path.
        path: PathBuf,
        /// The length of the path.
        bytes: usize,
    },
}
