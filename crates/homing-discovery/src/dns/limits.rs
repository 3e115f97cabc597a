//! DNS server limits and timeouts.

use std::time::Duration;

/// The maximum TTL in seconds. It is lower if the agent's record expires sooner.
pub(super) const TTL_S_MAX: u32 = 30;
/// The TTL of a tag's answer, kept short so that clients leave a member that is draining.
pub(super) const TAG_TTL_S: u32 = 1;
/// The negative TTL, kept short so that a newly approved peer resolves soon.
pub(super) const NEGATIVE_TTL_S: u32 = 5;
/// The maximum length of an extended error's text.
pub(super) const REASON_CHARS_MAX: usize = 160;
/// The largest UDP message, chosen to avoid fragmentation (DNS flag day 2020).
pub(super) const UDP_BYTES_MAX: usize = 1_232;
/// The largest TCP query, well above what clients send.
pub(super) const TCP_QUESTION_BYTES_MAX: usize = 4_096;
/// Concurrent TCP connections. Further ones wait.
pub(super) const CONNECTIONS_MAX: usize = 32;
/// The TCP idle timeout (RFC 7766 §6.2.3).
pub(super) const IDLE: Duration = Duration::from_secs(5);
/// Concurrent queries. Further ones are dropped, and clients retry.
pub(super) const QUESTIONS_MAX: usize = 64;
/// Queries per second from all clients. Further ones are dropped.
pub(super) const QUESTIONS_PER_SECOND_MAX: u32 = 1_000;
/// The network lookup timeout for `dns.scope = "all"`. Resolvers retry after 5 s.
pub(super) const RESOLVE_MAX: Duration = Duration::from_millis(2_000);

const _: () = assert!(UDP_BYTES_MAX >= 512 && UDP_BYTES_MAX <= u16::MAX as usize);
