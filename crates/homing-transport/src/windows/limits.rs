//! The sizes of windows, and the memory that they may take.

use std::time::Duration;

/// The window of one QUIC stream. noq closes a connection when a stream has over 1,024 gaps, which
/// the full packets of this window cannot leave.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1_250_000;
/// The window of a stream that has not grown.
pub(super) const WINDOW_BYTES_MIN: u64 = STREAM_WINDOW_BYTES as u64;
/// The largest window of a stream, which carries 500 Mbit/s at 200 ms.
pub(super) const WINDOW_BYTES_MAX: u64 = 12 << 20;
/// The unacknowledged bytes of a connection. One stream's backlog leaves room for the others.
pub(crate) const SEND_WINDOW_BYTES: u64 = 2 * WINDOW_BYTES_MAX;
/// The traffic of this many round trips fits a window. A larger window takes two round trips to
/// have an effect, and the rate may double in each.
pub(super) const ROUND_TRIPS_PER_WINDOW: u64 = 4;
/// A grown window shrinks to what its stream has needed in this time.
pub(super) const SHRINK_PERIOD: Duration = Duration::from_secs(5);

/// The part of a daemon's budget from which windows grow.
pub(super) const GROWTH_BYTES_MAX: u64 = 128 << 20;
/// The part that makes room beside stalled readers.
pub(super) const STALLS_BYTES_MAX: u64 = 384 << 20;
/// The part of a connection's window that is kept clear of stalled readers, and its step of growth.
pub(super) const RESERVE_BYTES: u64 = 16 << 20;

/// A stream is watched after this much in one direction. A pipe or socket takes more before it
/// blocks, so this includes the streams of stalled programs.
pub(super) const BULK_BYTES: u64 = 32 << 10;
/// The bytes between two looks at the clock.
pub(super) const SAMPLE_BYTES: u64 = 64 << 10;
/// A path is long from this shortest round trip. Below it, one window carries 2 Gbit/s.
pub(super) const LONG_RTT: Duration = Duration::from_millis(5);
/// It is also long from this smoothed round trip, because its route may have changed.
pub(super) const LONG_RTT_SMOOTHED: Duration = Duration::from_millis(50);

/// The QUIC streams that a striped stream is spread over.
pub(super) const STRIPES: usize = 12;
/// The bytes that go on one stripe before it is the next one's turn. QUIC serves the stripes in
/// turn too, so small blocks arrive almost in order.
pub(super) const BLOCK_BYTES: usize = 16 << 10;
/// A direction moves to stripes only after this much, so that replies to an upload stay put.
pub(super) const STRIPED_BYTES_MIN: u64 = 256 << 10;
/// The striped streams of one connection. Further ones keep the smallest window.
pub(super) const STRIPED_STREAMS_MAX: usize = 128;

// noq may hold back an eighth of a window before it announces more room.
const _: () = assert!(WINDOW_BYTES_MAX < STRIPES as u64 * WINDOW_BYTES_MIN * 7 / 8);
