//! The limits of a session that moves.

/// How often a request is sent, if no server reads it or it starts no work.
pub(super) const SENDS_MAX: u32 = 8;
/// The servers at which a session can have work. The oldest is closed, an idle one first.
pub(super) const LEGS_MAX: usize = 8;
/// The tasks and open questions whose servers are remembered. The oldest is forgotten.
pub(super) const HANDLES_MAX: usize = 4_096;
/// The unanswered requests of one server that are remembered. The oldest is forgotten.
pub(super) const QUESTIONS_MAX: usize = 256;
