//! Limits of header files.

use std::time::Duration;

/// The size of a file. Few servers take more in the whole head of a request.
pub(super) const FILE_BYTES_MAX: u64 = 16 * 1_024;
/// The headers in a file. Responses are searched for each.
pub(super) const HEADERS_MAX: usize = 32;
/// How often a file that was usable is read again, because `>` empties it before it is written.
pub(super) const REREADS_MAX: usize = 80;
/// The pause before each of those reads.
pub(super) const REREAD_PAUSE: Duration = Duration::from_millis(25);
/// How often the files are checked for `status`.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The shortest credential that is masked. Shorter text occurs in responses by chance.
pub(crate) const CREDENTIAL_BYTES_MIN: usize = 8;
/// How many servers in a row are assumed to decode a path.
pub(crate) const DECODINGS_MAX: usize = 3;
/// How long the target may take to send a document that its owner waits for.
pub(super) const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
