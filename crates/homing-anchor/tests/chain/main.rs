//! Tests against anvil that no failure loses an anchor or sends it twice.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod anvil;
mod audit;
mod faults;
mod providers;
mod proxy;
mod rejected;
mod volume;
mod worker;
