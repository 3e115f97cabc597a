//! Ed25519 private keys written by other tools: OpenSSH, and PKCS#8 (RFC 8410) as PEM or DER.

use ed25519_dalek::SigningKey;
use ed25519_dalek::pkcs8::{self, DecodePrivateKey, spki};
use homing_types::{IdentityKey, text};
use zeroize::Zeroizing;

/// The tag that starts a DER structure (X.690 §8.9).
const DER_SEQUENCE: u8 = 0x30;

/// The reason why a key in a recognised format cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFormatError {
    /// An OpenSSH key has a passphrase.
    #[error("the OpenSSH key is encrypted with a passphrase")]
    EncryptedOpenSsh,
    /// A PKCS#8 key has a passphrase.
    #[error("the PKCS#8 key is encrypted with a passphrase")]
    EncryptedPkcs8,
    /// The file holds no secret.
    #[error("it is a public key or a certificate, not a private key")]
    Public,
    /// The key uses another algorithm.
    #[error("the key uses another algorithm, such as RSA or ECDSA; Homing requires Ed25519")]
    Algorithm,
    /// The key cannot be decoded.
    #[error("the OpenSSH or PKCS#8 key is incomplete or damaged")]
    Damaged,
}

/// Decodes a key, or returns `None` if `bytes` are in none of these formats.
pub(crate) fn decode(bytes: &[u8]) -> Option<Result<IdentityKey, KeyFormatError>> {
    let Ok(text) = text::decode(bytes) else {
        let key = bytes.starts_with(&[DER_SEQUENCE]).then(|| SigningKey::from_pkcs8_der(bytes));
        return key.map(from_pkcs8);
    };
    let text = Zeroizing::new(text.into_owned());

    // These begin the line of an OpenSSH public key, which is easily picked by mistake.
    if ["ssh-", "ecdsa-", "sk-"].iter().any(|kind| text.starts_with(kind)) {
        return Some(Err(KeyFormatError::Public));
    }

    // Pasted keys gain indentation, blank lines, CRLF and surrounding text.
    let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    let mut lines: Vec<_> = lines.skip_while(|line| !line.starts_with("-----BEGIN ")).collect();
    if let Some(end) = lines.iter().position(|line| line.starts_with("-----END ")) {
        lines.truncate(end + 1);
    }
    let pem = Zeroizing::new(lines.join("\n"));

    Some(match lines.first()?.trim_matches('-') {
        "BEGIN OPENSSH PRIVATE KEY" => from_openssh(&pem),
        "BEGIN PRIVATE KEY" => from_pkcs8(SigningKey::from_pkcs8_pem(&pem)),
        "BEGIN ENCRYPTED PRIVATE KEY" => Err(KeyFormatError::EncryptedPkcs8),
        label if label.contains("-----") => Err(KeyFormatError::Damaged),
        label if label.contains("PUBLIC") || label.contains("CERTIFICATE") => {
            Err(KeyFormatError::Public)
        }
        _ => Err(KeyFormatError::Algorithm),
    })
}

fn from_pkcs8(parsed: Result<SigningKey, pkcs8::Error>) -> Result<IdentityKey, KeyFormatError> {
    match parsed {
        Ok(key) => Ok(IdentityKey::from_seed(key.to_bytes())),
        Err(pkcs8::Error::PublicKey(spki::Error::OidUnknown { .. })) => {
            Err(KeyFormatError::Algorithm)
        }
        Err(_) => Err(KeyFormatError::Damaged),
    }
}

fn from_openssh(pem: &str) -> Result<IdentityKey, KeyFormatError> {
    use ssh_key::Error::{AlgorithmUnknown, AlgorithmUnsupported};
    let parsed = ssh_key::PrivateKey::from_openssh(pem).map_err(|error| match error {
        AlgorithmUnknown | AlgorithmUnsupported { .. } => KeyFormatError::Algorithm,
        _ => KeyFormatError::Damaged,
    })?;
    if parsed.algorithm() != ssh_key::Algorithm::Ed25519 {
        return Err(KeyFormatError::Algorithm);
    }
    let pair = parsed.key_data().ed25519().ok_or(KeyFormatError::EncryptedOpenSsh)?;
    let key = IdentityKey::from_seed(pair.private.to_bytes());
    (key.public().0 == pair.public.0).then_some(key).ok_or(KeyFormatError::Damaged)
}
