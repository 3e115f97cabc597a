//! The MCP formats that `homing mcp` and the daemon's Streamable HTTP bridge share.
//!
//! They are public for the command-line program only, and may change in any release.

pub mod headers;
pub mod observe;
pub mod scan;
pub mod wire;
