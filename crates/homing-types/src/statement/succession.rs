//! Carries a statement over to a new working key.
//!
//! A thief may have signed a statement of an earlier key. The new key then signs it as
//! *unconfirmed*: a consent has already expired, and field 21 keeps its real expiry. Readers need no
//! rule of their own for that, and it outranks everything that the thief signs.

use minicbor::{Decode, Encode};

use super::{SignedStatement, Statement, StatementError, StatementKind, append_field};
use crate::key::IdentityKey;
use crate::record::Seq;
use crate::time::Wall;

/// An expiry that has passed by any clock.
const LONG_AGO: Wall = Wall(1);

/// Field 21 of a statement.
#[derive(Encode, Decode)]
#[cbor(map)]
struct Field {
    #[n(21)]
    unconfirmed: Unconfirmed,
}

/// The mark on a statement that waits for its owner's confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Unconfirmed {
    /// The date that the earlier key gave it, which a thief can choose freely.
    #[n(1)]
    pub issued: Wall,
    /// The expiry that it has once it is confirmed.
    #[n(2)]
    pub expires: Option<Wall>,
}

impl SignedStatement {
    /// Returns the mark of a statement that waits for a confirmation.
    #[must_use]
    pub fn unconfirmed(&self) -> Option<Unconfirmed> {
        Some(self.field::<Field>().ok()?.unconfirmed)
    }

    /// Signs exactly the same statement with another key of its issuer.
    ///
    /// # Errors
    /// [`StatementError::Key`] for the key of another identity.
    pub fn signed_again(&self, key: &IdentityKey) -> Result<Self, StatementError> {
        self.content.clone().seal(key, self.envelope()?.payload, self.limits.clone())
    }

    /// Signs the statement as unconfirmed. A consent is void until then, and a refusal applies.
    /// A consent that has run out leaves nothing to confirm.
    ///
    /// # Errors
    /// Fails for the key of another identity, or a requirement that this version cannot read.
    pub fn suspended(&self, now: Wall, key: &IdentityKey) -> Result<Self, StatementError> {
        let Statement { issued, expires, .. } = self.content;
        // A thief can put the mark on a grant that is in force, so no payload is signed as it is.
        let unconfirmed = self.unconfirmed().unwrap_or(Unconfirmed { issued, expires });
        let content = Statement {
            issued: self.date_of_copy(now),
            expires: self.is_consent().then_some(LONG_AGO),
            ..self.content.clone()
        };
        let mut payload = self.payload_with(&content)?;
        if !self.is_consent() || unconfirmed.expires.is_none_or(|end| end > now) {
            append_field(&mut payload, &Field { unconfirmed });
        }
        content
            .seal(key, &payload, self.limits.clone())?
            .continuing(self, key)
            .with_ends(key, &self.ends)?
            .marked(key, self.is_share)
    }

    /// Puts an unconfirmed statement back into force, with all its terms.
    ///
    /// # Errors
    /// The same as [`SignedStatement::suspended`].
    pub fn confirmed(&self, now: Wall, key: &IdentityKey) -> Result<Self, StatementError> {
        let content = Statement {
            // A larger step could pass the peer's answer, and so ask again.
            sequence: Seq(self.sequence.0.saturating_add(1)),
            issued: self.date_of_copy(now),
            expires: self.unconfirmed().map_or(self.expires, |mark| mark.expires),
            ..self.content.clone()
        };
        let payload = self.payload_with(&content)?;
        content
            .seal(key, &payload, self.limits.clone())?
            .continuing(self, key)
            .with_ends(key, &self.ends)?
            .marked(key, self.is_share)
    }

    fn is_consent(&self) -> bool {
        matches!(self.kind, StatementKind::Request | StatementKind::Grant)
    }

    /// A refusal keeps its date, which counts as a trust floor.
    fn date_of_copy(&self, now: Wall) -> Wall {
        if self.is_consent() { now } else { self.issued.min(now) }
    }

    fn payload_with(&self, content: &Statement) -> Result<Vec<u8>, StatementError> {
        content.payload(
            self.requested().as_ref(),
            self.requirement()?,
            self.deference,
            &self.limits,
        )
    }
}
