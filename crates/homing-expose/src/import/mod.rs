//! Reads the servers in an assistant's configuration file, for `homing mcp import`.

pub mod expansion;
pub mod restrictions;
pub mod server;
pub mod source;
pub mod withheld;

/// Says among a service's additions that its owner has chosen the command's folder.
pub const OWN_FOLDER: &str = "--cwd";
