//! Notices damage to the database files while the daemon runs.
//!
//! SQLite keeps working from its cache and its open descriptors when a file is overwritten or
//! deleted, so without this the damage would first show at the next start.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use homing_os::{boxed, clock};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::health::Health;
use crate::store::{self, StoreError};

/// The shortest time between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(2);
/// The time between two looks while nobody asks for the health conditions.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after reading a file is this multiple of the time that it took.
const PAUSE_FACTOR: u32 = 500;

/// The open databases of a node.
pub struct DatabaseWatch {
    databases: Mutex<Vec<Database>>,
    health: Arc<Health>,
    asked: Notify,
}

struct Database {
    path: PathBuf,
    inode: u64,
    /// The largest size seen. Nothing that Homing does shrinks a database.
    bytes: u64,
    /// The modification time at the last integrity check.
    checked: Option<SystemTime>,
    /// The finding of that check.
    damage: Option<String>,
}

impl DatabaseWatch {
    /// Watches files that have just been opened.
    pub fn new(paths: impl Iterator<Item = PathBuf>, health: Arc<Health>) -> Arc<Self> {
        let database = |path: PathBuf| {
            let file = path.metadata().ok()?;
            Some(Database {
                path,
                inode: file.ino(),
                bytes: file.len(),
                checked: None,
                damage: None,
            })
        };
        let databases = Mutex::new(paths.filter_map(database).collect());
        Arc::new(Self { databases, health, asked: Notify::new() })
    }

    /// Updates the health condition without reading the files, and has them read soon.
    pub fn check_files(&self) {
        self.asked.notify_one();
        let problems: Vec<_> = self.databases().iter_mut().filter_map(Database::problem).collect();
        self.health.set("database_damaged", !problems.is_empty(), || problems.join("; "));
    }

    /// Checks the integrity of each file after it has changed.
    #[boxed]
    pub async fn run(self: Arc<Self>) {
        let mut pause = INTERVAL;
        loop {
            tokio::time::sleep(pause).await;
            let _ = tokio::time::timeout(IDLE_INTERVAL, self.asked.notified()).await;
            let (watch, started) = (self.clone(), clock::awake_since_boot());
            if self.databases().iter().any(Database::has_changed) {
                let _ = tokio::task::spawn_blocking(move || watch.check_pages()).await;
            }
            pause = INTERVAL.max(clock::awake_since_boot().since(started) * PAUSE_FACTOR);
        }
    }

    fn check_pages(&self) {
        let count = self.databases().len();
        for index in 0..count {
            let (path, modified) = match &self.databases()[index] {
                database if database.has_changed() => (database.path.clone(), database.modified()),
                _ => continue,
            };
            let error = store::verify_pages(&path).err().filter(|error| error.fault().is_none());
            let database = &mut self.databases()[index];
            database.checked = modified;
            database.damage = match error {
                Some(StoreError::Sqlite { source, .. }) => Some(source.to_string()),
                _ => None,
            };
        }
    }

    fn databases(&self) -> parking_lot::MutexGuard<'_, Vec<Database>> {
        self.databases.lock()
    }
}

impl Database {
    fn modified(&self) -> Option<SystemTime> {
        self.path.metadata().and_then(|file| file.modified()).ok()
    }

    fn has_changed(&self) -> bool {
        self.modified() != self.checked
    }

    fn problem(&mut self) -> Option<String> {
        let problem = match self.path.metadata() {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return None,
            Err(_) => "it was deleted, so changes are lost when the daemon stops",
            Ok(file) if file.ino() != self.inode => {
                "it was replaced while the daemon was running, so changes are not saved in it"
            }
            Ok(file) if file.len() < self.bytes => "it was truncated",
            Ok(file) => {
                self.bytes = file.len();
                self.damage.as_deref()?
            }
        };
        Some(format!("{}: {problem}", self.path.display()))
    }
}
