//! Tests anchoring against a real development chain and time-stamp authority.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod authority;
mod chain;
mod contract;
