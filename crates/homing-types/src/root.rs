//! The offline root of an identity: issues working keys and retires the address.
//!
//! ```text
//! owner secret ──label──► root ──issue──► working key + certificate + secrets of its epoch
//! ```
//! See `spec/26-key-certificates.md`.

use zeroize::Zeroizing;

use crate::certificate::{CertificateError, Content, Generation};
use crate::key::{Credentials, IdentityKey, InstanceId, PublicKey};
use crate::name::Name;
use crate::record::{AgentRecord, Record, Seq};
use crate::secrets::{Secret, Secrets};
use crate::time::Wall;

/// The secret key behind an address. Zeroed on drop, never printed.
#[derive(Clone, Debug)]
pub struct RootKey(IdentityKey);

/// What the issuer knows of the key that a new one replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Predecessor {
    /// The latest generation so far. The new one is later, whatever the clock says.
    pub generation: Generation,
    /// The latest epoch so far.
    pub epoch: Generation,
    /// Whether a key has been stolen since, so that the new one begins an epoch.
    pub stolen: bool,
}

impl Predecessor {
    /// Describes a key that is replaced as planned.
    #[must_use]
    pub fn of(key: &IdentityKey) -> Self {
        Self { generation: key.generation(), epoch: key.epoch(), stolen: false }
    }
}

impl RootKey {
    /// Creates a root from its secret seed.
    #[must_use]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(IdentityKey::from_seed(seed))
    }

    /// Takes an unprotected identity as the root; `None` if `key` is a working key.
    #[must_use]
    pub fn of(key: &IdentityKey) -> Option<Self> {
        key.certificate().is_none().then(|| Self(key.clone()))
    }

    /// Derives the root that an owner's secret gives to `label`.
    #[must_use]
    pub fn for_label(owner: &[u8; 32], label: &Name) -> Self {
        let secret = Secret::extract(b"homing owner secret v1", owner);
        Self::from_seed(*secret.expand(label.as_str().as_bytes()))
    }

    /// Returns the secret seed, for writing a backup.
    #[must_use]
    pub fn to_secret_seed(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_secret_seed())
    }

    /// Returns the public key.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        self.0.public()
    }

    /// Certifies the working key with the random `seed`.
    ///
    /// # Errors
    /// [`CertificateError::Range`] if the predecessor is a retirement.
    pub fn issue(
        &self,
        now: Wall,
        seed: [u8; 32],
        predecessor: Predecessor,
    ) -> Result<IdentityKey, CertificateError> {
        let latest = predecessor.generation.max(predecessor.epoch);
        let issued = now.max(Wall(latest.0.saturating_add(1)));
        let epoch = if predecessor.stolen { Generation(issued.0) } else { predecessor.epoch };
        let key = IdentityKey::from_seed(seed);
        let content = Content {
            root: self.public(),
            working: Some(key.public()),
            issued,
            epoch: (epoch > Generation::ROOT).then_some(epoch),
        };
        let mut earlier = vec![predecessor.epoch, Generation::ROOT];
        earlier.dedup();
        earlier.retain(|other| *other != epoch);
        Ok(key.with_credentials(Credentials {
            certificate: content.sign(&self.0)?,
            secrets: self.secrets(epoch),
            former: earlier.into_iter().map(|epoch| self.secrets(epoch).derived).collect(),
        }))
    }

    /// Signs the tombstone that ends the address for good.
    ///
    /// # Errors
    /// [`CertificateError::Range`] if `now` is not a plausible time.
    pub fn retire(&self, now: Wall) -> Result<Record, CertificateError> {
        let content = Content { root: self.public(), working: None, issued: now, epoch: None };
        let key = self.0.clone().with_credentials(Credentials {
            certificate: content.sign(&self.0)?,
            secrets: self.0.secrets(),
            former: Vec::new(),
        });
        let mut record = AgentRecord::new(self.public(), InstanceId([0; 32]), Seq(now.0), now);
        record.withdrawn = Some(true);
        Ok(record.sign(&key).expect("an empty record is within the limits"))
    }

    /// Until the first theft, derived keys are those of the unprotected identity.
    fn secrets(&self, epoch: Generation) -> Secrets {
        if epoch == Generation::ROOT {
            return self.0.secrets();
        }
        let secret = Secret::extract(b"homing key epoch v1", &self.to_secret_seed());
        Secrets::of_seed(&secret.expand(&epoch.0.to_be_bytes()))
    }
}
