//! Field 25 of a statement, which marks one that exists only for shares; and the end of a share.
//!
//! An ordinary statement still limits a peer that later joins its issuer's fleet. One with this mark
//! does not.

use minicbor::{Decode, Encode};

use super::{Deference, SignedStatement, Statement, StatementError, StatementKind, append_field};
use crate::{IdentityKey, Seq, Service, cbor};

#[derive(Encode, Decode)]
#[cbor(map)]
struct Field {
    #[n(25)]
    is_share: bool,
}

impl SignedStatement {
    /// Returns whether the statement only lends, borrows or ends shares.
    #[must_use]
    pub fn is_share(&self) -> bool {
        self.is_share
    }

    /// Signs a statement that has just been made again, with the mark if `is_share`.
    ///
    /// # Errors
    /// Fails for the key of another identity, or if the statement becomes too long.
    pub fn marked(self, key: &IdentityKey, is_share: bool) -> Result<Self, StatementError> {
        if !is_share {
            return Ok(self);
        }
        let mut payload = self.envelope()?.payload.to_vec();
        append_field(&mut payload, &Field { is_share });
        self.content.seal(key, &payload, self.limits)
    }

    /// Signs a copy of a consent that lists only `services`, or without any list its revocation.
    ///
    /// The copy keeps the date, and its sequence is higher by one. So whatever the issuer has decided
    /// later, on another host, still outranks it.
    ///
    /// # Errors
    /// Fails for the key of another identity, or a requirement that this version cannot read.
    pub fn reduced(
        &self,
        key: &IdentityKey,
        services: Option<Vec<Service>>,
    ) -> Result<Self, StatementError> {
        let is_revoked = services.is_none();
        let services = services.unwrap_or_default();
        let mut limits = self.limits.clone();
        limits.retain(|service, _| services.contains(service));
        let sequence = Seq(self.sequence.0.saturating_add(1));
        let mut content = Statement { sequence, services: Some(services), ..self.content.clone() };
        let mut deference = self.deference;
        let mut is_share = self.is_share;
        if is_revoked {
            content.kind = StatementKind::Revoke;
            content.expires = None;
            is_share = deference.take() == Some(Deference::OnJoin);
        }
        content
            .sign_limiting(key, None, self.requirement()?, deference, limits)?
            .continuing(self, key)
            .with_ends(key, &self.ends)?
            .marked(key, is_share)
    }
}

/// Reads the field of an encoded statement.
pub(super) fn read(payload: &[u8]) -> bool {
    cbor::decode::<Field>(payload, payload.len()).is_ok_and(|field| field.is_share)
}
