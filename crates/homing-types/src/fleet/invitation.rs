//! Invitations: keys that may sign memberships within stated limits.

use std::str::FromStr;

use hkdf::Hkdf;
use minicbor::{Decode, Encode};
use sha2::Sha256;
use zeroize::Zeroizing;

use super::error::{FleetError, within};
use super::limits::{
    EPHEMERAL_CONFIRMATION, LIFETIME_DEFAULT_MS, LIFETIME_MIN_MS, MEMBER_TAGS_MAX, NEVER, USES_MAX,
};
use crate::limits::SERVICES_MAX;
use crate::name::{LabelError, text_form};
use crate::{IdentityKey, Name, PublicKey, Service, Wall};

const LABEL_CONTEXT: &[u8] = b"homing invitation label v1\0";

/// An invitation key and the limits on the memberships that it signs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Invitation {
    /// The key whose secret is in the token; it also identifies the invitation.
    #[n(1)]
    pub key: PublicKey,
    /// The time at which the invitation and all its unconfirmed memberships end.
    #[n(2)]
    pub expires: Wall,
    /// The longest time between two renewals of a membership.
    #[n(3)]
    pub lifetime_ms: u64,
    /// The tags that its members have.
    #[n(4)]
    pub tags: Vec<Name>,
    /// The services that its members may use; `None` leaves it to the policy.
    #[n(5)]
    pub uses: Option<Vec<Service>>,
    /// The services that its members may offer; `None` leaves it to the policy.
    #[n(6)]
    pub offers: Option<Vec<Service>>,
    /// The names that its members may have. Invitations without a pattern cannot claim them.
    #[n(7)]
    pub names: Option<NamePattern>,
    /// Whether all its members are ephemeral.
    #[n(8)]
    pub ephemeral: Option<bool>,
    /// A limit on the number of identities that may join.
    #[n(9)]
    pub limit: Option<UseLimit>,
    /// Whether its members get confirmed, so that they stay after it has expired.
    #[n(10)]
    pub lasting: Option<bool>,
    #[n(11)]
    pub(super) reissue: Option<Reissue>,
    /// The name by which its signer can find it, and make its token again.
    #[n(12)]
    pub label: Option<Label>,
}

/// The name of an invitation, and what derives its secret from the key that signs it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Label {
    /// The name that the administrator has chosen.
    #[n(1)]
    pub name: Name,
    /// A random number, so that a later invitation with this name has another secret.
    #[n(2)]
    pub salt: u64,
}

impl Label {
    /// Returns the secret of the invitation that `signer` signs with this label.
    #[must_use]
    pub fn secret(&self, signer: &IdentityKey) -> IdentityKey {
        let seed = Zeroizing::new(signer.to_secret_seed());
        let mut secret = Zeroizing::new([0; 32]);
        Hkdf::<Sha256>::new(Some(&self.salt.to_be_bytes()), seed.as_slice())
            .expand_multi_info(&[LABEL_CONTEXT, self.name.as_str().as_bytes()], &mut *secret)
            .expect("32 bytes are a valid length");
        IdentityKey::from_seed(*secret)
    }
}

/// Marks an extension or a confirmation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct Reissue {
    /// When the copy was signed.
    #[n(1)]
    pub at: Wall,
    /// The delegate that signed the original. Its dismissal also ends the copy.
    #[n(2)]
    pub delegate: Option<PublicKey>,
    /// Whether this is a confirmation, which only the identity named as its counter can use.
    #[n(3)]
    pub personal: Option<bool>,
}

/// A limit on an invitation's uses and the agent that enforces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct UseLimit {
    /// The number of identities that may join.
    #[n(1)]
    pub count: u32,
    /// The identity that counts them and signs their memberships.
    #[n(2)]
    pub counter: PublicKey,
}

impl Invitation {
    /// Creates an invitation without tags or further limits.
    #[must_use]
    pub fn new(key: PublicKey, expires: Wall) -> Self {
        Self {
            key,
            expires,
            lifetime_ms: LIFETIME_DEFAULT_MS,
            tags: Vec::new(),
            uses: None,
            offers: None,
            names: None,
            ephemeral: None,
            limit: None,
            lasting: None,
            reissue: None,
            label: None,
        }
    }

    /// Returns whether its members stay until they are removed, once they are confirmed.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        self.lasting == Some(true)
    }

    /// Returns the expiry, or `None` for a confirmation that never expires.
    #[must_use]
    pub fn ends(&self) -> Option<Wall> {
        (self.expires < NEVER).then_some(self.expires)
    }

    /// Returns the member's key if this is a confirmation.
    #[must_use]
    pub fn confirmed(&self) -> Option<PublicKey> {
        self.limit.filter(|_| self.is_personal()).map(|limit| limit.counter)
    }

    /// Returns the use limit, unless this is a confirmation.
    #[must_use]
    pub fn use_limit(&self) -> Option<UseLimit> {
        self.limit.filter(|_| !self.is_personal())
    }

    /// Gives a confirmation the term of a member that stays.
    pub(super) fn make_lasting(&mut self, now: Wall, ephemeral: bool) {
        self.lasting = Some(true);
        self.expires = NEVER;
        if ephemeral {
            self.ephemeral = Some(true);
            self.expires = now.after(EPHEMERAL_CONFIRMATION);
        }
    }

    fn is_personal(&self) -> bool {
        self.reissue.is_some_and(|reissue| reissue.personal == Some(true))
    }

    /// Returns whether the two differ only in what an extension may change.
    #[must_use]
    pub fn has_limits_of(&self, other: &Self) -> bool {
        let Self { expires, lasting, reissue, .. } = *other;
        self.is_personal() == other.is_personal()
            && Self { expires, lasting, reissue, ..self.clone() } == *other
    }

    pub(super) fn check(&self) -> Result<(), FleetError> {
        within("tags", self.tags.len(), MEMBER_TAGS_MAX)?;
        for services in self.uses.iter().chain(&self.offers) {
            within("services", services.len(), SERVICES_MAX)?;
        }
        if self.lifetime_ms < LIFETIME_MIN_MS {
            let seconds = LIFETIME_MIN_MS / 1_000;
            return Err(FleetError::Invalid(format!(
                "a membership must last at least {seconds} s"
            )));
        }
        if self.limit.is_some_and(|limit| !(1..=USES_MAX).contains(&limit.count)) {
            return Err(FleetError::Invalid(format!("the use limit must be 1 to {USES_MAX}")));
        }
        if self.is_personal() && self.limit.is_none() {
            return Err(FleetError::Invalid("the confirmation names no member".into()));
        }
        Ok(())
    }
}

/// One name, or a prefix followed by `*`.
#[derive(Clone, PartialEq, Eq)]
pub struct NamePattern(String);

text_form!(NamePattern);

impl NamePattern {
    /// Returns whether the pattern covers `name`.
    #[must_use]
    pub fn matches(&self, name: &Name) -> bool {
        match self.0.strip_suffix('*') {
            Some(prefix) => name.as_str().starts_with(prefix),
            None => name.as_str() == self.0,
        }
    }

    /// Returns the one name that the pattern covers, unless it is a prefix.
    #[must_use]
    pub fn only_name(&self) -> Option<Name> {
        self.0.parse().ok()
    }

    /// Ranks the patterns that cover one name: the name itself, then the longest prefix.
    #[must_use]
    pub fn closeness(&self) -> usize {
        if self.0.ends_with('*') { self.0.len() } else { usize::MAX }
    }
}

impl FromStr for NamePattern {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        let stem = text.strip_suffix("-*").or_else(|| text.strip_suffix('*')).unwrap_or(text);
        stem.parse::<Name>().map(|_| Self(text.to_owned()))
    }
}
