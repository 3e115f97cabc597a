//! Keeps keys out of core dumps and crash reports. A panic and the watchdog both abort the process.
//!
//! An undumpable process would also hide most of `/proc/PID` from its own user, so two narrower
//! settings are used instead (see core(5)). Child processes inherit both.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::args::Command;

/// Too small for a core file. Unlike 0, it also stops Linux from piping a dump to a crash handler.
pub(crate) const LIMIT_BYTES: u64 = 1;

/// Disables core dumps, unless the command's job is to run another program and needs no key.
pub(crate) fn disable_for(command: &Command) {
    if matches!(command, Command::Run(_) | Command::Listen(_)) {
        return;
    }
    if let Ok((_, hard)) = getrlimit(Resource::RLIMIT_CORE) {
        setrlimit(Resource::RLIMIT_CORE, LIMIT_BYTES.min(hard), hard).ok();
    }
    // Leaves all memory out of a dump that is made anyway, as it is under a hard limit of 0.
    std::fs::write("/proc/self/coredump_filter", "0").ok();
}
