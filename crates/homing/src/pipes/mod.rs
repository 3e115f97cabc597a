//! The building blocks of `connect`, `listen` and `forward`.
//!
//! ```text
//! address  parses PORT, HOST:PORT, unix:/path and udp:PORT
//! end      the local end: a `socket`, a process or `stdio`
//! dial     opens streams, with retries
//! carry    connects one stream to a local end
//! resume   connects a resumable session to a local end
//! host     routes incoming streams to sessions
//! packets  frames UDP datagrams on a stream
//! ```

pub(crate) mod address;
pub(crate) mod carry;
pub(crate) mod dial;
pub(crate) mod end;
pub(crate) mod host;
pub(crate) mod packets;
pub(crate) mod resume;
pub(crate) mod socket;
pub(crate) mod stdio;

use serde::Serialize;

/// The bytes transferred, as counted on this side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ByteCounts {
    pub(crate) sent_bytes: u64,
    pub(crate) received_bytes: u64,
}
