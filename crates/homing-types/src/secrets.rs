//! The secrets from which an identity derives its other keys.
//!
//! They are the results of HKDF-Extract (RFC 5869 §2.2). A working key can therefore hold them, and
//! keep the identity's derived keys, without revealing the root.

use hkdf::Hkdf;
use sha2::Sha256;
use zeroize::Zeroizing;

/// A pseudorandom key of HKDF-SHA-256.
#[derive(Clone)]
pub(crate) struct Secret(pub Zeroizing<[u8; 32]>);

impl Secret {
    pub(crate) fn extract(salt: &[u8], seed: &[u8; 32]) -> Self {
        Self(Zeroizing::new(Hkdf::<Sha256>::extract(Some(salt), seed).0.into()))
    }

    pub(crate) fn expand(&self, info: &[u8]) -> Zeroizing<[u8; 32]> {
        let hkdf = Hkdf::<Sha256>::from_prk(self.0.as_slice()).expect("it is as long as the hash");
        let mut bytes = Zeroizing::new([0; 32]);
        hkdf.expand(info, bytes.as_mut_slice()).expect("32 bytes are within HKDF's limit");
        bytes
    }
}

/// The secrets of one epoch.
#[derive(Clone)]
pub(crate) struct Secrets {
    /// For [`crate::derived`].
    pub derived: Secret,
    /// For [`crate::reference`].
    pub references: Secret,
}

impl Secrets {
    pub(crate) fn of_seed(seed: &[u8; 32]) -> Self {
        Self {
            derived: Secret::extract(b"homing derived key v1", seed),
            references: Secret::extract(b"homing reference key v1", seed),
        }
    }
}
