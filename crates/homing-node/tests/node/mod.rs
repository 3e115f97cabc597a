//! Tests whole nodes through their Rust API and the local API.

mod admission;
mod api;
mod common;
mod exposure;
mod holds;
mod home;
mod identity;
mod registry;
mod relay_role;
mod store_failure;
mod two_nodes;
