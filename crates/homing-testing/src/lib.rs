//! What the tests and benchmarks share. No product crate depends on this one.

#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

pub mod anvil;
pub mod clock;
pub mod daemon;
pub mod exec;
pub mod load;
pub mod logs;
pub mod namespace;
mod polling;
mod port;
pub mod postgres;
pub mod swtpm;
pub mod web;

use std::io::Write;

// These dependencies only turn on features; see `Cargo.toml`.
use {regex_syntax as _, zerocopy as _};

pub use polling::{Outcome, WAIT_LIMIT, until, until_async, within};
pub use port::{ReservedPort, tcp_socket};

/// Reports that a test cannot run on this machine. `cargo xtask test` counts it as skipped.
pub fn skip(test: &str, reason: &str) {
    // The test harness would capture `println!`.
    std::io::stdout().write_all(format!("SKIPPED: {test}: {reason}\n").as_bytes()).unwrap();
}
