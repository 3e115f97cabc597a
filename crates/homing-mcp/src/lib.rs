//! What Homing knows of MCP and A2A: their methods, how to read them, and what follows from them.

pub mod card;
pub mod endpoint;
pub mod event;
pub mod handshake;
pub mod headers;
pub mod message;
pub mod methods;
pub mod moves;
pub mod observe;
pub mod renumber;
pub mod rules;
pub mod scan;
pub mod tasks;
pub mod wire;
pub mod work;
