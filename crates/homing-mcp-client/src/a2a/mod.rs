//! The A2A client of `homing a2a call` and of the entry's `ask_agent`. It uses the local API.
//!
//! ```text
//! card ◄── the service, or else the record        SendMessage, GetTask ──► tunnel ──► agent
//! ```
//! It supports A2A 1.0 (§9 JSON-RPC, §11 HTTP+JSON) and JSON-RPC of 0.3, but not gRPC or push
//! notifications.

mod agent;
mod call;
pub mod card;
mod dialect;
pub mod limits;
pub mod reply;

pub use call::{Call, Ending, Observer};
pub use dialect::Question;

/// The default service name.
pub const SERVICE: &str = "a2a";
