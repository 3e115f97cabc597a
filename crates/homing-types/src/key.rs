//! Ed25519 keys, instance IDs and signatures.
//!
//! [`PublicKey`] identifies an agent, and [`InstanceId`] identifies one run of its node.
//! Verification is strict (RFC 8032 §5.1.7, rejecting small-order keys), so all nodes agree on
//! which signatures are valid.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use ed25519_dalek::{Signer, SigningKey};
use minicbor::{Decode, Encode};

use crate::certificate::{Certificate, Generation};
use crate::node_id::NodeId;
use crate::secrets::{Secret, Secrets};
use crate::verification;

/// The Ed25519 key that signs for an identity: its root, or a working key with a [`Certificate`].
/// Zeroed on drop, never printed.
#[derive(Clone)]
pub struct IdentityKey {
    signing: SigningKey,
    credentials: Option<Arc<Credentials>>,
}

/// What a root gives to a working key.
pub(crate) struct Credentials {
    pub certificate: Certificate,
    pub secrets: Secrets,
    /// [`Secrets::derived`] of earlier epochs, which open what was sealed before a theft.
    pub former: Vec<Secret>,
}

impl IdentityKey {
    /// Creates a key from a 32-byte secret seed (RFC 8032 §5.1.5).
    #[must_use]
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self { signing: SigningKey::from_bytes(&seed), credentials: None }
    }

    pub(crate) fn with_credentials(self, credentials: Credentials) -> Self {
        Self { credentials: Some(Arc::new(credentials)), ..self }
    }

    /// Returns the secret seed of [`IdentityKey::signing_key`], for writing `identity.json`.
    #[must_use]
    pub fn to_secret_seed(&self) -> [u8; 32] {
        self.signing.to_bytes()
    }

    /// Returns the identity's public key, which for a working key is that of its root.
    #[must_use]
    pub fn public(&self) -> PublicKey {
        self.certificate().map_or_else(|| self.signing_key(), Certificate::root)
    }

    /// Returns the public key that verifies this key's signatures.
    #[must_use]
    pub fn signing_key(&self) -> PublicKey {
        PublicKey(self.signing.verifying_key().to_bytes())
    }

    /// Returns the certificate of a working key.
    #[must_use]
    pub fn certificate(&self) -> Option<&Certificate> {
        self.credentials().map(|credentials| &credentials.certificate)
    }

    /// Returns the key's generation.
    #[must_use]
    pub fn generation(&self) -> Generation {
        Generation::of(self.certificate())
    }

    /// Returns the first generation that does not count as stolen.
    #[must_use]
    pub fn epoch(&self) -> Generation {
        Generation::epoch_of(self.certificate())
    }

    pub(crate) fn credentials(&self) -> Option<&Credentials> {
        self.credentials.as_deref()
    }

    pub(crate) fn secrets(&self) -> Secrets {
        match self.credentials() {
            Some(credentials) => credentials.secrets.clone(),
            None => Secrets::of_seed(self.signing.as_bytes()),
        }
    }

    /// Returns the node ID derived from this key.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.public().node_id()
    }

    /// Signs `message`. Callers pass domain-separated bytes only, see [`crate::sign1`].
    pub(crate) fn sign(&self, message: &[u8]) -> Signature {
        Signature(self.signing.sign(message).to_bytes())
    }
}

impl fmt::Debug for IdentityKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IdentityKey({}, secret hidden)", self.node_id().fmt_short())
    }
}

macro_rules! key_bytes {
    ($(#[$doc:meta])* $name:ident, $error:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
        #[cbor(transparent)]
        pub struct $name(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&HEXLOWER.encode(&self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!(stringify!($name), "({})"), &HEXLOWER.encode(&self.0[..5]))
            }
        }

        impl FromStr for $name {
            type Err = KeyParseError;
            fn from_str(text: &str) -> Result<Self, KeyParseError> {
                parse_hex_32(text).map(Self).ok_or(KeyParseError($error))
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
                s.collect_str(self)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
                let text = String::deserialize(d)?;
                text.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

key_bytes!(
    /// The public half of an identity: 32 bytes of Ed25519 (RFC 8032). Text: 64 lowercase hex.
    PublicKey,
    "a public key must be 64 hexadecimal digits"
);
key_bytes!(
    /// The endpoint key for one run of a node, generated at startup and never stored.
    InstanceId,
    "an instance ID must be 64 hexadecimal digits"
);

impl PublicKey {
    /// Computes the node ID, which is the SHA-256 of the public key.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        NodeId::of(self)
    }

    /// Strictly verifies `signature` over `message`.
    pub(crate) fn verifies(&self, message: &[u8], signature: &Signature) -> bool {
        verification::verifies(&self.0, message, signature)
    }
}

/// An error parsing a public key or instance ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct KeyParseError(&'static str);

/// An Ed25519 signature, 64 bytes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Signature(pub [u8; 64]);

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signature({}…)", HEXLOWER.encode(&self.0[..5]))
    }
}

/// Decodes exactly 64 hexadecimal digits in either case.
pub(crate) fn parse_hex_32(text: &str) -> Option<[u8; 32]> {
    let bytes = data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?;
    bytes.try_into().ok()
}
