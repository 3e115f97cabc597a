//! Signed trust statements from one identity about another.
//!
//! ```text
//! COSE_Sign1, external AAD "homing trust statement v1", payload = map {
//!   1 kind (1 request, 2 grant, 3 reject, 4 revoke) | 2 from: public key | 3 to: node ID
//!   4 sequence | 5 issued ms | 6 expires ms? | 7 services [tstr]? (absent: all) | 8 reason? | 9 name?
//!   10 requested [tstr]? (empty: all) | 18 later [deference]?
//!   19 (requirement / [deference, requirement?])?
//!   20 services with limits? (bytes) | 21 unconfirmed {1 issued, 2 expires?}? | 23 length ms?
//!   24 ends of single services? }
//! ```
//! For each ordered pair, the statement with the highest [`Rank`] applies. A request implies the
//! requester's consent, so granting it makes trust mutual. See `spec/03-trust.md`.

mod deference;
mod ends;
mod length;
mod limits;
mod share;
mod succession;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use minicbor::{Decode, Encode};

use crate::attestation::Requirement;
use crate::cbor::{self, CborError};
use crate::certificate::{Generation, Rank};
use crate::key::{IdentityKey, PublicKey};
use crate::limits::{CLOCK_SKEW_MAX, REASON_BYTES_MAX, SERVICES_MAX, STATEMENT_BYTES_MAX};
use crate::name::{Name, Service};
use crate::node_id::NodeId;
use crate::permit::GrantLimits;
use crate::record::Seq;
use crate::sign1::{self, Domain, Envelope};
use crate::time::{Now, Wall};
pub use deference::Deference;
pub use succession::Unconfirmed;

/// The type of trust statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum StatementKind {
    /// Grants trust and asks for trust in return.
    #[n(1)]
    Request,
    /// Grants access to the listed services.
    #[n(2)]
    Grant,
    /// Declines a request.
    #[n(3)]
    Reject,
    /// Withdraws earlier trust.
    #[n(4)]
    Revoke,
}

/// The services that a statement covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Every service and port.
    All,
    /// Only the listed services.
    Only(BTreeSet<Service>),
}

impl Scope {
    /// Returns whether the scope includes `service`.
    #[must_use]
    pub fn covers(&self, service: &Service) -> bool {
        match self {
            Scope::All => true,
            Scope::Only(services) => services.contains(service),
        }
    }

    /// Returns whether `service` is in the scope or open to all trusted peers.
    #[must_use]
    pub fn admits(&self, service: &Service) -> bool {
        // An agent that offers nothing does not describe itself either.
        if matches!(self, Scope::Only(all) if all.is_empty()) && service.as_str() == Service::CARD {
            return false;
        }
        service.is_for_all_trusted() || self.covers(service)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::All => f.write_str("all"),
            Scope::Only(services) => {
                let list: Vec<_> = services.iter().map(Service::as_str).collect();
                f.write_str(&list.join(", "))
            }
        }
    }
}

/// The content of a statement; sign it with [`Statement::sign`].
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Statement {
    /// The type of trust statement.
    #[n(1)]
    pub kind: StatementKind,
    /// The issuer's public key.
    #[n(2)]
    pub from: PublicKey,
    /// The subject's node ID.
    #[n(3)]
    pub to: NodeId,
    /// The version number; the highest wins for each issuer and subject.
    #[n(4)]
    pub sequence: Seq,
    /// The signing time according to the signer's clock.
    #[n(5)]
    pub issued: Wall,
    /// The expiry time, or `None` if the trust lasts until revoked.
    #[n(6)]
    pub expires: Option<Wall>,
    /// The services covered, or `None` for all.
    #[n(7)]
    pub services: Option<Vec<Service>>,
    /// An explanation from the issuer.
    #[n(8)]
    pub reason: Option<String>,
    /// The name that the signer claims.
    #[n(9)]
    pub name: Option<Name>,
}

impl Statement {
    /// Returns the covered services as a [`Scope`].
    #[must_use]
    pub fn scope(&self) -> Scope {
        match &self.services {
            None => Scope::All,
            Some(list) => Scope::Only(list.iter().cloned().collect()),
        }
    }

    /// Returns the scope that a later grant inherits. A request offers the services it asks for,
    /// but asking for a peer's console must not open the requester's own.
    #[must_use]
    pub fn approved_scope(&self) -> Scope {
        let mut scope = self.scope();
        if let (StatementKind::Request, Scope::Only(services)) = (self.kind, &mut scope) {
            services.retain(|service| !service.is_console());
        }
        scope
    }

    /// Returns whether this is an unexpired request or grant.
    #[must_use]
    pub fn consents(&self, now: Now) -> bool {
        let yes = matches!(self.kind, StatementKind::Request | StatementKind::Grant);
        yes && self.expires.is_none_or(|end| end > now.wall)
    }

    /// Signs the statement.
    ///
    /// # Errors
    /// Returns [`StatementError`] if `key` does not match or the content exceeds a limit.
    pub fn sign(self, key: &IdentityKey) -> Result<SignedStatement, StatementError> {
        self.sign_requesting(key, None)
    }

    /// Signs the statement together with a request to use more of the other side's services.
    ///
    /// # Errors
    /// The same as [`Statement::sign`].
    pub fn sign_requesting(
        self,
        key: &IdentityKey,
        requested: Option<&Scope>,
    ) -> Result<SignedStatement, StatementError> {
        self.sign_requiring(key, requested, None)
    }

    /// Signs like [`Statement::sign_requesting`], and makes the consent depend on evidence.
    ///
    /// # Errors
    /// The same as [`Statement::sign`].
    pub fn sign_requiring(
        self,
        key: &IdentityKey,
        requested: Option<&Scope>,
        requirement: Option<Requirement>,
    ) -> Result<SignedStatement, StatementError> {
        self.sign_deferring(key, requested, requirement, None)
    }

    /// Signs like [`Statement::sign_requiring`], and makes the consent defer to a fleet's policy.
    ///
    /// # Errors
    /// The same as [`Statement::sign`].
    pub fn sign_deferring(
        self,
        key: &IdentityKey,
        requested: Option<&Scope>,
        requirement: Option<Requirement>,
        deference: Option<Deference>,
    ) -> Result<SignedStatement, StatementError> {
        self.sign_limiting(key, requested, requirement, deference, GrantLimits::new())
    }

    /// Signs like [`Statement::sign_deferring`], and limits the calls to some of the services.
    ///
    /// # Errors
    /// The same as [`Statement::sign`]; also [`StatementError::CallLimits`].
    pub fn sign_limiting(
        mut self,
        key: &IdentityKey,
        requested: Option<&Scope>,
        requirement: Option<Requirement>,
        deference: Option<Deference>,
        limits: GrantLimits,
    ) -> Result<SignedStatement, StatementError> {
        self.check_limits()?;
        if let Some(services) = self.services.as_mut().filter(|_| !limits.is_empty()) {
            // This is the order in which a reader restores them.
            services.sort();
            services.dedup();
        }
        let payload = self.payload(requested, requirement, deference, &limits)?;
        self.seal(key, &payload, limits)
    }

    /// Encodes the statement with the fields that the struct lacks.
    fn payload(
        &self,
        requested: Option<&Scope>,
        requirement: Option<Requirement>,
        deference: Option<Deference>,
        limits: &GrantLimits,
    ) -> Result<Vec<u8>, StatementError> {
        let mut payload = cbor::encode(&limits::hide(self, limits)?);
        if let Some(requested) = requested {
            AccessRequest::append(&mut payload, requested)?;
        }
        deference::append(&mut payload, deference, requirement);
        limits::append(&mut payload, limits)?;
        Ok(payload)
    }

    /// Signs `payload`, which is the encoding of this statement.
    fn seal(
        self,
        key: &IdentityKey,
        payload: &[u8],
        limits: GrantLimits,
    ) -> Result<SignedStatement, StatementError> {
        if key.public() != self.from {
            return Err(StatementError::Key);
        }
        let bytes = sign1::sign(key, Domain::TrustStatement, payload);
        let max = sign1::limit_for(key, STATEMENT_BYTES_MAX);
        if bytes.len() > max {
            return Err(StatementError::Encoding(CborError::TooLong { len: bytes.len(), max }));
        }
        let deference = deference::read(payload);
        Ok(SignedStatement {
            content: self,
            bytes,
            deference,
            limits,
            ends: ends::read(payload),
            is_share: share::read(payload),
            generation: key.generation(),
            epoch: key.epoch(),
        })
    }

    fn check_limits(&self) -> Result<(), StatementError> {
        let services = self.services.as_ref().map_or(0, Vec::len);
        if services > SERVICES_MAX {
            let what = "services";
            return Err(StatementError::Limit { what, len: services, max: SERVICES_MAX });
        }
        let reason = self.reason.as_ref().map_or(0, String::len);
        if reason > REASON_BYTES_MAX {
            let what = "bytes in the reason";
            return Err(StatementError::Limit { what, len: reason, max: REASON_BYTES_MAX });
        }
        if self.reason.as_ref().is_some_and(|r| r.chars().any(char::is_control)) {
            return Err(StatementError::ControlCharacter);
        }
        Ok(())
    }
}

/// Field 10 of a statement, kept separate because callers build [`Statement`] as a struct literal.
#[derive(Encode, Decode)]
#[cbor(map)]
struct AccessRequest {
    /// The requested services; empty means all.
    #[n(10)]
    services: Vec<Service>,
}

impl AccessRequest {
    /// Adds the field to an encoded statement, unless no service is requested.
    fn append(payload: &mut Vec<u8>, requested: &Scope) -> Result<(), StatementError> {
        let services: Vec<_> = match requested {
            Scope::All => Vec::new(),
            Scope::Only(services) if services.is_empty() => return Ok(()),
            Scope::Only(services) => services.iter().cloned().collect(),
        };
        if services.len() > SERVICES_MAX {
            return Err(StatementError::Limit {
                what: "services",
                len: services.len(),
                max: SERVICES_MAX,
            });
        }
        append_field(payload, &Self { services });
        Ok(())
    }
}

/// Adds the only entry of the map `field` to an encoded statement.
fn append_field(payload: &mut Vec<u8>, field: &impl Encode<()>) {
    // A map of fewer than 24 entries has its length in the first byte (RFC 8949 §3).
    payload[0] += 1;
    payload.extend(&cbor::encode(field)[1..]);
}

/// A parsed statement whose signature has not been checked.
#[derive(Clone, Debug)]
pub struct UnverifiedStatement {
    content: Statement,
    bytes: Vec<u8>,
}

impl UnverifiedStatement {
    /// Parses a signed statement.
    ///
    /// # Errors
    /// [`StatementError::Encoding`], [`StatementError::Limit`], [`StatementError::ControlCharacter`].
    pub fn parse(bytes: &[u8]) -> Result<Self, StatementError> {
        let content: Statement = Envelope::open(bytes, STATEMENT_BYTES_MAX)?.decode()?;
        content.check_limits()?;
        Ok(Self { content, bytes: bytes.to_vec() })
    }

    /// Verifies the statement. Expiry is checked on use, because an expired statement still
    /// supersedes older ones.
    ///
    /// # Errors
    /// [`StatementError::Signature`] or [`StatementError::FromTheFuture`].
    pub fn verify(self, now: Now) -> Result<SignedStatement, StatementError> {
        let envelope = Envelope::open(&self.bytes, STATEMENT_BYTES_MAX)?;
        let Statement { from, issued, .. } = self.content;
        let certificate = envelope
            .verify(&from, Domain::TrustStatement)
            .map_err(|_| StatementError::Signature { key: from })?;
        let (payload, generation) = (envelope.payload, Generation::of(certificate.as_ref()));
        if issued > now.wall.after(CLOCK_SKEW_MAX) {
            return Err(StatementError::FromTheFuture { issued, now: now.wall });
        }

        let deference = deference::read(payload);
        let ends = ends::read(payload);
        let is_share = share::read(payload);
        let mut content = self.content;
        let limits = limits::restore(&mut content, payload).unwrap_or_default();
        let epoch = Generation::epoch_of(certificate.as_ref());

        Ok(SignedStatement {
            content,
            bytes: self.bytes,
            deference,
            limits,
            ends,
            is_share,
            generation,
            epoch,
        })
    }
}

/// A verified statement, with the bytes that were signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedStatement {
    content: Statement,
    bytes: Vec<u8>,
    deference: Option<Deference>,
    limits: GrantLimits,
    ends: BTreeMap<Service, Wall>,
    is_share: bool,
    generation: Generation,
    epoch: Generation,
}

impl SignedStatement {
    /// Returns the generation of the key that signed it.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.generation
    }

    /// Returns the epoch of that key.
    #[must_use]
    pub fn epoch(&self) -> Generation {
        self.epoch
    }

    /// Returns its place among the statements of its issuer about its subject.
    #[must_use]
    pub fn rank(&self) -> Rank {
        Rank { generation: self.generation, sequence: self.sequence }
    }

    fn envelope(&self) -> Result<Envelope<'_>, CborError> {
        Envelope::open(&self.bytes, STATEMENT_BYTES_MAX)
    }

    fn field<T: for<'b> Decode<'b, ()>>(&self) -> Result<T, CborError> {
        self.envelope()?.decode()
    }

    /// Returns the limits on calls to the covered services.
    #[must_use]
    pub fn limits(&self) -> &GrantLimits {
        &self.limits
    }

    /// Returns the services that the signer asks to use. A malformed request counts as none.
    #[must_use]
    pub fn requested(&self) -> Option<Scope> {
        let AccessRequest { services } = self.field().ok()?;
        match services.len() {
            0 => Some(Scope::All),
            1..=SERVICES_MAX => Some(Scope::Only(services.into_iter().collect())),
            _ => None,
        }
    }

    /// Returns the signed encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl std::ops::Deref for SignedStatement {
    type Target = Statement;
    fn deref(&self) -> &Statement {
        &self.content
    }
}

/// The reason a statement was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StatementError {
    /// The CBOR is oversized, non-deterministic or has the wrong structure.
    #[error("not a trust statement: {0}")]
    Encoding(#[from] CborError),
    /// The signature is invalid.
    #[error("the signature is not valid for key {key}")]
    Signature {
        /// The claimed signing key.
        key: PublicKey,
    },
    /// The signing key does not match the issuer.
    #[error("the statement's issuer does not match the signing key")]
    Key,
    /// The signing time is further in the future than clock skew allows.
    #[error(
        "the statement was issued at {issued}, but the local time is {now}: one of the clocks is wrong"
    )]
    FromTheFuture {
        /// The signing time according to the signer's clock.
        issued: Wall,
        /// The local time at verification.
        now: Wall,
    },
    /// A field exceeds its limit.
    #[error("too many {what}: {len} (at most {max})")]
    Limit {
        /// A description of the field.
        what: &'static str,
        /// The actual count.
        len: usize,
        /// The maximum count.
        max: usize,
    },
    /// The text contains control characters, which could garble a terminal.
    #[error("the reason cannot contain control characters")]
    ControlCharacter,
    /// The limits on calls are invalid, or do not fit the services.
    #[error("{0}")]
    CallLimits(String),
}
