//! What a consent depends on: a fleet's policy and the subject's evidence (fields 18 and 19).

use minicbor::{Decode, Encode};

use super::{SignedStatement, Statement, StatementError, append_field};
use crate::attestation::Requirement;
use crate::cbor::{self, CborError};
use crate::key::IdentityKey;
use crate::record::Seq;

/// How a consent defers to the policy of a fleet. Without one, mutual trust replaces the policy.
///
/// `Narrow` and `Reset` are signed in place of a requirement. A requirement that cannot be read
/// counts as unmet, so neither can pass for a full grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Deference {
    /// The statement only narrows what the policy allows a fellow member.
    #[n(1)]
    Narrow,
    /// The statement cancels the issuer's earlier ones and asks for nothing.
    #[n(2)]
    Reset,
    /// The statement is a full grant until both sides are members of a fleet, and narrows from then
    /// on. It has a field of its own.
    #[n(3)]
    OnJoin,
}

impl SignedStatement {
    /// Returns how the statement defers to a fleet's policy, if it does.
    #[must_use]
    pub fn deference(&self) -> Option<Deference> {
        self.deference
    }

    /// Returns the evidence that the signer requires of the subject.
    ///
    /// # Errors
    /// Fails if this version does not understand the requirement, which then cannot be met.
    pub fn requirement(&self) -> Result<Option<Requirement>, CborError> {
        if let Ok(DeferringCondition { terms }) = self.field() {
            return Ok(terms.requirement);
        }
        Ok(self.field::<Condition>()?.requirement)
    }

    /// Returns whether the statement gives nothing but what a fleet's policy allows.
    #[must_use]
    pub fn is_within_policy(&self) -> bool {
        matches!(self.deference, Some(Deference::Narrow | Deference::Reset))
    }

    /// Signs the same terms as a statement that only narrows a fleet's policy.
    ///
    /// # Errors
    /// Fails for the key of another identity, or a requirement that this version cannot read.
    pub fn narrowed(&self, key: &IdentityKey) -> Result<Self, StatementError> {
        // A larger step could pass the peer's statement, and so answer its request or ask again.
        let sequence = Seq(self.sequence.0.saturating_add(1));
        Statement { sequence, ..self.content.clone() }
            .sign_limiting(
                key,
                self.requested().as_ref(),
                self.requirement()?,
                Some(Deference::Narrow),
                self.limits.clone(),
            )?
            .continuing(self, key)
            .with_ends(key, &self.ends)
    }
}

/// Field 18 of a statement. It is as long as the field 19 that replaces it, so that one always fits.
#[derive(Encode, Decode)]
#[cbor(map)]
struct OnJoin {
    #[n(18)]
    terms: DeferringTerms,
}

/// Field 19 of a statement.
#[derive(Encode, Decode)]
#[cbor(map)]
struct Condition {
    #[n(19)]
    requirement: Option<Requirement>,
}

/// Field 19 of a statement that defers to a fleet's policy.
#[derive(Encode, Decode)]
#[cbor(map)]
struct DeferringCondition {
    #[n(19)]
    terms: DeferringTerms,
}

#[derive(Encode, Decode)]
struct DeferringTerms {
    #[n(0)]
    deference: Deference,
    #[n(1)]
    requirement: Option<Requirement>,
}

/// Adds the fields to an encoded statement.
pub(super) fn append(
    payload: &mut Vec<u8>,
    mut deference: Option<Deference>,
    requirement: Option<Requirement>,
) {
    if deference.take_if(|deference| *deference == Deference::OnJoin).is_some() {
        let terms = DeferringTerms { deference: Deference::Narrow, requirement: None };
        append_field(payload, &OnJoin { terms });
    }
    if let Some(deference) = deference {
        let terms = DeferringTerms { deference, requirement };
        append_field(payload, &DeferringCondition { terms });
    } else if requirement.is_some() {
        append_field(payload, &Condition { requirement });
    }
}

/// Reads the deference of an encoded statement.
pub(super) fn read(payload: &[u8]) -> Option<Deference> {
    if let Ok(DeferringCondition { terms }) = cbor::decode(payload, payload.len()) {
        return Some(terms.deference);
    }
    cbor::decode::<OnJoin>(payload, payload.len()).ok().map(|_| Deference::OnJoin)
}
