//! Tests the gateway over loopback, with local servers in place of peers.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod proxy;
mod support;
