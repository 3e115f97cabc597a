//! Tests the registry with real databases, signatures and HTTP.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "tests fail by panicking")]

mod cards;
mod corpus;
mod gzip;
mod http;
mod storage;
