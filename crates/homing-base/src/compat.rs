//! Released names that Homing itself does not use.

use crate::record::{Seq, UnverifiedRecord};

impl UnverifiedRecord {
    /// Returns the unverified sequence.
    #[must_use]
    pub fn claimed_sequence(&self) -> Seq {
        self.claimed_rank().sequence
    }
}
