//! Inputs and outputs for this agent's audit log.

use homing_base::NodeId;
use homing_base::derived::Delegation;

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
