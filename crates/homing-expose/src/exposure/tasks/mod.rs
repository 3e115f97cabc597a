//! Shows each caller of a web server only its own MCP and A2A tasks, unless they are shared.
//!
//! To the server all callers are one user. This applies [`homing_mcp::tasks`] to HTTP. Not here: who
//! owns what ([`super::task_owners`]), and commands, of which each caller has its own process.

mod interfaces;
mod request;
mod response;

pub(super) use self::request::screen;
pub(super) use self::response::{ContentBody, ScreenedBody};
