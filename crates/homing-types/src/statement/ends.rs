//! Field 24 of a statement: the services that end before the statement does.
//!
//! A pair has one statement in each direction, and the expiry of either ends all trust. A service
//! that is lent beside others therefore needs an end of its own.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::{Scope, SignedStatement, StatementError, append_field};
use crate::{IdentityKey, Service, Wall, cbor};

#[derive(Encode, Decode)]
#[cbor(map)]
struct Field {
    #[n(24)]
    ends: Vec<(Service, Wall)>,
}

impl SignedStatement {
    /// Returns the services that end before the statement does.
    #[must_use]
    pub fn ends(&self) -> &BTreeMap<Service, Wall> {
        &self.ends
    }

    /// Returns when the consent to one service ends.
    #[must_use]
    pub fn end_of(&self, service: &Service) -> Option<Wall> {
        self.ends.get(service).copied().into_iter().chain(self.expires).min()
    }

    /// Returns the scope without the services whose own end has passed.
    #[must_use]
    pub fn scope_at(&self, now: Wall) -> Scope {
        let mut scope = self.scope();
        if let Scope::Only(services) = &mut scope {
            services.retain(|service| self.ends.get(service).is_none_or(|end| *end > now));
        }
        scope
    }

    /// Signs a statement that has no ends again, with those of the services that it lists.
    ///
    /// # Errors
    /// Fails for the key of another identity, or if the statement becomes too long.
    pub fn with_ends(
        self,
        key: &IdentityKey,
        ends: &BTreeMap<Service, Wall>,
    ) -> Result<Self, StatementError> {
        let mut ends = Vec::from_iter(ends.clone());
        ends.retain(|(service, _)| self.services.as_ref().is_some_and(|it| it.contains(service)));
        if ends.is_empty() {
            return Ok(self);
        }
        let mut payload = self.envelope()?.payload.to_vec();
        append_field(&mut payload, &Field { ends });
        self.content.seal(key, &payload, self.limits)
    }
}

/// Reads the field of an encoded statement.
pub(super) fn read(payload: &[u8]) -> BTreeMap<Service, Wall> {
    let field = cbor::decode::<Field>(payload, payload.len());
    field.map_or_default(|field| field.ends.into_iter().collect())
}
