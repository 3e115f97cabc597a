//! Tests of durability, tamper detection and interoperability.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod crash;
mod disk;
mod following;
mod foreign;
mod history;
mod pending;
mod support;
mod tampering;
