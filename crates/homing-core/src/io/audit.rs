//! Inputs and outputs for this agent's audit log, and the state that it stores as a witness.

use homing_types::NodeId;
use homing_types::derived::Delegation;

use crate::audit::message::Fork;
use crate::audit::{Consistency, SignedNote};

/// An update from the shell about this agent's log.
#[derive(Clone, Debug)]
pub enum LogEvent {
    /// The log was opened; it signs nothing until [`LogRequest::Release`].
    Opened {
        /// The identity's delegation to the log key.
        delegation: Delegation,
        /// Its head.
        head: SignedNote,
    },
    /// The log has a new head.
    Head(SignedNote),
    /// The proof that [`LogRequest::Prove`] asked for.
    Proof {
        /// The witness that needs the proof.
        witness: NodeId,
        /// The head that the proof ends at.
        head: SignedNote,
        /// The proof.
        proof: Consistency,
    },
}

/// An instruction from the core to this agent's log.
#[derive(Clone, Debug)]
pub enum LogRequest {
    /// Allows the log to sign checkpoints.
    Release,
    /// Forbids signing because a witness holds a longer or different history.
    Refuse(String),
    /// Requests a consistency proof from size `old` to the head; answered by [`LogEvent::Proof`].
    Prove {
        /// The witness that needs the proof.
        witness: NodeId,
        /// Size of the head that the witness holds.
        old: u64,
    },
    /// Stores the latest cosigned head and the witnesses' key delegations.
    Cosigned(SignedNote, Vec<Delegation>),
}

/// A checkpoint that this node cosigned, as it is stored.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredCheckpoint {
    /// Delegation of the log's key.
    pub delegation: Vec<u8>,
    /// The signed checkpoint.
    pub note: String,
}

/// Witness state to persist.
#[derive(Clone, Debug, PartialEq)]
pub enum WitnessWrite {
    /// The newest cosigned checkpoint of a log, by its origin. A store needs to keep only the
    /// [`crate::audit::limits::LOGS_PER_OWNER_MAX`] newest logs of each owner.
    Head {
        /// The origin line that identifies the log.
        origin: String,
        /// The checkpoint and its delegation.
        held: StoredCheckpoint,
    },
    /// Evidence of a fork.
    Fork(Fork),
}

/// The reason for rejecting a checkpoint, as defined by C2SP tlog-witness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CosignError {
    /// The log is not known here (404).
    Unknown,
    /// No key of the log signed the checkpoint (403).
    Signature,
    /// The old size is larger than the checkpoint's (400).
    Malformed,
    /// The old size does not match the stored checkpoint (409).
    Conflict {
        /// The size of the stored checkpoint.
        held: u64,
    },
    /// The checkpoint is inconsistent with the stored one (422).
    Proof,
    /// The limit on witnessed logs has been reached.
    Full,
}
