//! Identifiers that the shell, the agent and the protocols share.

use crate::limits::PREFIX_DIGITS_MIN;

/// Identifies a connection on `homing/mesh/1`; assigned by the shell and never reused within a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId(pub u64);

/// Identifies a connection attempt; assigned by the core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DialId(pub u64);

/// Identifies a local command; assigned by the shell and echoed in its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// Returns whether `text` can be the start of a node ID, and is long enough to stand for it.
pub(crate) fn is_id_prefix(text: &str) -> bool {
    text.len() >= PREFIX_DIGITS_MIN && text.bytes().all(|b| b.is_ascii_hexdigit())
}
