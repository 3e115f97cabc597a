//! TUN interface limits and timeouts.

use std::time::Duration;

/// The largest packet accepted: Ethernet's MTU, and the upper limit of `tun.mtu`.
pub(super) const PACKET_BYTES_MAX: usize = 1_500;
/// The queue length per peer, about 0.6 MB. Further packets are dropped.
pub(super) const QUEUE_PACKETS_MAX: usize = 512;
/// Concurrent destinations, including unreachable ones.
pub(super) const FLOWS_MAX: usize = 1_024;
/// The timeout for opening a flow, which may involve looking up a moved peer.
pub(super) const OPEN_MAX: Duration = Duration::from_secs(5);
/// How long a peer is reported as unreachable after a failure, without retrying.
pub(super) const FAILURE_LASTS: Duration = Duration::from_secs(1);
/// How long a refusal is cached.
pub(super) const REFUSAL_LASTS: Duration = Duration::from_secs(5);
/// The idle timeout of a flow. The next packet reopens it.
pub(super) const IDLE: Duration = Duration::from_secs(120);
/// The batch size in both directions.
pub(super) const BATCH_PACKETS: usize = 128;
/// Fragments awaiting reassembly per peer. The oldest is dropped first.
pub(super) const HALVES_MAX: usize = 64;
/// Error packets to local programs per second (RFC 4443 §2.4 (f)).
pub(super) const ERRORS_PER_SECOND_MAX: u32 = 100;
/// The delay after a recoverable device error.
pub(super) const DEVICE_ERROR_PAUSE: Duration = Duration::from_millis(10);

const _: () = assert!(BATCH_PACKETS <= QUEUE_PACKETS_MAX);
