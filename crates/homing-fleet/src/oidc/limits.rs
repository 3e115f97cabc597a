//! Limits of joining with an OIDC token. Anyone who reaches a relay can send an application.

use std::time::Duration;

use homing_types::backoff::Backoff;
use homing_types::fleet::limits::LEDGER_BYTES_MAX;

/// Maximum size of an OIDC token; those of Kubernetes, GitHub and Google have less than 3 KiB.
pub(crate) const TOKEN_BYTES_MAX: usize = 8 * 1_024;
/// Maximum size of a sealed application.
pub(crate) const APPLICATION_BYTES_MAX: usize = TOKEN_BYTES_MAX + 512;
/// Maximum size of a sealed decision: a confirmation, a small policy and the relays.
pub(crate) const DECISION_BYTES_MAX: usize = 4 * 1_024;
/// Applications that a signer takes from a relay at one time.
pub const BATCH_MAX: usize = 8;
/// Maximum size of a request to a relay.
pub const REQUEST_BYTES_MAX: usize = BATCH_MAX * (DECISION_BYTES_MAX + 32) + 512;
/// Maximum size of its reply, which may hold every notice about keys.
pub(crate) const REPLY_BYTES_MAX: usize = 2 * LEDGER_BYTES_MAX;
/// Applications that wait at a relay; further ones are told to try again.
pub const WAITING_MAX: usize = 1_024;
/// The same for one fleet, so that it cannot crowd out the others.
pub const FLEET_WAITING_MAX: usize = WAITING_MAX / 4;
/// Signing keys of one fleet that a relay lists; further ones are told to try again.
pub const SIGNERS_MAX: usize = 8;
/// How long a relay holds a poll. It ends every HTTP connection after 30 s.
pub const POLL_HOLD: Duration = Duration::from_secs(15);
/// How long it holds an application, and lists a signer that is working on a batch.
pub const DECISION_TIMEOUT: Duration = Duration::from_secs(15);
/// Time allowed for a request to a relay, besides the time that the relay holds it.
pub(crate) const RELAY_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum interval between polls, which limits a signer to 160 applications per relay and second.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The delays after failed attempts or polls.
pub(crate) const RETRY: Backoff = Backoff::from_millis(250, 4_000);
/// How long an agent that is running, or is a member already, waits for an admission.
pub const SHORT_WAIT: Duration = Duration::from_secs(20);
/// How far an issuer's clock may be from a signer's.
pub(crate) const LEEWAY: Duration = Duration::from_secs(60);
/// The longest remaining validity of a token, which a signer has to remember for that long.
pub(crate) const TOKEN_LIFETIME_MAX: Duration = Duration::from_secs(25 * 3_600);
/// Unexpired tokens that a signer remembers per fleet; it admits nobody else until one expires.
pub(crate) const USES_MAX: usize = 16_384;
/// Maximum size of a discovery document or a key set.
pub(crate) const DOCUMENT_BYTES_MAX: usize = 256 * 1_024;
/// Keys that are taken from a set; further ones are ignored.
pub(crate) const KEYS_MAX: usize = 128;
/// Keys that are tried for one token, which matters if it names none.
pub(crate) const CANDIDATES_MAX: usize = 16;
/// Time allowed for fetching the discovery document and the keys.
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(8);
/// Minimum interval between fetches for one issuer, however many tokens its keys do not verify.
pub(crate) const FETCH_INTERVAL: Duration = Duration::from_secs(3);
/// The age at which keys are fetched again, so that a withdrawn one stops working.
pub(crate) const KEYS_REFRESH: Duration = Duration::from_secs(300);
/// How soon a signer tries again, unasked, to fetch keys that it could not get.
pub(crate) const PROBE_RETRY: Duration = Duration::from_secs(30);
/// The age up to which keys are used while their issuer does not answer.
pub(crate) const KEYS_AGE_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How long keys are reported after they have failed on a token, which a stranger may have sent.
pub(crate) const MISMATCH_SHOWN: Duration = Duration::from_secs(24 * 3_600);
/// How long a connected relay gets to return a membership before the agent applies.
pub(crate) const RETURN_WAIT: Duration = Duration::from_secs(2);
/// How long it gets before a refusal ends the start, and how long a start waits for a relay.
pub(crate) const RETURN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an agent waits for a connection to a relay that answers requests.
pub(crate) const LINK_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a start waits for the ledger that goes with a returned membership.
pub(crate) const SYNC_WAIT: Duration = Duration::from_secs(5);
/// The interval at which a start looks for its membership.
pub(crate) const START_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The shortest interval at which a running workload looks at its memberships.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The time between looks while it is a member and its fleets have no news.
pub(crate) const CHECK_IDLE_INTERVAL: Duration = Duration::from_secs(15);
/// The delays between the attempts of a running workload.
pub(crate) const REAPPLY: Backoff = Backoff::new(RETRY.first, Duration::from_secs(10));
/// The time after which it sends a refused token again, because the rule may have changed.
pub(crate) const REFUSAL_RETRY: Duration = Duration::from_secs(60);
/// Maximum size of the file with the saved join codes.
pub(crate) const SAVED_BYTES_MAX: u64 = 4 << 20;

const _: () = assert!(RETURN_WAIT.as_secs() < RETURN_TIMEOUT.as_secs());
const _: () = assert!(RETURN_TIMEOUT.as_secs() < LINK_TIMEOUT.as_secs());
const _: () = assert!(APPLICATION_BYTES_MAX + 256 < REQUEST_BYTES_MAX);
const _: () = assert!(BATCH_MAX * (APPLICATION_BYTES_MAX + 32) < REPLY_BYTES_MAX);
const _: () = assert!(FETCH_TIMEOUT.as_secs() < DECISION_TIMEOUT.as_secs());
