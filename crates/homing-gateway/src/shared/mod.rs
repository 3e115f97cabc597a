//! Accepts the streams on which a gateway of 0.3.0 sends many HTTP/1.1 requests, in HTTP/2 frames.
//!
//! ```text
//! gateway                                           host
//!   OPTIONS * with Upgrade, preface, requests ────►        all at once, on an idle HTTP/1.1 stream
//!                                             ◄────        101, settings, responses
//! ```
//! The format is in `spec/06-stream.md`. This uses `h2` without hyper, which would lose the end of a
//! truncated response, and wait for a dead caller when it closes.
//!
//! This gateway opens no such stream, because a request would wait behind the bytes of others.

mod body;
mod heads;
mod limits;
mod server;
#[cfg(test)]
mod tests;

pub use body::SharedBody;
pub use heads::{declining, is_upgrade, switching};
pub use server::{Responder, SharedServer};
