//! The limits of a shared stream.

use std::time::Duration;

use crate::limits::{CONNECTIONS_MAX, HTTP2_WINDOW_BYTES};

/// The requests that are open, or cancelled and not yet seen. A gateway never reaches this.
pub(super) const REQUESTS_MAX: usize = 4 * CONNECTIONS_MAX;
/// The unread bytes of one request. A gateway sends a longer body on a stream of its own.
pub(super) const REQUEST_WINDOW_BYTES: u32 = 256 * 1_024;
/// The unread bytes of all requests, as many as a QUIC connection holds.
pub(super) const REQUESTS_WINDOW_BYTES: u32 = 64 << 20;
/// What unread small frames may count for. By default, a few paused event streams would exhaust it,
/// and `h2` would end all requests.
pub(super) const SMALL_FRAMES_BYTES_MAX: usize = HTTP2_WINDOW_BYTES as usize / 2;
/// The largest frame. With its header, it fits a lane's record.
pub(super) const FRAME_BYTES_MAX: u32 = 255 * 1_024;
/// Frames are collected up to this size, and written together.
pub(super) const WRITE_BUFFER_BYTES: usize = 16 * 1_024;
/// How often a host that has said `GOAWAY` checks whether its last request has ended.
pub(super) const CLOSE_CHECK_PERIOD: Duration = Duration::from_millis(200);
