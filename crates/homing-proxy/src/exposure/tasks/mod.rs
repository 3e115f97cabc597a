//! Shows each caller of a web server only its own MCP and A2A tasks, unless they are shared.
//!
//! To the server all callers are one user. [`homing_mcp::tasks`] knows the protocols, `request` and
//! `response` apply it to HTTP, and `table` and `store` remember who owns what. Not here: commands,
//! of which each caller has its own process.

mod caller;
mod limits;
mod request;
mod response;
mod store;
mod table;

pub(super) use self::caller::{CallerTasks, ServiceTasks};
pub(super) use self::request::screen;
pub(super) use self::response::ScreenedBody;
pub(super) use self::store::TaskOwners;
