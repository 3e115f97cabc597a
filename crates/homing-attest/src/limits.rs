//! Limits on evidence, collateral and the services that supply them.

use std::time::Duration;

/// Largest report. Real ones are below 6 KB, and some drivers pad them to 8 KB.
pub const REPORT_BYTES_MAX: usize = 32 * 1024;
/// Maximum endorsements in one piece of evidence. A GPU with all its collateral needs 16.
pub const ENDORSEMENTS_MAX: usize = 24;
/// Maximum certificates in a chain, including the root. Vendors use up to five.
pub const CHAIN_CERTIFICATES_MAX: usize = 8;
/// Largest collateral item, vendor response or device output. Real ones are below 100 KB.
pub const ITEM_BYTES_MAX: usize = 256 * 1024;
/// Largest evidence or collateral file.
pub const FILE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Maximum items in the cache. Beyond that, those that expire first are removed.
pub const CACHE_ITEMS_MAX: usize = 1_024;
/// Maximum versions of one item in the cache. Older ones are removed.
pub const ITEM_VERSIONS_MAX: usize = 3;
/// Maximum saved queries. The least recently used one is evicted first.
pub const QUERIES_MAX: usize = 512;
/// Maximum nodes in a RIM. Real ones have about 160.
pub const XML_NODES_MAX: u32 = 2_048;
/// Maximum nesting depth and namespaces in scope in a RIM. Real ones need six.
pub const XML_DEPTH_MAX: usize = 16;
/// Maximum length of text that a message quotes from evidence or a service.
pub const TEXT_CHARS_MAX: usize = 400;
/// How far the clock of a Nitro host or an OCSP responder may be ahead of ours.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);
/// The lifetime of a CRL or OCSP response that does not state its own.
pub const STATUS_LIFETIME_DEFAULT: Duration = Duration::from_secs(60 * 60);
/// The age at which collateral is fetched again, so that revocations arrive before it expires.
pub const REFRESH_AGE: Duration = Duration::from_secs(24 * 60 * 60);
/// Longest wait for a vendor's service or tool.
pub const VENDOR_TIME_MAX: Duration = Duration::from_secs(30);
/// The wait after a `429` without `Retry-After`. AMD allows about one request in this time.
pub const THROTTLE_PAUSE_DEFAULT: Duration = Duration::from_secs(10);
/// Longest wait for a busy service. One that asks for more is left to the next refresh.
pub const THROTTLE_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Maximum repetitions of one request to a busy service.
pub const THROTTLE_RETRIES_MAX: usize = 5;
