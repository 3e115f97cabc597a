//! Tests the real binary.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod cli;
mod flow;
mod support;
