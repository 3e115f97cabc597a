//! Carries many HTTP/1.1 requests at once on one stream between two daemons, in HTTP/2 frames.
//!
//! ```text
//! gateway                                           host
//!   OPTIONS * with Upgrade, preface, requests ────►        all at once, on an idle HTTP/1.1 stream
//!                                             ◄────        101, settings, responses
//! ```
//! The format is in `spec/06-stream.md`. Both ends use `h2` without hyper, which would add a task to
//! each request, lose the end of a truncated response, and wait for a dead caller when it closes.
//!
//! Not here: which stream a request takes (`kept`).

mod body;
mod client;
mod heads;
mod limits;
mod series;
mod server;
#[cfg(test)]
mod tests;
mod windows;
mod wire;

pub use body::SharedBody;
pub(crate) use client::{Channel, Lost, SharedStream};
pub(crate) use heads::is_shareable;
pub use heads::{declining, is_upgrade, switching};
pub(crate) use series::Series;
pub use server::{Responder, SharedServer};
