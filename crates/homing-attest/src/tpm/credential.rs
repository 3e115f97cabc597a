//! The verifier's side of credential activation (TPM 2.0 Library, Part 1, "Credential Protection").
//!
//! A secret is encrypted to the certified EK and to the name of the AK. Only a TPM that holds both
//! keys releases it. The exchange convinces only the verifier that chose the secret.

use data_encoding::{BASE64_MIME, HEXLOWER};
use homing_base::Wall;
use sha2::{Digest, Sha256};
use x509_parser::public_key::PublicKey;

use super::Quote;
use super::tools::{Tools, TpmError};
use crate::x509;

/// A challenge that only the TPM that produced a quote can answer.
pub struct Credential {
    challenge: Vec<u8>,
    secret_digest: [u8; 32],
}

impl Credential {
    /// Checks the quote's EK certificate against `authorities` and encrypts a random `secret`.
    /// Blocks while `tpm2_makecredential` runs, which needs no TPM.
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
        let chain = x509::verify_chain(leaf, &[], authorities, now)
            .map_err(|e| unusable(&e.to_string()))?;
        let key = chain.leaf().public_key();
        let algorithm = match key.parsed() {
            _ if chain.leaf().is_ca() => return Err(unusable("it is a CA certificate")),
            Ok(PublicKey::RSA(_)) => "rsa",
            Ok(PublicKey::EC(_)) => "ecc",
            _ => return Err(unusable("its key is neither RSA nor ECC")),
        };
        let body = BASE64_MIME.encode(key.raw);
        let tools = Tools::new("none")?;
        tools.write(
            "ek",
            format!("-----BEGIN PUBLIC KEY-----\n{body}-----END PUBLIC KEY-----\n").as_bytes(),
        )?;
        tools.write("secret", &secret)?;
        // A name is the ID of the hash algorithm followed by the digest of the public area.
        let name = format!("000b{}", HEXLOWER.encode(&Sha256::digest(&quote.key)));
        tools.run(
            "makecredential",
            &format!("-u ek -G {algorithm} -s secret -n {name} -o challenge"),
        )?;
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
