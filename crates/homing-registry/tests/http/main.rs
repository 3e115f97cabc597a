//! Tests the registry over loopback HTTP with a real database and signatures.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on says so")]

mod attacks;
mod documents;
mod events;
mod federation;
mod formats;
#[path = "../gzip/mod.rs"]
mod gzip;
mod ipns;
mod lookups;
mod middleware;
mod network_lookups;
mod owners;
mod support;
mod writes;
