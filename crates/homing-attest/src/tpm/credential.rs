//! The verifier's side of credential activation (TPM 2.0 Library, Part 1, "Credential Protection").
//!
//! A secret is encrypted to the certified EK and to the name of the AK. Only a TPM that holds both
//! keys releases it. The exchange convinces only the verifier that chose the secret.

use data_encoding::HEXLOWER;
use homing_types::Wall;
use sha2::{Digest, Sha256};
use x509_parser::prelude::X509Certificate;
use x509_parser::public_key::PublicKey;

use super::tools::{Tools, TpmError};
use super::{Quote, certificates};
use crate::x509;

/// The extended key usage of an EK certificate (TCG EK Credential Profile).
const OID_ENDORSEMENT_KEY: &str = "2.23.133.8.1";
/// What the profile's default templates share, after the key type: SHA-256, the attributes of a
/// restricted decryption key, a policy that does not matter here, AES-128 in CFB mode, no scheme.
const EK_TEMPLATE: &[u8] = b"\0\x0b\0\x03\0\xb2\0\0\0\x06\0\x80\0\x43\0\x10";

/// A challenge that only the TPM that produced a quote can answer.
pub struct Credential {
    challenge: Vec<u8>,
    secret_digest: [u8; 32],
}

impl Credential {
    /// Checks the quote's EK certificate against `authorities`, with the intermediates that the TPM
    /// stores, and encrypts a random `secret`. Blocks while `tpm2_makecredential` runs, which
    /// needs no TPM.
    ///
    /// # Errors
    /// Fails if the certificate is missing or untrusted, or if tpm2-tools is unavailable.
    pub fn new(
        now: Wall,
        quote: &Quote,
        authorities: &[Vec<u8>],
        secret: [u8; 32],
    ) -> Result<Self, TpmError> {
        let unusable = |reason: &str| TpmError::Certificate(reason.to_owned());
        let leaf = quote.certificate.as_deref().ok_or_else(|| unusable("the TPM has none"))?;
        let stored = certificates(quote.intermediates.as_deref().unwrap_or_default());
        let intermediates: Vec<_> = stored.map(<[u8]>::to_vec).collect();
        let chain = x509::verify_chain(leaf, &intermediates, authorities, now)
            .map_err(|e| unusable(&e.to_string()))?;
        if !certifies_endorsement_key(chain.leaf()) {
            return Err(unusable("it was issued for another purpose"));
        }
        let key = public_area(chain.leaf())
            .ok_or_else(|| unusable("its key is neither RSA 2048 nor P-256"))?;
        let tools = Tools::new("none")?;
        tools.write("ek", &key)?;
        tools.write("secret", &secret)?;
        // A name is the ID of the hash algorithm followed by the digest of the public area.
        let name = format!("000b{}", HEXLOWER.encode(&Sha256::digest(&quote.key)));
        tools.run("makecredential", &format!("-e ek -s secret -n {name} -o challenge"))?;
        Ok(Self {
            challenge: tools.read("challenge")?,
            secret_digest: Sha256::digest(secret).into(),
        })
    }

    /// Returns the input for [`super::Tpm::activate`].
    #[must_use]
    pub fn challenge(&self) -> &[u8] {
        &self.challenge
    }

    /// Returns whether `answer` is the secret.
    #[must_use]
    pub fn accepts(&self, answer: &[u8]) -> bool {
        Sha256::digest(answer)[..] == self.secret_digest
    }
}

/// Returns whether a certificate can be for an EK. A manufacturer's root may cover other keys too.
fn certifies_endorsement_key(certificate: &X509Certificate<'_>) -> bool {
    let has_purpose = certificate.extended_key_usage().is_ok_and(|usage| {
        usage.is_none_or(|usage| {
            usage.value.other.iter().any(|oid| oid.to_id_string() == OID_ENDORSEMENT_KEY)
        })
    });
    has_purpose && !certificate.is_ca()
}

/// Encodes the certified key as `TPM2B_PUBLIC`.
fn public_area(certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    let area = match certificate.public_key().parsed().ok()? {
        PublicKey::RSA(key) => {
            let modulus = key.modulus.trim_prefix(&[0]);
            let modulus = Some(modulus).filter(|modulus| modulus.len() == 256)?;
            // 2,048 bits and the default exponent.
            [b"\0\x01", EK_TEMPLATE, b"\x08\0\0\0\0\0\x01\0", modulus].concat()
        }
        PublicKey::EC(point) => {
            let (x, y) = point.data().strip_prefix(&[4]).filter(|xy| xy.len() == 64)?.split_at(32);
            // P-256 and no key derivation.
            [b"\0\x23", EK_TEMPLATE, b"\0\x03\0\x10\0\x20", x, b"\0\x20", y].concat()
        }
        _ => return None,
    };
    Some([&(area.len() as u16).to_be_bytes()[..], &area].concat())
}
