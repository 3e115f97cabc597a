//! Moves files and messages between agents.
//!
//! [`content`] stores and fetches files by hash, and [`files`] carries those that are sent as
//! messages. The outbox and the inbox are in the core.

pub mod content;
pub mod files;
pub mod message_state;
pub mod sidecar;
pub mod tag_messages;
