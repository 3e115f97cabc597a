//! Keeps the logs of a failed test's daemons in `target/logs/failed/TEST`.
//!
//! A test may delete a home long before it fails, as when an agent moves. The logs therefore wait
//! in memory until the test's thread ends. The thread's name is taken for the test's.

use std::cell::RefCell;
use std::ffi::OsString;
use std::path::Path;
use std::{env, fs, io, thread};

/// The variable that sets a daemon's log level.
pub const LEVEL_VARIABLE: &str = "HOMING_LOG_LEVEL";

thread_local! {
    static COLLECTED: RefCell<Collected> = RefCell::default();
}

#[derive(Default)]
struct Collected {
    /// File names with their contents.
    logs: Vec<(String, Vec<u8>)>,
    /// How many of them are on disk.
    written: usize,
}

/// Returns the level for a test's daemons: the developer's choice, or Homing's own debug lines.
pub fn level() -> OsString {
    env::var_os(LEVEL_VARIABLE).unwrap_or_else(|| "debug".into())
}

/// Reads the logs in a folder that is about to be deleted. During a panic, it also calls [`keep`].
pub fn collect(owner: &str, folder: &Path) {
    let folder_name = folder.file_name().unwrap_or_default().display();
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        let is_log = path.extension().is_some_and(|end| end == "log") && path.is_file();
        if is_log && let Ok(log) = fs::read(path) {
            let name = format!("{owner}-{folder_name}-{}", entry.file_name().display());
            COLLECTED.with_borrow_mut(|collected| collected.logs.push((name, log)));
        }
    }
    if thread::panicking() {
        keep();
    }
}

/// Writes the logs that this test has collected, and says where they are.
pub fn keep() {
    // A test program is `TARGET/PROFILE/deps/NAME`.
    if let Some(target) = env::current_exe().unwrap_or_default().ancestors().nth(3) {
        keep_in(&target.join("logs/failed"));
    }
}

/// Works like [`keep`], with the test's folder in `parent`.
#[allow(clippy::print_stdout, reason = "the run's summary repeats lines that begin with a bar")]
pub fn keep_in(parent: &Path) {
    let folder = parent.join(thread::current().name().unwrap_or("unnamed").replace("::", "-"));
    COLLECTED.with_borrow_mut(|collected| {
        if collected.written == 0 && !collected.logs.is_empty() {
            println!("  | the daemons' logs are in {}", folder.display());
        }
        // A second panic would abort the test program.
        if let Err(error) = collected.write(&folder) {
            println!("  | cannot write to {}: {error}", folder.display());
        }
    });
}

impl Collected {
    fn write(&mut self, folder: &Path) -> io::Result<()> {
        for (name, log) in &self.logs[self.written..] {
            fs::create_dir_all(folder)?;
            fs::write(folder.join(name), log)?;
            self.written += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logs_of_a_deleted_home_are_kept_without_its_keys() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("home");
        fs::create_dir(&home).unwrap();
        fs::write(home.join("run.log"), "started").unwrap();
        fs::write(home.join("identity.json"), "secret").unwrap();
        let test = || {
            collect("a", &home);
            fs::remove_dir_all(&home).unwrap();
            keep_in(dir.path());
        };
        thread::scope(|scope| {
            thread::Builder::new().name("flow::moves".into()).spawn_scoped(scope, test).unwrap();
        });
        let kept = dir.path().join("flow-moves");
        assert_eq!(fs::read_to_string(kept.join("a-home-run.log")).unwrap(), "started");
        assert_eq!(fs::read_dir(kept).unwrap().count(), 1);
    }
}
