//! An MCP client over HTTP. `mcp connect` shares the parts that read responses and write headers.

pub mod events;
pub mod headers;
pub(crate) mod link;
pub mod reply;
pub(crate) mod session;

pub use crate::limits::{REDIRECTS_MAX, RESUME, RESUME_DELAY};
