//! The limits of TCP lanes.

use std::time::Duration;

/// Lanes per node; further streams stay on QUIC. Each has a socket and up to two windows of memory.
pub(super) const LANES_MAX: usize = 128;
/// The lanes that one peer may ask for.
pub(super) const LANES_PER_PEER_MAX: usize = LANES_MAX / 2;
/// The most plaintext in one record. It fits a core's cache, and makes system calls rare.
pub const RECORD_BYTES_MAX: usize = 256 << 10;
/// A writer waits while this much of its ciphertext is unacknowledged.
pub(super) const WINDOW_BYTES: u64 = 4 << 20;
/// A reader acknowledges at once after this many bytes, and otherwise at the next tick.
pub(super) const ACK_BYTES: u64 = WINDOW_BYTES / 4;
/// Records per key. That is at most 64 GiB, a sixth of the limit for AES-GCM in RFC 8446 §5.5.
pub(super) const RECORDS_PER_KEY: u64 = 1 << 18;
/// A stream asks for a lane after this much traffic, so that short ones do not pay for opening it.
pub(super) const BUSY_BYTES: u64 = 512 << 10;
/// So many reads and writes make it ask too: 32 round trips.
pub(super) const BUSY_OPERATIONS: u32 = 64;
/// If they take longer, a direct path is cheaper than a lane, which uses QUIC at every [`TICK`].
pub(super) const BUSY_OPERATIONS_TIME: Duration = Duration::from_secs(1);
/// A direct path with a longer round trip stays on QUIC, whose BBR copes better with loss.
pub(super) const RTT_MAX: Duration = Duration::from_millis(4);
/// So does one that has a loss more often than once in this many packets.
pub(super) const PACKETS_PER_LOSS_MIN: u64 = 200;
/// How long the TCP connection and its tokens may take.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Accepted connections that have not sent their token yet; further ones are closed.
pub(super) const STRANGERS_MAX: usize = 2 * LANES_MAX;
/// The period at which a lane acknowledges and checks its progress.
pub(super) const TICK: Duration = Duration::from_millis(100);
/// A stream returns to QUIC when announced bytes are missing for this long, plus two round trips.
pub(super) const STALL: Duration = Duration::from_millis(200);
/// It also returns after this long without traffic, before a NAT can forget the connection.
pub(super) const IDLE: Duration = Duration::from_secs(5);
/// How long a lane that its peer has left waits for QUIC to bring the reason.
pub(super) const REASON_TIMEOUT: Duration = Duration::from_secs(5);
/// A lane that has lasted so many ticks works, since a faulty one is left sooner.
pub(super) const TICKS_TO_SUCCESS: u64 = 40;
/// How long a stream waits after the peer has refused its offer.
pub(super) const REFUSAL_PAUSE: Duration = Duration::from_secs(2);
