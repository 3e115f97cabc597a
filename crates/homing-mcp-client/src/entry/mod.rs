//! The one MCP server through which an assistant uses all of this agent's peers.
//!
//! ```text
//! methods ─┬─► lists ─► directory, naming ─────────────┬─► daemon ─► local API
//!          └─► conversation ─► forward, tools, handles ┘      └─► news, questions
//! ```
//! Each assistant has its own [`Entry`], and so its own sessions. None of the entry's own tools
//! grants trust. It works without the daemon, so a client outlasts restarts.

mod agents;
mod assistants;
mod capacity;
mod conversation;
mod daemon;
mod directory;
mod find;
mod forward;
mod handles;
mod http;
mod limits;
mod lists;
mod messages;
mod methods;
mod naming;
mod news;
mod questions;
mod state;
mod tools;
pub(crate) mod values;

pub use self::assistants::Assistants;
pub use self::capacity::Capacity;
pub use self::state::Entry;
