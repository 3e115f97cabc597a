//! The MCP client, for every revision of the protocol and of its HTTP transports.
//!
//! ```text
//! mcp connect ──► router ───────────┐                  ┌─► a stream of the local API
//!                                   ├─► transport ─► route
//! calls, lists, trials ─► session ──┘                  └─► link: the gateway, in memory
//! ```
//! The transport carries messages as they are. A session is for callers that have no MCP client of
//! their own: it shakes hands, numbers requests, and answers pings.

mod events;
pub mod headers;
pub mod http_session;
mod limits;
pub(crate) mod link;
mod operations;
pub mod reply;
pub mod route;
pub(crate) mod session;
mod switchboard;
pub mod transport;
