//! Detached JWS signatures for agent cards (RFC 7515, with `EdDSA` from RFC 8037 §3.1).
//!
//! ```text
//! signed: ASCII( protected ‖ "." ‖ BASE64URL(payload) )        protected: base64url of the header's JSON
//! ```
//! A JWS signing input is ASCII, while a [`crate::sign1`] input starts with the byte 0x84, so one
//! kind of signature cannot be reused as the other.

use data_encoding::BASE64URL_NOPAD;

use crate::key::{IdentityKey, PublicKey, Signature};

/// Signs `payload`, or returns `None` if the protected header is not base64url.
#[must_use]
pub fn sign(key: &IdentityKey, protected: &str, payload: &[u8]) -> Option<Signature> {
    is_base64url(protected).then(|| key.sign(&signing_input(protected, payload)))
}

/// Verifies a signature over the header and payload.
#[must_use]
pub fn verify(key: &PublicKey, protected: &str, payload: &[u8], signature: &Signature) -> bool {
    is_base64url(protected) && key.verifies(&signing_input(protected, payload), signature)
}

/// Builds `protected ‖ "." ‖ BASE64URL(payload)`, RFC 7515 §5.1.
#[must_use]
pub fn signing_input(protected: &str, payload: &[u8]) -> Vec<u8> {
    format!("{protected}.{}", BASE64URL_NOPAD.encode(payload)).into_bytes()
}

fn is_base64url(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::parse_hex_32;

    /// RFC 8037, appendix A.4.
    #[test]
    fn the_vector_of_rfc_8037_verifies_and_is_what_we_sign() {
        let key = IdentityKey::from_seed(
            parse_hex_32("9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60")
                .unwrap(),
        );
        let signature = sign(&key, "eyJhbGciOiJFZERTQSJ9", b"Example of Ed25519 signing").unwrap();
        let expected = "hgyY0il_MGCjP0JzlnLWG1PPOt7-09PGcvMg3AIbQR6dWbhijcNR4ki4iylGjg5BhVsPt9g7sVvpAr_MuM0KAg";
        assert_eq!(BASE64URL_NOPAD.encode(&signature.0), expected);
        assert!(verify(
            &key.public(),
            "eyJhbGciOiJFZERTQSJ9",
            b"Example of Ed25519 signing",
            &signature
        ));
        assert!(!verify(
            &key.public(),
            "eyJhbGciOiJFZERTQSJ9",
            b"example of Ed25519 signing",
            &signature
        ));
    }

    #[test]
    fn a_header_must_be_base64url() {
        let key = IdentityKey::from_seed([7; 32]);
        for header in ["", "a.b", "\u{84}", "a=", "a b"] {
            assert_eq!(sign(&key, header, b"x"), None, "{header:?}");
            assert!(!verify(&key.public(), header, b"x", &Signature([0; 64])));
        }
    }
}
