//! Memberships: an invitation, terms signed with its key, and the member's countersignature.
//!
//! ```text
//! membership  = COSE_Sign1 by the member { 1 certificate | 2 sealed invitation secret }
//! certificate = COSE_Sign1 by the invitation key or its counter { 1 invitation | 2 terms | 3 counted? }
//! ```
//! The countersignature stops a token holder from enrolling somebody else's identity. The sealed
//! secret lets the member renew on any host that has its identity key. A confirmed member signs its
//! own certificates, and has zeros in place of the secret.

use std::sync::Arc;
use std::time::Duration;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::limits::{EPHEMERAL_LIFETIME, MEMBERSHIP_BYTES_MAX};
use super::signed::Payload;
use super::{FleetError, FleetId, Invitation, Notice, Party, Role};
use crate::limits::RECORD_BYTES_MAX;
use crate::record::append_fields;
use crate::sign1::Envelope;
use crate::{
    AgentRecord, Generation, IdentityKey, Name, NodeId, PublicKey, Record, Service, Wall, cbor,
};

/// What a membership states about its member.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Terms {
    /// The member's identity key.
    #[n(1)]
    pub member: PublicKey,
    /// The name that it claims in the fleet.
    #[n(2)]
    pub name: Option<Name>,
    /// The invitation's tags. None may be left out, because that could evade a deny rule.
    #[n(3)]
    pub tags: Vec<Name>,
    /// The services that it may use; `None` leaves it to the policy.
    #[n(4)]
    pub uses: Option<Vec<Service>>,
    /// The services that it may offer; `None` leaves it to the policy.
    #[n(5)]
    pub offers: Option<Vec<Service>>,
    /// When it joined, which renewals do not change.
    #[n(6)]
    pub since: Wall,
    /// The start of this period; the membership with the latest start wins.
    #[n(7)]
    pub from: Wall,
    /// The end of this period.
    #[n(8)]
    pub until: Wall,
    /// Whether it is dropped from lists soon after it disconnects.
    #[n(9)]
    pub ephemeral: Option<bool>,
    /// Whether nobody has chosen its name, which comes from its machine.
    #[n(10)]
    pub default_name: Option<bool>,
}

impl Terms {
    /// Returns the widest terms that the invitation allows, without a name.
    #[must_use]
    pub fn new(now: Wall, member: PublicKey, invitation: &Invitation) -> Self {
        let Invitation { tags, uses, offers, ephemeral, .. } = invitation.clone();
        Self {
            member,
            name: None,
            tags,
            uses,
            offers,
            since: now,
            from: now,
            until: now,
            ephemeral,
            default_name: None,
        }
        .renewed(now, invitation)
    }

    /// Returns the same terms for a period that starts now.
    #[must_use]
    pub fn renewed(self, now: Wall, invitation: &Invitation) -> Self {
        let mut lifetime = Duration::from_millis(invitation.lifetime_ms);
        if self.is_ephemeral() && invitation.use_limit().is_none() {
            lifetime = lifetime.min(EPHEMERAL_LIFETIME);
        }
        let until = now.after(lifetime).min(invitation.expires);
        Self { since: self.since.min(now), from: now, until, ..self }
    }

    /// Returns whether the member is ephemeral.
    #[must_use]
    pub fn is_ephemeral(&self) -> bool {
        self.ephemeral == Some(true)
    }

    /// Returns whether its name comes from its machine, and so replaces no other member.
    #[must_use]
    pub fn is_named_by_default(&self) -> bool {
        self.default_name == Some(true)
    }

    /// Returns whether the member has exactly these tags, in any order.
    #[must_use]
    pub fn has_tags(&self, tags: &[Name]) -> bool {
        is_subset(&self.tags, tags) && is_subset(tags, &self.tags)
    }

    fn check(&self, invitation: &Invitation) -> Result<(), FleetError> {
        if self.from >= invitation.expires {
            return Err(FleetError::InvitationExpired { at: invitation.expires });
        }

        // The holder of a token writes these terms, so none may be wider than the invitation.
        let narrower = |claimed: &Option<Vec<Service>>, limit: &Option<Vec<Service>>| match limit {
            Some(limit) => claimed.as_ref().is_some_and(|claimed| is_subset(claimed, limit)),
            None => true,
        };
        let lifetime = Duration::from_millis(invitation.lifetime_ms);
        let end = self.from.after(lifetime).min(invitation.expires);
        let checks = [
            ("tags", self.tags == invitation.tags),
            ("services used", narrower(&self.uses, &invitation.uses)),
            ("services offered", narrower(&self.offers, &invitation.offers)),
            ("validity", self.since <= self.from && self.from < self.until && self.until <= end),
            ("permanence", self.is_ephemeral() || invitation.ephemeral != Some(true)),
        ];
        if let Some((what, _)) = checks.into_iter().find(|(_, passed)| !passed) {
            return Err(FleetError::Widened { what });
        }

        match (&self.name, &invitation.names) {
            (Some(name), Some(pattern)) if !pattern.matches(name) => {
                Err(FleetError::NameNotAllowed { name: name.clone(), pattern: pattern.clone() })
            }
            _ => Ok(()),
        }
    }
}

fn is_subset<T: PartialEq>(part: &[T], whole: &[T]) -> bool {
    part.iter().all(|item| whole.contains(item))
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Certificate {
    #[cbor(n(1), with = "minicbor::bytes")]
    invitation: Vec<u8>,
    #[n(2)]
    terms: Terms,
    #[n(3)]
    counted: Option<bool>,
}

impl Payload for Certificate {
    const AAD: &'static [u8] = b"homing fleet certificate v1";
    const BYTES_MAX: usize = MEMBERSHIP_BYTES_MAX;
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Acceptance {
    #[cbor(n(1), with = "minicbor::bytes")]
    certificate: Vec<u8>,
    #[cbor(n(2), with = "minicbor::bytes")]
    sealed: [u8; 32],
}

impl Payload for Acceptance {
    const AAD: &'static [u8] = b"homing fleet membership v1";
    const BYTES_MAX: usize = MEMBERSHIP_BYTES_MAX;
}

/// Field 15 of a record, kept separate because callers build [`AgentRecord`] as a struct literal.
#[derive(Encode, Decode)]
#[cbor(map)]
struct RecordField {
    #[n(15)]
    memberships: Vec<ByteVec>,
}

/// A correctly signed membership within its invitation's limits. Anyone can sign an invitation, so
/// it proves nothing until [`Ledger::check`](super::Ledger::check) accepts it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership(Arc<Parsed>);

#[derive(Debug, PartialEq, Eq)]
struct Parsed {
    node_id: NodeId,
    notice: Notice,
    terms: Terms,
    counted: bool,
    generation: Generation,
    epoch: Generation,
    sealed: [u8; 32],
    bytes: Vec<u8>,
}

impl Membership {
    /// Signs a membership for a period that starts now. A confirmation needs no `secret`.
    ///
    /// # Errors
    /// Fails if a key does not match, or the terms exceed the invitation.
    pub fn issue(
        now: Wall,
        identity: &IdentityKey,
        invitation: &Notice,
        secret: &IdentityKey,
        terms: Terms,
    ) -> Result<Self, FleetError> {
        let limits = invitation.as_invitation()?;
        let terms = terms.renewed(now, limits);
        if limits.confirmed().is_none() {
            return Self::parse(&Self::sign_unchecked(identity, invitation, secret, terms));
        }
        let invitation = invitation.bytes().to_vec();
        let certificate =
            Certificate { invitation, terms, counted: Some(true) }.signed_by(identity);
        Self::parse(&Acceptance { certificate, sealed: [0; 32] }.signed_by(identity))
    }

    /// Signs any terms with any keys, for test vectors and simulated adversaries.
    #[must_use]
    pub fn sign_unchecked(
        identity: &IdentityKey,
        invitation: &Notice,
        secret: &IdentityKey,
        terms: Terms,
    ) -> Vec<u8> {
        let invitation = invitation.bytes().to_vec();
        let certificate = Certificate { invitation, terms, counted: None }.signed_by(secret);
        let sealed = seal(identity, secret);
        Acceptance { certificate, sealed }.signed_by(identity)
    }

    /// Parses a membership and verifies its signatures and limits.
    ///
    /// # Errors
    /// Fails if it is malformed, forged or wider than its invitation.
    pub fn parse(bytes: &[u8]) -> Result<Self, FleetError> {
        let (Acceptance { certificate, sealed }, by_member) = Acceptance::open(bytes)?;
        let (Certificate { invitation, terms, counted }, by_issuer) =
            Certificate::open(&certificate)?;
        let notice = Notice::parse(&invitation)?;
        let invitation = notice.as_invitation()?;
        terms.check(invitation)?;

        let counter = invitation.limit.filter(|_| counted == Some(true)).map(|limit| limit.counter);
        if invitation.confirmed().is_some_and(|member| member != terms.member || counter.is_none())
        {
            return Err(FleetError::Widened { what: "identity" });
        }

        match counter {
            Some(counter) => by_issuer.verify_agent(&counter).map(drop)?,
            None => by_issuer.verify(&invitation.key)?,
        }
        let certificate = by_member.verify_agent(&terms.member)?;

        let (node_id, counted) = (terms.member.node_id(), counter.is_some());
        Ok(Self(Arc::new(Parsed {
            node_id,
            notice,
            terms,
            counted,
            generation: Generation::of(certificate.as_ref()),
            epoch: Generation::epoch_of(certificate.as_ref()),
            sealed,
            bytes: bytes.to_vec(),
        })))
    }

    /// Signs the next period.
    ///
    /// # Errors
    /// Fails if the invitation has expired or `identity` is not the member's.
    pub fn renew(&self, now: Wall, identity: &IdentityKey) -> Result<Self, FleetError> {
        self.reissue(now, identity, self.notice(), self.0.terms.clone())
    }

    /// Signs the next period under this invitation, an extension of it or a confirmation.
    ///
    /// # Errors
    /// Fails if `notice` has expired, is for another invitation or member, or forbids the terms.
    pub fn reissue(
        &self,
        now: Wall,
        identity: &IdentityKey,
        notice: &Notice,
        terms: Terms,
    ) -> Result<Self, FleetError> {
        Self::issue(now, identity, notice, &self.unseal(identity), terms)
    }

    /// Countersigns the same period with a new working key, which needs neither counter nor token.
    ///
    /// # Errors
    /// Fails if `identity` is not the member's.
    pub fn signed_again(&self, identity: &IdentityKey) -> Result<Self, FleetError> {
        let (mut acceptance, _) = Acceptance::open(self.bytes())?;
        if self.can_unseal(identity) {
            acceptance.sealed = seal(identity, &self.unseal(identity));
        }
        Self::parse(&acceptance.signed_by(identity))
    }

    /// Returns whether `identity` can read the invitation's secret from this membership.
    #[must_use]
    pub fn can_unseal(&self, identity: &IdentityKey) -> bool {
        self.unseal(identity).public() == self.invitation().key
    }

    /// Opens the invitation's secret, which may have been sealed before a theft. The wrong identity
    /// gets a key whose signatures are refused.
    fn unseal(&self, identity: &IdentityKey) -> IdentityKey {
        let (key, purpose) = (self.invitation().key, seal_purpose(self.invitation().key));
        let open = |pad: &[u8; 32]| IdentityKey::from_seed(mask(pad, &self.0.sealed));
        let mut former = identity.former_secrets(&purpose).into_iter().map(|pad| open(&pad));
        let found = former.find(|secret| secret.public() == key);
        found.unwrap_or_else(|| open(&identity.derive_secret(&purpose)))
    }

    /// Returns the generation of the member's key that countersigned it.
    #[must_use]
    pub fn generation(&self) -> Generation {
        self.0.generation
    }

    /// Returns the epoch of that key.
    #[must_use]
    pub fn epoch(&self) -> Generation {
        self.0.epoch
    }

    /// Returns whether a signer has confirmed the member, which then no longer needs its invitation.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.invitation().confirmed().is_some()
    }

    /// Returns whether the invitation's counter still has to sign these terms.
    #[must_use]
    pub fn awaits_counter(&self) -> bool {
        self.invitation().limit.is_some() && !self.0.counted
    }

    /// Signs these terms as the invitation's counter and returns the certificate.
    #[must_use]
    pub fn certify(&self, counter: &IdentityKey) -> Vec<u8> {
        let (invitation, terms) = (self.notice().bytes().to_vec(), self.0.terms.clone());
        Certificate { invitation, terms, counted: Some(true) }.signed_by(counter)
    }

    /// Countersigns the certificate that the counter issued for this application.
    ///
    /// # Errors
    /// Fails unless the counter has signed exactly these terms.
    pub fn accept(&self, identity: &IdentityKey, certificate: Vec<u8>) -> Result<Self, FleetError> {
        let accepted =
            Self::parse(&Acceptance { certificate, sealed: self.0.sealed }.signed_by(identity))?;
        let same = accepted.notice() == self.notice() && accepted.0.terms == self.0.terms;
        if same && accepted.0.counted { Ok(accepted) } else { Err(FleetError::Uncounted) }
    }

    /// Signs the record again with as many memberships as fit. The original must not be published.
    #[must_use]
    pub fn attach(mut record: Record, key: &IdentityKey, memberships: &[Self]) -> Record {
        let mut field = RecordField { memberships: Vec::new() };
        for membership in memberships {
            field.memberships.push(membership.bytes().to_vec().into());
            let content = AgentRecord::clone(&record);
            let mut payload = cbor::encode(&content);
            append_fields(&mut payload, &field);
            append_fields(&mut payload, &record.service_fields());
            match content.sign_payload(key, &payload) {
                Ok(longer) => record = longer,
                Err(_) => drop(field.memberships.pop()),
            }
        }
        record
    }

    /// Returns the memberships in a record without parsing them.
    #[must_use]
    pub fn encoded_in(record: &Record) -> Vec<ByteVec> {
        Envelope::open(record.bytes(), RECORD_BYTES_MAX)
            .and_then(|envelope| envelope.decode::<RecordField>())
            .map_or_else(|_| Vec::new(), |field| field.memberships)
    }

    /// Returns the correctly signed memberships of a record's owner.
    #[must_use]
    pub fn of_record(record: &Record) -> Vec<Self> {
        let parsed =
            Self::encoded_in(record).into_iter().filter_map(|bytes| Self::parse(&bytes).ok());
        parsed.filter(|membership| membership.node_id() == record.node_id()).collect()
    }

    /// Returns the signed encoding.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Returns the member's node ID.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.0.node_id
    }

    /// Returns the fleet that the invitation is for.
    #[must_use]
    pub fn fleet(&self) -> FleetId {
        self.notice().fleet()
    }

    /// Returns the fleet's name as given in the invitation.
    #[must_use]
    pub fn fleet_name(&self) -> &Name {
        self.notice().fleet_name()
    }

    /// Returns the signed invitation.
    #[must_use]
    pub fn notice(&self) -> &Notice {
        &self.0.notice
    }

    /// Returns the invitation's limits.
    #[must_use]
    pub fn invitation(&self) -> &Invitation {
        self.notice().invitation().expect("parsing has checked the notice's kind")
    }

    /// Returns the role on which its claim to its name rests.
    #[must_use]
    pub fn role(&self) -> Role<'_> {
        self.invitation().role()
    }

    /// Describes the member for a policy, assuming that it holds the name it claims.
    #[must_use]
    pub fn party(&self) -> Party<'_> {
        Party {
            node_id: self.node_id(),
            name: self.name.as_ref(),
            tags: &self.tags,
            uses: self.uses.as_deref(),
            offers: self.offers.as_deref(),
        }
    }
}

impl std::ops::Deref for Membership {
    type Target = Terms;

    fn deref(&self) -> &Terms {
        &self.0.terms
    }
}

/// Seals an invitation's secret. Each pad is only ever used for that one secret.
fn seal(identity: &IdentityKey, secret: &IdentityKey) -> [u8; 32] {
    mask(&identity.derive_secret(&seal_purpose(secret.public())), &secret.to_secret_seed())
}

fn seal_purpose(invitation: PublicKey) -> String {
    format!("fleet invitation {invitation}")
}

fn mask(pad: &[u8; 32], bytes: &[u8; 32]) -> [u8; 32] {
    std::array::from_fn(|index| bytes[index] ^ pad[index])
}
