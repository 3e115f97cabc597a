//! How long a consent was given for, which is what a renewal repeats.
//!
//! The dates say that only until the statement is signed again, or replaced by a refusal.

use std::time::Duration;

use minicbor::{Decode, Encode};

use super::{SignedStatement, append_field};
use crate::key::IdentityKey;

/// Field 23 of a statement.
#[derive(Encode, Decode)]
#[cbor(map)]
struct Field {
    #[n(23)]
    length_ms: u64,
}

impl SignedStatement {
    /// Returns how long this consent, or the one that it ends, was given for; `None` without end.
    #[must_use]
    pub fn length(&self) -> Option<Duration> {
        if let Ok(Field { length_ms }) = self.field() {
            return Some(Duration::from_millis(length_ms));
        }
        let dates = self.unconfirmed().map(|mark| (mark.issued, mark.expires));
        let (issued, expires) = dates.unwrap_or((self.issued, self.expires));
        Some(expires?.since(issued))
    }

    /// Gives a statement that has just been signed the length of an `earlier` one, if that fits.
    #[must_use]
    pub fn continuing(self, earlier: &Self, key: &IdentityKey) -> Self {
        let length = earlier.length().filter(|length| Some(*length) != self.length());
        let longer = length.and_then(|length| {
            let mut payload = self.envelope().ok()?.payload.to_vec();
            append_field(&mut payload, &Field { length_ms: length.as_millis().try_into().ok()? });
            self.content.clone().seal(key, &payload, self.limits.clone()).ok()
        });
        longer.unwrap_or(self)
    }
}
