//! Limits on cards and on fetching them.

use std::time::Duration;

pub use crate::limits::CARD_BYTES_MAX;

/// The maximum nesting depth of a card. OAuth flows are 6 levels deep, pricing a few more.
pub const CARD_DEPTH_MAX: usize = 24;
/// The maximum number of JSON values in a card, at any depth. A full card has a few hundred.
pub const CARD_VALUES_MAX: usize = 20_000;
/// The number of signatures checked per card; key rotation needs at least two.
pub const SIGNATURES_MAX: usize = 8;
/// The maximum length of a protected header, in base64url characters.
pub const PROTECTED_CHARS_MAX: usize = 4_096;
/// The number of keys read from a JWK set.
pub const JWKS_KEYS_MAX: usize = 32;
/// The number of interfaces read from a card.
pub const INTERFACES_MAX: usize = 16;
/// The maximum number of lint problems reported per severity.
pub const PROBLEMS_MAX: usize = 100;

/// The maximum length of a URL, including redirect targets.
pub const URL_BYTES_MAX: usize = 2_048;
/// The maximum number of redirects to follow.
pub const REDIRECTS_MAX: usize = 3;
/// A host that resolves to more addresses than this is refused.
pub const ADDRESSES_MAX: usize = 32;
/// The maximum number of addresses to try per host.
pub const ADDRESSES_TRIED_MAX: usize = 4;
/// The maximum size of a response's status line and headers.
pub const HEAD_BYTES_MAX: usize = 16 * 1_024;
/// The maximum number of response headers.
pub const HEADERS_MAX: usize = 64;
/// The maximum length of a stored ETag or modification date.
pub const VALIDATOR_BYTES_MAX: usize = 256;

/// The timeout for TCP and TLS together. DNS counts only towards [`FETCH_TIMEOUT`].
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the response headers.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a whole fetch, including redirects.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(15);

/// The maximum number of concurrent fetches.
pub const FLIGHTS_MAX: usize = 64;
/// Concurrent fetches per host, so that a registry cannot be used to flood a server.
pub const FLIGHTS_PER_HOST_MAX: usize = 8;
/// The maximum number of cache entries, including failures.
pub const CACHE_ENTRIES_MAX: usize = 4_096;
/// The maximum total size of cached cards.
pub const CACHE_BYTES_MAX: usize = 32 * 1_024 * 1_024;

/// The minimum freshness lifetime, which protects the origin.
pub const FRESH_MIN: Duration = Duration::from_secs(10);
/// The maximum freshness lifetime.
pub const FRESH_MAX: Duration = Duration::from_secs(24 * 3_600);
/// The freshness lifetime of a response that specifies none (A2A §8.6.2 leaves it open).
pub const FRESH_DEFAULT: Duration = Duration::from_secs(300);
/// A stale answer is served for this long while a fresh one is fetched (RFC 5861 §3).
pub const STALE_MAX: Duration = Duration::from_secs(3_600);
/// A failure is remembered for this long.
pub const FAILURE_LIFE: Duration = Duration::from_secs(30);

const _: () = assert!(CARD_BYTES_MAX < CACHE_BYTES_MAX / FLIGHTS_MAX);
const _: () = assert!(FLIGHTS_PER_HOST_MAX < FLIGHTS_MAX);
const _: () = assert!(CONNECT_TIMEOUT.as_secs() + HEAD_TIMEOUT.as_secs() < FETCH_TIMEOUT.as_secs());
const _: () = assert!(FRESH_MIN.as_secs() < FRESH_DEFAULT.as_secs());
const _: () = assert!(FRESH_DEFAULT.as_secs() < FRESH_MAX.as_secs());
