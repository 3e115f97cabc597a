//! Limits for port prediction and hop-limited punching.

use std::time::Duration;

use homing_types::backoff::Backoff;

/// The head start for ordinary hole punching, which succeeds quickly or not at all.
pub const RELAYED_FOR: Duration = Duration::from_secs(2);
/// Sockets that the symmetric side opens.
pub const SOCKETS: usize = 256;
/// The minimum number of sockets for an attempt when file descriptors are scarce.
pub const SOCKETS_MIN: usize = 128;
/// Probes from the non-symmetric side; 99.97 % likely to hit one of 256 open ports out of 64,512.
pub const PROBES_MAX: u32 = 2_048;
/// Probes per second from either side.
pub const PROBES_PER_SECOND: u32 = 1_000;
/// Times that the symmetric side sends from each of its sockets.
pub const OPENINGS_MAX: u32 = 4;
/// The lowest port probed. Lower ones belong to services, not to NAT mappings.
pub const PORT_MIN: u16 = 1_024;
/// The timeout for measuring the mapping or opening the sockets.
pub const PREPARE_MAX: Duration = Duration::from_secs(4);
/// The timeout for the reply to an offer.
pub const ANSWER_MAX: Duration = Duration::from_secs(6);
/// The transport's timeout for probing.
pub const PROBE_MAX: Duration = Duration::from_secs(5);
/// The core's timeout for probing, which outlasts the transport's.
pub const WORK_MAX: Duration = Duration::from_secs(7);
/// Prediction attempts per hour with all peers, in either role.
pub const ATTEMPTS_PER_HOUR: usize = 12;
/// Prediction attempts per hour with one peer, so a peer can trigger at most 10,240 probes.
pub const ATTEMPTS_PER_PEER_AND_HOUR: usize = 5;
/// Hop-limited punches per hour with all peers. Each sends at most 100 probes to a single port.
pub const PUNCHES_PER_HOUR: usize = 512;
/// Hop-limited punches per hour with one peer.
pub const PUNCHES_PER_PEER_AND_HOUR: usize = 16;
/// Minimum delay after a peer declines a punch, usually because it is busy; doubles each time.
pub const RETRY_DECLINED: Backoff = Backoff::new(Duration::from_secs(1), RETRY.max);
/// The delays after failed attempts.
pub const RETRY: Backoff = Backoff::from_secs(30, 3_600).with_factor(4);
/// A path that ends sooner counts as a failed attempt. Detecting its end takes 20 s of silence.
pub const GOOD_PATH: Duration = Duration::from_secs(30);
/// The window for the hourly limits.
pub const HOUR: Duration = Duration::from_secs(3_600);

const _: () = assert!(SOCKETS_MIN <= SOCKETS && ATTEMPTS_PER_PEER_AND_HOUR <= ATTEMPTS_PER_HOUR);
const _: () = assert!(PROBE_MAX.as_millis() < WORK_MAX.as_millis());
const _: () = assert!(PREPARE_MAX.as_millis() < ANSWER_MAX.as_millis());
const _: () =
    assert!(PROBES_MAX as u128 * 1_000 / (PROBES_PER_SECOND as u128) < PROBE_MAX.as_millis());
