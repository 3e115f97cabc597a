//! Reads the servers in an assistant's configuration file, for `homing mcp import`.

pub mod expansion;
pub mod restrictions;
pub mod server;
pub mod source;
pub mod withheld;
