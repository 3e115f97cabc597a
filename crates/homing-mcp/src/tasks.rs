//! Keeps the callers of one MCP or A2A server out of each other's tasks and contexts.
//!
//! ```text
//! caller ──► Screen: another's ID becomes one that the server has never seen ──► server
//! caller ◄── Output: notes the IDs given; lists keep only the caller's tasks ◄── server
//! ```
//! The server itself therefore says "not found", in the words of its binding and version, and two
//! callers that choose the same name for a context each get their own.
//! Not here: who owns what. The host answers that, through a [`Caller`].

mod abridge;
mod grpc;
pub(crate) mod json;
mod lists;
mod output;
mod protobuf;
mod screen;
#[cfg(test)]
mod tests;
mod url;

pub use self::abridge::{Abridger, Piece};
pub use self::grpc::is_a2a_grpc;
pub use self::output::{Format, Output};
pub use self::screen::{Asked, Caller, Kind, Owner, Screen, Unreadable, folded};
pub use self::url::words_of_path;
