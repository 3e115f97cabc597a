//! Tests of real nodes on loopback, in one binary so that they link once and run concurrently.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test that cannot go on shall stop")]

mod api;
mod common;
mod exposure;
mod home;
mod identity;
mod registry;
mod relay_role;
mod store_failure;
mod two_nodes;
