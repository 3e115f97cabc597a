//! An append-only Merkle log of signed entries, with checkpoints, proofs and witnesses.
//!
//! ```text
//! Fact ─sign─► entry (COSE_Sign1) ─leaf hash─► tree ─root─► checkpoint (signed note) ─► cosignatures
//!                  │                            │
//!                  └─ bundles of 256            └─ tiles of 256 hashes ─► inclusion, consistency
//! ```
//! Hashing follows RFC 9162 §2.1. Files and texts follow C2SP tlog-tiles, tlog-checkpoint,
//! signed-note, tlog-cosignature and tlog-proof, so standard tools can read them.
//! `spec/14-audit.md` defines the entries, which contain endpoints only as digests. Storage is in
//! `homing-audit-log`.

pub mod bundle;
pub mod checkpoint;
pub mod entry;
pub mod history;
pub mod limits;
pub(crate) mod message;
pub mod note;
pub mod proof;
pub mod review;
pub mod tiles;
pub mod tree;
mod watch;
pub mod witness;

use homing_types::derived::Delegation;
use homing_types::{Certificate, Generation, sign1};

pub use bundle::{Anchor, ProofBundle};
pub use checkpoint::{Checkpoint, Cosignature};
pub use entry::{Entry, EntryError, Fact, SignedEntry, UnverifiedEntry};
pub use note::{NoteError, NoteKey, NoteSigner, SignedNote};
pub use proof::{Consistency, ConsistencyProof, Inclusion, TlogProof};
pub use tree::{Frontier, Hash};

/// The purpose of the derived key that signs checkpoints.
pub const PURPOSE_LOG: &str = "audit log";
/// The purpose of the derived key that cosigns others' checkpoints.
pub const PURPOSE_COSIGNER: &str = "audit cosigner";

/// Returns the origin of the log that `identity` created at `begun`. A replacement for a lost log
/// gets a new origin, so it never contradicts earlier checkpoints.
#[must_use]
pub fn origin(identity: &homing_types::NodeId, begun: homing_types::Wall) -> String {
    format!("homing.audit/{identity}/{}", begun.0)
}

/// Returns the time at which the log with this origin was created.
#[must_use]
pub fn begun(origin: &str) -> Option<homing_types::Wall> {
    checkpoint::decimal(origin.rsplit('/').next()?).map(homing_types::Wall)
}

/// Returns whether `name` is a valid origin for a log of `identity`.
#[must_use]
pub fn is_log_of(name: &str, identity: &homing_types::NodeId) -> bool {
    let begun = name.strip_prefix(&format!("homing.audit/{identity}/"));
    begun.is_some_and(|begun| checkpoint::decimal(begun).is_some())
}

/// Verifies a delegation and returns the log's owner and key.
#[must_use]
pub fn read_log(delegation: &[u8]) -> Option<(homing_types::NodeId, NoteKey)> {
    let verified = Delegation::verify(delegation).ok().filter(|d| d.purpose == PURPOSE_LOG)?;
    if !is_log_of(&verified.name, &verified.identity.node_id()) {
        return None;
    }
    let key = NoteKey::new(&verified.name, note::KeyType::Ed25519, verified.key)?;
    Some((verified.identity.node_id(), key))
}

/// Returns the epoch of the key behind a delegation. The logs of earlier epochs have stolen keys.
#[must_use]
pub fn epoch_of(delegation: &[u8]) -> Generation {
    let verified = sign1::is_certified(delegation).then(|| Delegation::verify(delegation).ok());
    verified.flatten().and_then(|it| it.certificate().map(Certificate::epoch)).unwrap_or_default()
}

/// Returns the name under which `identity` cosigns.
#[must_use]
pub fn cosigner_name(identity: &homing_types::NodeId) -> String {
    format!("homing.witness/{identity}")
}
