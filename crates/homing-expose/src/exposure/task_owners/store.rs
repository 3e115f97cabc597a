//! Keeps the table of owners in `tasks.jsonl`, with one claim to a line.
//!
//! No response waits for the disk. A claim that a crash loses is made again at the task's next use.

use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::mem::{replace, take};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use homing_os::disk::replace_file;
use parking_lot::Mutex;
use tracing::warn;

use super::limits::{FILE_BYTES_MAX, LINES_MAX};
use super::table::{Claim, Table};

/// The owners of the tasks of all services.
pub(crate) struct TaskOwners {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    table: Table,
    unsaved: Vec<Arc<Claim>>,
    /// How many more lines may be appended. At 0, the file is written afresh. That is so at first
    /// and after a failure, when it may end in half a line.
    room: usize,
    is_changed: bool,
    is_saving: bool,
    has_failed: bool,
}

impl TaskOwners {
    /// Reads the file, and skips damaged lines.
    pub(crate) fn load(path: PathBuf) -> Arc<Self> {
        let mut state = State::default();
        match File::open(&path) {
            Ok(file) => {
                let lines = BufReader::new(file.take(FILE_BYTES_MAX)).split(b'\n');
                for line in lines.map_while(Result::ok) {
                    if let Ok(claim) = serde_json::from_slice::<Claim>(&line) {
                        state.table.insert(&Arc::new(claim));
                    }
                }
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => warn!(path = %path.display(), %error, "cannot read the owners of tasks"),
        }
        Arc::new(Self { path, state: Mutex::new(state) })
    }

    pub(super) fn folder(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    pub(super) fn ask<T>(&self, question: impl FnOnce(&Table) -> T) -> T {
        question(&self.state.lock().table)
    }

    pub(super) fn insert(self: &Arc<Self>, claim: Claim) {
        let claim = Arc::new(claim);
        let mut state = self.state.lock();
        if !state.table.insert(&claim) {
            return;
        }
        if state.room > 0 {
            state.room -= 1;
            state.unsaved.push(claim);
        }
        state.is_changed = true;
        if !replace(&mut state.is_saving, true) {
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.save());
        }
    }

    fn save(&self) {
        while let Some((claims, is_whole)) = self.next_write() {
            let written = self.write(&claims, is_whole);
            let mut state = self.state.lock();
            let had_failed = replace(&mut state.has_failed, written.is_err());
            if let Err(error) = written {
                state.room = 0;
                state.is_changed |= !is_whole;
                if !had_failed {
                    warn!(path = %self.path.display(), %error, "cannot save the owners of tasks");
                }
            }
        }
    }

    /// Returns the claims to write, and whether they replace the file.
    fn next_write(&self) -> Option<(Vec<Arc<Claim>>, bool)> {
        let mut state = self.state.lock();
        state.is_saving = take(&mut state.is_changed);
        if !state.is_saving {
            return None;
        }
        let unsaved = take(&mut state.unsaved);
        if state.room > 0 {
            return Some((unsaved, false));
        }
        let all = state.table.all();
        state.room = LINES_MAX - all.len();
        Some((all, true))
    }

    fn write(&self, claims: &[Arc<Claim>], is_whole: bool) -> io::Result<()> {
        let mut lines = Vec::new();
        for claim in claims {
            serde_json::to_writer(&mut lines, &**claim)?;
            lines.push(b'\n');
        }
        if is_whole {
            return replace_file(&self.path, &lines);
        }
        OpenOptions::new().append(true).open(&self.path)?.write_all(&lines)
    }
}

impl std::fmt::Debug for TaskOwners {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TaskOwners").finish_non_exhaustive()
    }
}
