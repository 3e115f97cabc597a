//! Opens a log for writing and provides the handle to its threads.

use std::fs::{DirBuilder, OpenOptions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, SyncSender};
use std::thread::JoinHandle;

use homing_core::audit::note::KeyType;
use homing_core::audit::{
    Fact, Hash, NoteKey, NoteSigner, PURPOSE_LOG, SignedEntry, SignedNote, UnverifiedEntry, origin,
};
use homing_types::derived::Delegation;
use homing_types::{IdentityKey, Wall};
use nix::fcntl::{Flock, FlockArg};

use crate::admission;
use crate::error::{LogError, io_error};
use crate::job::{Ack, Job, Payload, Reply};
use crate::limits::{BATCH_JOB_ENTRIES_MAX, BATCHES_WAITING_MAX, JOBS_MAX, LOG_BYTES_MAX};
use crate::pending::{Pending, TimedFact};
use crate::recovery::recover;
use crate::retry::Retry;
use crate::tiler::Tiler;
use crate::wal;
use crate::writer::{Gate, Writer};

/// Options for [`Log::open`].
pub struct Options {
    /// Whether facts stay pending until [`Log::release`]. An empty log ignores this.
    pub held: bool,
    /// Whether the facts of an empty log stay pending until [`Log::begin`].
    pub awaits_first: bool,
    /// The maximum size of the log on disk.
    pub bytes_max: u64,
    /// Called by the writer's thread after every commit, with the newest checkpoint.
    pub on_commit: Box<dyn Fn(&SignedNote) + Send>,
}

impl Default for Options {
    fn default() -> Self {
        let on_commit = Box::new(|_: &SignedNote| {});
        Self { held: false, awaits_first: false, bytes_max: LOG_BYTES_MAX, on_commit }
    }
}

/// The keys of one log.
#[derive(Clone, Debug)]
pub struct LogKeys {
    pub(crate) signer: NoteSigner,
    pub(crate) delegation: Delegation,
}

impl LogKeys {
    /// Derives the keys of the log that `identity` created at `begun`.
    #[must_use]
    pub fn new(identity: &IdentityKey, begun: Wall) -> Self {
        let origin = origin(&identity.node_id(), begun);
        let secret = identity.derive(PURPOSE_LOG);
        let signer = NoteSigner::new(&origin, KeyType::Ed25519, secret);
        let signer = signer.expect("an origin has no white space and no plus");
        let key = signer.key().key;
        Self { delegation: identity.delegate(key, PURPOSE_LOG, &origin, begun), signer }
    }

    /// Returns the public key; its name is the log's origin.
    #[must_use]
    pub fn key(&self) -> &NoteKey {
        self.signer.key()
    }

    /// Returns the identity's delegation of the key.
    #[must_use]
    pub fn delegation(&self) -> &Delegation {
        &self.delegation
    }
}

/// An open log. Dropping it flushes queued requests.
pub struct Log {
    jobs: SyncSender<Job>,
    threads: Vec<JoinHandle<()>>,
    /// The retry states of the writer and the tiler.
    retries: [Retry; 2],
    dir: PathBuf,
    keys: LogKeys,
    head: SignedNote,
    _lock: Flock<std::fs::File>,
}

impl Log {
    /// Opens or creates the log in `dir` and recovers it to its last complete frame.
    ///
    /// # Errors
    /// [`LogError::Locked`], [`LogError::Foreign`], [`LogError::Damaged`], [`LogError::Io`].
    pub fn open(
        dir: &Path,
        identity: &IdentityKey,
        now: Wall,
        options: Options,
    ) -> Result<Self, LogError> {
        // Recovery may remove files, so the lock comes first.
        let lock = prepare(dir)?;
        let keys = keys_of(dir, identity, now)?;
        let recovered = recover(dir, &keys.signer)?;
        let pending = Pending::open(dir, &recovered.noted).map_err(io_error(dir))?;
        let held = if recovered.edges.size() > 0 { options.held } else { options.awaits_first };

        let retries = [Retry::default(), Retry::default()];
        let writer = Writer {
            dir: dir.to_path_buf(),
            identity: identity.clone(),
            signer: keys.signer.clone(),
            origin: Hash::digest(keys.key().name.as_bytes()),
            segment: recovered.segment,
            retry: retries[0].clone(),
            bytes: None,
            bytes_max: options.bytes_max,
            edges: recovered.edges,
            chains: recovered.chains,
            tail: recovered.tail,
            head: recovered.head.clone(),
            tiler: Tiler::start(dir, recovered.work, retries[1].clone()).map_err(io_error(dir))?,
            pending,
            gate: Gate::Held,
            on_commit: options.on_commit,
        };

        // Both queues are bounded, so a slow disk holds up the callers instead of filling the
        // memory.
        let (jobs, queue) = mpsc::sync_channel(JOBS_MAX);
        let (admitted, ready) = mpsc::sync_channel(BATCHES_WAITING_MAX);
        let name = |name: &str| std::thread::Builder::new().name(name.into());
        let admits = name("audit-admission").spawn(move || admission::run(&queue, &admitted));
        let writes = name("audit-log").spawn(move || writer.run(&ready));
        let threads = vec![admits.map_err(io_error(dir))?, writes.map_err(io_error(dir))?];

        let (dir, head) = (dir.to_path_buf(), recovered.head);
        let log = Self { jobs, threads, retries, dir, keys, head, _lock: lock };
        if !held {
            log.release();
        }
        Ok(log)
    }

    /// Returns the keys of the log.
    #[must_use]
    pub fn keys(&self) -> &LogKeys {
        &self.keys
    }

    /// Returns the directory of the log.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the checkpoint at which the log was opened.
    #[must_use]
    pub fn opened_at(&self) -> &SignedNote {
        &self.head
    }

    /// Returns the write error that is being retried, if any. Appends queue up until it clears.
    #[must_use]
    pub fn write_error(&self) -> Option<String> {
        self.retries.iter().find_map(Retry::error)
    }

    /// Signs and appends a fact. The writer thread calls `reply` once it is durable.
    pub fn record(
        &self,
        time: Wall,
        fact: Fact,
        reply: impl FnOnce(Result<Ack, LogError>) + Send + 'static,
    ) {
        self.send(Payload::Facts(vec![TimedFact { time, fact }]), Box::new(reply));
    }

    /// Verifies entries and appends them atomically.
    pub fn append(
        &self,
        entries: Vec<UnverifiedEntry>,
        reply: impl FnOnce(Result<Ack, LogError>) + Send + 'static,
    ) {
        self.send(Payload::Unverified(entries), Box::new(reply));
    }

    /// Appends verified entries atomically.
    pub fn append_verified(
        &self,
        entries: Vec<SignedEntry>,
        reply: impl FnOnce(Result<Ack, LogError>) + Send + 'static,
    ) {
        self.send(Payload::Verified(entries), Box::new(reply));
    }

    fn send(&self, what: Payload, reply: Reply) {
        let (got, max) = (what.len(), BATCH_JOB_ENTRIES_MAX);
        if got > max {
            return reply(Err(LogError::TooMany { got, max }));
        }
        if let Err(mpsc::SendError(Job::Append { reply, .. })) =
            self.jobs.send(Job::Append { what, reply })
        {
            reply(Err(LogError::Failed { why: "the writer thread has exited".into() }));
        }
    }

    /// Allows signing, once no witness has reported a longer history.
    pub fn release(&self) {
        let _ = self.jobs.send(Job::Release);
    }

    /// Logs `first` as the first entry of an empty log, followed by the pending facts.
    pub fn begin(&self, time: Wall, first: Fact) {
        let _ = self.jobs.send(Job::Begin(Box::new(TimedFact { time, fact: first })));
    }

    /// Stops signing because a witness has seen a different history. Facts stay pending.
    pub fn refuse(&self, why: String) {
        let _ = self.jobs.send(Job::Refuse(why));
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.retries.iter().for_each(Retry::close);
        let _ = self.jobs.send(Job::Stop);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

pub(crate) fn prepare(dir: &Path) -> Result<Flock<std::fs::File>, LogError> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(dir.join("wal"));
    made.map_err(io_error(dir))?;
    let mut options = OpenOptions::new();
    let file = options.write(true).create(true).truncate(false).mode(0o600).open(dir.join("lock"));
    let file = file.map_err(io_error(dir))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|_| LogError::Locked { dir: dir.to_path_buf() })
}

/// Loads the keys of the existing log, or creates them.
fn keys_of(dir: &Path, identity: &IdentityKey, now: Wall) -> Result<LogKeys, LogError> {
    let path = dir.join("key");
    match std::fs::read_to_string(&path) {
        Ok(text) => {
            let foreign = || LogError::Foreign { dir: dir.to_path_buf() };
            let key: NoteKey = text.trim_end().parse().map_err(|_| foreign())?;
            let begun = key.name.rsplit('/').next().and_then(|ms| ms.parse().ok());
            let keys = LogKeys::new(identity, Wall(begun.ok_or_else(foreign)?));
            if *keys.key() == key { Ok(keys) } else { Err(foreign()) }
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let keys = LogKeys::new(identity, now);
            let io = io_error(dir);
            wal::replace(&dir.join("delegation"), keys.delegation.bytes())
                .and_then(|()| wal::replace(&path, format!("{}\n", keys.key()).as_bytes()))
                .map_err(io)?;
            Ok(keys)
        }
        Err(error) => Err(io_error(dir)(error)),
    }
}
