//! A clock that a test moves for all its daemons at once, while they run.
//!
//! The daemons preload `clock.c`, which adds the offsets in a shared file to what the kernel reports.
//! libfaketime cannot move the time since boot apart from the monotonic clock, as a suspend does.

use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::WAIT_LIMIT;

const DAY_MS: i64 = 86_400_000;
/// Nearly the pause that a daemon keeps between two records, but too short to count as a suspend.
const STEP_MS: i64 = 900;

/// The offsets that the daemons add to their clocks.
#[derive(Debug)]
pub struct Clock {
    dir: TempDir,
    offsets: File,
    wall_ms: i64,
    since_boot_ms: i64,
    awake_ms: i64,
}

impl Clock {
    /// Returns a clock on day 0, or the reason why this machine cannot have one.
    pub fn new() -> Result<Self, &'static str> {
        if !cfg!(target_os = "linux") {
            return Err("moving the clock needs Linux");
        }
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("clock.c"), include_str!("clock.c")).unwrap();
        let mut cc = Command::new("cc");
        cc.args(["-std=c23", "-shared", "-fPIC", "-o", "clock.so", "clock.c", "-ldl"]);
        cc.current_dir(dir.path());
        let built = cc.output().map_err(|_| "moving the clock needs the C compiler `cc`")?;
        assert!(built.status.success(), "{built:?}");
        let offsets = File::create(dir.path().join("offsets")).unwrap();
        offsets.set_len(24).unwrap();
        Ok(Self { dir, offsets, wall_ms: 0, since_boot_ms: 0, awake_ms: 0 })
    }

    /// Returns the variables that make a dynamically linked program follow this clock.
    pub fn variables(&self) -> Vec<(&'static str, OsString)> {
        let files = [("LD_PRELOAD", "clock.so"), ("TEST_CLOCK_FILE", "offsets")];
        files.map(|(name, file)| (name, self.dir.path().join(file).into())).into()
    }

    /// Suspends every machine until `day`, which ends all links.
    pub fn suspend_until(&mut self, day: i64) {
        self.set(day * DAY_MS, day * DAY_MS - self.wall_ms);
    }

    /// Moves on to `day` and leaves the links up, as if the daemons had been awake.
    pub fn step_to(&mut self, day: i64) {
        self.set(day * DAY_MS, STEP_MS);
    }

    /// Lets time pass as in a suspend, in which timers stand still.
    pub fn suspend_for(&mut self, time: Duration) {
        let elapsed_ms = time.as_millis() as i64;
        self.set(self.wall_ms + elapsed_ms, elapsed_ms);
    }

    /// Lets time pass for timers too, such as QUIC's. Only Rust programs can follow this.
    pub fn run_for(&mut self, time: Duration) {
        self.awake_ms += time.as_millis() as i64;
        self.suspend_for(time);
    }

    fn set(&mut self, wall_ms: i64, elapsed_ms: i64) {
        self.wall_ms = wall_ms;
        self.since_boot_ms += elapsed_ms;
        let offsets = [wall_ms, self.since_boot_ms, self.awake_ms].map(i64::to_ne_bytes);
        self.offsets.write_all_at(offsets.as_flattened(), 0).unwrap();
    }
}

/// Makes a daemon look at the clock now rather than at its next timer. This changes no state.
pub fn wake(home: &Path) {
    let mut stream = UnixStream::connect(home.join("homing.sock")).unwrap();
    stream.set_read_timeout(Some(WAIT_LIMIT)).unwrap();
    stream
        .write_all(b"GET /v1/info HTTP/1.1\r\nHost: homing\r\nConnection: close\r\n\r\n")
        .unwrap();
    stream.read_to_end(&mut Vec::new()).unwrap();
}
