//! Finds and calls the MCP tools of peers, and offers them all as one MCP server.
//!
//! ```text
//! assistant ──stdio, or the gateway's /mcp──► entry ──┐
//! mcp tools · mcp call · console · SDKs ──────────────┴─► local API ─► catalogue ─► hosts
//!                                                              └─► calls ──┴─► client ─► gateway
//! ```
//! The lists are merged at the caller, so each server sees who calls it and applies its own rules.

pub mod a2a;
mod cache;
mod calls;
mod catalogue;
pub mod client;
pub mod entry;
mod hosts;
mod kept;
mod limits;
mod lists;
pub mod names;
pub mod progress;
mod remote_clients;
mod replicas;
mod route;
mod search;
pub mod server;
mod sessions;
mod trial;
pub mod tunnel;

pub use calls::Calls;
pub use catalogue::Catalogue;
pub use hosts::PROTOCOLS_PATH;
pub use lists::is_worth_waiting;
pub use remote_clients::RemoteClients;
pub use trial::list_own;
