//! The types, error codes and typed client of the daemon's local API. The server is in
//! `homing-node`.
//!
//! ```text
//! CLI · SDKs · console ──► Client ──HTTP/1.1 + JSON──► $HOMING_HOME/homing.sock ──► the node
//!                            ├─ SSE:      GET /v1/events · POST /v1/listen
//!                            └─ Upgrade:  POST /v1/connect · POST /v1/streams/{id}   (raw bytes)
//! ```
//! Every JSON object begins with `"schema":"homing.<what>/v<major>"`; within a major version,
//! fields are only added. Times are RFC 3339 in UTC, durations end in `_ms` or `_s`, and sizes in
//! `_bytes`.
//!
//! Start with [`operations`], [`error`] and [`client`].

pub mod agent;
pub mod attestation;
pub mod audit;
pub mod call_map;
pub mod calls;
pub mod cards;
pub mod client;
pub mod console;
pub mod content;
pub mod dht;
pub mod directory;
pub mod documents;
pub mod drain;
pub mod error;
pub mod events;
pub mod exact_json;
pub mod explain;
pub mod exposures;
pub mod find;
pub mod fleet_admin;
pub mod fleet_preview;
pub mod fleet_relays;
pub mod fleet_services;
pub mod fleet_upkeep;
pub mod fleets;
pub mod forwards;
pub mod gossip;
pub mod handover;
pub mod hint;
pub mod json_size;
pub mod keys;
pub mod lab;
pub mod messages;
pub mod network;
#[cfg(test)]
mod openapi;
pub mod operations;
pub mod peers;
pub mod places;
pub mod plan;
pub mod references;
pub mod schema;
pub mod shown;
pub mod sse;
pub mod stamp;
pub mod streams;
pub mod tool_clients;
pub mod tools;
pub mod trust;
pub mod unix_socket;
pub mod words;

pub use client::Client;
pub use error::{ApiError, Code};
pub use hint::{HOMING, HomeFlag};
pub use operations::{OPERATIONS, Operation};
pub use plan::{Apply, Plan};
pub use schema::{Described, Schema};
pub use stamp::Stamp;

/// The major version of the local API, which client and daemon must share.
pub const API_MAJOR: u32 = 1;
/// Response header with the daemon's [`API_MAJOR`].
pub const HEADER_API: &str = "homing-api";
/// Response header with the daemon's program version.
pub const HEADER_VERSION: &str = "homing-version";
/// The protocol named in `Upgrade:` for raw byte streams.
pub const UPGRADE_PROTOCOL: &str = "homing-stream";
/// The `Upgrade:` protocol for streams that use the caller's socket; see [`handover`].
pub const UPGRADE_SOCKET: &str = "homing-socket";
/// The `Upgrade:` protocol with which the daemon accepts connections on the caller's listener.
pub const UPGRADE_LISTENER: &str = "homing-listener";
/// Response header with an upgraded stream's ID, for [`operations::STREAM`].
pub const HEADER_STREAM: &str = "homing-stream-id";
/// Response header with the [`streams::Protocol`] that the peer announced for an upgraded stream.
pub const HEADER_PROTOCOL: &str = "homing-protocol";
/// Response header of an upgraded stream: the peer's node ID.
pub const HEADER_PEER: &str = "homing-peer";
/// Response header of an upgraded stream: the peer's address.
pub const HEADER_PEER_ADDRESS: &str = "homing-peer-address";
/// Response header of an upgraded stream: the peer's alias or name, if it has one.
pub const HEADER_PEER_NAME: &str = "homing-peer-name";
/// The request header that lets a connect or ping outlast its timeout while attestation is running.
pub const HEADER_AWAIT_EVIDENCE: &str = "homing-await-evidence";
/// The request header with the ID of an earlier stream, whose work a new one continues.
pub const HEADER_CONTINUES: &str = "homing-continues";
/// The request header with the caller's [`HomeFlag`].
pub const HEADER_HOME: &str = "homing-home";
/// The largest JSON body either side accepts.
pub const BODY_BYTES_MAX: usize = 16 * 1_024 * 1_024;

/// The timeout of a request that does not set one.
fn default_timeout_ms() -> u64 {
    10_000
}
