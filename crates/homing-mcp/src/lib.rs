//! The MCP formats that `homing mcp` and the daemon's Streamable HTTP bridge share.
//!
//! This crate is internal: its public items may change in any release.

pub mod headers;
pub mod observe;
pub mod scan;
pub mod wire;
