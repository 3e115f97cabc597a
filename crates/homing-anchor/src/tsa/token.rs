//! Verifies time-stamp tokens (RFC 3161 §2.4.2, RFC 5652 §5.6, RFC 5816).
//!
//! The checks cover the imprint, the signed attributes, the signature, the certificate's key usage,
//! and its path to a trusted certificate at the token's time.

use cms::signed_data::SignerInfo;
use const_oid::ObjectIdentifier;
use const_oid::db::rfc5911::{ID_CONTENT_TYPE, ID_MESSAGE_DIGEST};
use const_oid::db::rfc5912::{
    ID_EC_PUBLIC_KEY, ID_SHA_256, ID_SHA_384, ID_SHA_512, RSA_ENCRYPTION, SECP_256_R_1,
    SECP_384_R_1, SECP_521_R_1,
};
use const_oid::db::rfc8410::ID_ED_25519;
use der::asn1::OctetString;
use der::{Any, Decode, Encode, Tag, Tagged};
use rustls_pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime, pem::PemObject};
use sha2::{Digest, Sha256, Sha384, Sha512};
use x509_cert::Certificate;
use x509_cert::ext::pkix::ExtendedKeyUsage;

use super::checkpoint_body;
use super::ecdsa::WithSha512;
use super::parse::{ID_CT_TST_INFO, Token};
use crate::{EvidenceError, Point, VerifiedAnchor};

/// id-kp-timeStamping, 1.3.6.1.5.5.7.3.8, as DER content.
const TIME_STAMPING: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x08];
/// id-aa-signingCertificate (RFC 2634 §5.4) and its successor for hashes other than SHA-1 (RFC 5035 §3).
const SIGNING_CERTIFICATE: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.2.12");
const SIGNING_CERTIFICATE_V2: ObjectIdentifier =
    ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.16.2.47");

/// The supported signature algorithms.
static SIGNATURES: &[&dyn SignatureVerificationAlgorithm] = &[
    webpki::ring::ECDSA_P256_SHA256,
    webpki::ring::ECDSA_P256_SHA384,
    webpki::ring::ECDSA_P384_SHA256,
    webpki::ring::ECDSA_P384_SHA384,
    &WithSha512::P256,
    &WithSha512::P384,
    webpki::ring::ED25519,
    webpki::ring::RSA_PKCS1_2048_8192_SHA256,
    webpki::ring::RSA_PKCS1_2048_8192_SHA384,
    webpki::ring::RSA_PKCS1_2048_8192_SHA512,
    webpki::ring::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
    webpki::ring::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
    webpki::ring::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
];

/// Parses a PEM file in any common text encoding, or a single DER certificate.
///
/// # Errors
/// [`EvidenceError::Format`] if there is no certificate or one is malformed.
pub fn authorities_from_pem(pem: &[u8]) -> Result<Vec<Vec<u8>>, EvidenceError> {
    if Certificate::from_der(pem).is_ok() {
        return Ok(vec![pem.to_vec()]);
    }
    let pem = homing_types::text::decode_pem(pem);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .map(|found| found.map(|der| der.to_vec()))
        .collect();
    match certificates {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        Ok(_) => Err(EvidenceError::Format("no certificate in the PEM file".into())),
        Err(error) => Err(EvidenceError::Format(format!("cannot parse the PEM file: {error}"))),
    }
}

/// Calls [`verify`] on the text of a checkpoint.
pub(crate) fn confirm(
    token: &[u8],
    origin: &str,
    point: &Point,
    authorities: &[Vec<u8>],
) -> Result<VerifiedAnchor, EvidenceError> {
    verify(token, checkpoint_body(origin, point).as_bytes(), authorities)
}

/// Verifies that a DER `TimeStampToken` covers `data`. Without `authorities`, the signer's name is
/// unverified.
///
/// # Errors
/// [`EvidenceError`].
pub fn verify(
    token: &[u8],
    data: &[u8],
    authorities: &[Vec<u8>],
) -> Result<VerifiedAnchor, EvidenceError> {
    let token = Token::parse(token).map_err(format)?;
    if token.imprint.hashed_message.as_bytes() != digest(token.imprint.hash_algorithm.oid, data)? {
        return Err(EvidenceError::Subject("the token covers different data".into()));
    }
    let der = named_certificate(&token.signer, &token.certificates)?;
    let certificate = Certificate::from_der(der).map_err(format)?;
    check_algorithm(&certificate)?;
    check_signature(&token.signer, der, &token.content)?;
    let trusted = !authorities.is_empty();
    if trusted {
        check_usage(&certificate, token.time)?;
        if !authorities.contains(der) {
            let others: Vec<_> =
                token.certificates.iter().map(|c| CertificateDer::from(&c[..])).collect();
            check_path(der, &others, authorities, UnixTime::since_unix_epoch(token.time))?;
        }
    }
    Ok(VerifiedAnchor::Authority {
        name: certificate.tbs_certificate.subject.to_string(),
        trusted,
        serial: data_encoding::HEXLOWER.encode(&token.serial),
        time_ms: u64::try_from(token.time.as_millis()).unwrap_or(u64::MAX),
    })
}

/// Rejects a token that was issued for a different request.
pub(super) fn check_nonce(token: &[u8], nonce: &[u8]) -> Result<(), EvidenceError> {
    match Token::parse(token).map_err(format)?.nonce {
        Some(found) if found == nonce => Ok(()),
        _ => Err(EvidenceError::Subject("the token was issued for a different request".into())),
    }
}

/// Distinguishes an unsupported algorithm from an invalid signature.
fn check_algorithm(certificate: &Certificate) -> Result<(), EvidenceError> {
    let key = &certificate.tbs_certificate.subject_public_key_info;
    let curve =
        key.algorithm.parameters.as_ref().and_then(|p| p.decode_as::<ObjectIdentifier>().ok());
    Err(EvidenceError::Unsupported(match (key.algorithm.oid, curve) {
        (RSA_ENCRYPTION, _) if key.subject_public_key.bit_len() < 2_048 => {
            "RSA below 2048 bits".into()
        }
        (ID_EC_PUBLIC_KEY, Some(SECP_521_R_1)) => "ECDSA P-521".into(),
        (RSA_ENCRYPTION | ID_ED_25519, _) | (_, Some(SECP_256_R_1 | SECP_384_R_1)) => return Ok(()),
        (other, _) => curve.unwrap_or(other).to_string(),
    }))
}

/// Requires the signer's own certificate to be valid for time stamping (RFC 3161 §2.3).
fn check_usage(certificate: &Certificate, time: std::time::Duration) -> Result<(), EvidenceError> {
    let certificate = &certificate.tbs_certificate;
    let usage = certificate.get::<ExtendedKeyUsage>().map_err(format)?;
    if !usage.is_some_and(|(_, usage)| usage.0.iter().any(|id| id.as_bytes() == TIME_STAMPING)) {
        return Err(EvidenceError::Signature(
            "its certificate does not allow time stamping".into(),
        ));
    }
    let (from, to) = (certificate.validity.not_before, certificate.validity.not_after);
    if !(from.to_unix_duration()..=to.to_unix_duration()).contains(&time) {
        return Err(EvidenceError::Signature(format!(
            "its certificate is only valid from {from} to {to}"
        )));
    }
    Ok(())
}

/// Finds the certificate whose hash was signed, which prevents substituting another with the same
/// key.
fn named_certificate<'h>(
    signer: &SignerInfo,
    held: &'h [Vec<u8>],
) -> Result<&'h Vec<u8>, EvidenceError> {
    let (hash_name, hash) = signed_certificate_hash(signer)?;
    let fits = |h: &&Vec<u8>| match hash_name {
        None => ring::digest::digest(&ring::digest::SHA1_FOR_LEGACY_USE_ONLY, h).as_ref() == hash,
        Some(name) => digest(name, h).is_ok_and(|d| d == hash),
    };
    held.iter()
        .find(fits)
        .ok_or_else(|| proof("the token does not include the signer's certificate"))
}

/// Reads the hash algorithm (SHA-256 by default in v2) and the hash from ESSCertID or ESSCertIDv2.
fn signed_certificate_hash(
    signer: &SignerInfo,
) -> Result<(Option<ObjectIdentifier>, Vec<u8>), EvidenceError> {
    let second = attribute(signer, SIGNING_CERTIFICATE_V2);
    let first = attribute(signer, SIGNING_CERTIFICATE);
    let (value, default) = match (second, first) {
        (Some(value), _) => (value, Some(ID_SHA_256)),
        (None, Some(value)) => (value, None),
        (None, None) => return Err(proof("the signing-certificate attribute is missing")),
    };
    let outer: Vec<Any> = value.decode_as().map_err(format)?;
    let certificates: Vec<Any> =
        outer.first().ok_or_else(|| proof("empty"))?.decode_as().map_err(format)?;
    let id: Vec<Any> =
        certificates.first().ok_or_else(|| proof("empty"))?.decode_as().map_err(format)?;
    match id.as_slice() {
        [hash, ..] if hash.tag() == Tag::OctetString => Ok((default, hash.value().to_vec())),
        [name, hash, ..] if hash.tag() == Tag::OctetString => {
            let name: x509_cert::spki::AlgorithmIdentifierOwned =
                name.decode_as().map_err(format)?;
            Ok((Some(name.oid), hash.value().to_vec()))
        }
        _ => Err(proof("the signing-certificate attribute has no hash")),
    }
}

/// Verifies the signature over the attributes, which include the content's digest (RFC 5652 §5.4).
fn check_signature(
    signer: &SignerInfo,
    certificate: &[u8],
    content: &[u8],
) -> Result<(), EvidenceError> {
    let attributes =
        signer.signed_attrs.as_ref().ok_or_else(|| proof("the token has no signed attributes"))?;
    let claimed = attribute(signer, ID_MESSAGE_DIGEST)
        .ok_or_else(|| proof("the message-digest attribute is missing"))?;
    let claimed: OctetString = claimed.decode_as().map_err(format)?;
    if claimed.as_bytes() != digest(signer.digest_alg.oid, content)? {
        return Err(EvidenceError::Signature(
            "the content does not match the signed digest".into(),
        ));
    }
    let kind: Option<ObjectIdentifier> =
        attribute(signer, ID_CONTENT_TYPE).and_then(|a| a.decode_as().ok());
    if kind != Some(ID_CT_TST_INFO) {
        return Err(proof("the signed content is not a time stamp"));
    }
    let message = attributes.to_der().map_err(format)?;
    let certificate = CertificateDer::from(certificate);
    let end = webpki::EndEntityCert::try_from(&certificate).map_err(refused)?;
    let signature = signer.signature.as_bytes();
    let fits = SIGNATURES.iter().any(|a| end.verify_signature(*a, &message, signature).is_ok());
    fits.then_some(()).ok_or_else(|| EvidenceError::Signature("the signature is invalid".into()))
}

fn check_path(
    certificate: &[u8],
    others: &[CertificateDer<'_>],
    authorities: &[Vec<u8>],
    time: UnixTime,
) -> Result<(), EvidenceError> {
    let certificate = CertificateDer::from(certificate);
    let end = webpki::EndEntityCert::try_from(&certificate).map_err(refused)?;
    let roots: Vec<_> =
        authorities.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
    let roots: Result<Vec<_>, _> = roots.iter().map(webpki::anchor_from_trusted_cert).collect();
    // CA certificates usually have no extended key usage (RFC 5280 §4.2.1.12).
    let usage = webpki::KeyUsage::required_if_present(TIME_STAMPING);
    end.verify_for_usage(SIGNATURES, &roots.map_err(refused)?, others, time, usage, None, None)
        .map(|_| ())
        .map_err(refused)
}

fn attribute(signer: &SignerInfo, name: ObjectIdentifier) -> Option<Any> {
    let attributes = signer.signed_attrs.as_ref()?;
    let found = attributes.iter().find(|a| a.oid == name)?;
    found.values.iter().next().cloned()
}

fn digest(name: ObjectIdentifier, bytes: &[u8]) -> Result<Vec<u8>, EvidenceError> {
    match name {
        ID_SHA_256 => Ok(Sha256::digest(bytes).to_vec()),
        ID_SHA_384 => Ok(Sha384::digest(bytes).to_vec()),
        ID_SHA_512 => Ok(Sha512::digest(bytes).to_vec()),
        other => Err(EvidenceError::Unsupported(format!("hash {other}"))),
    }
}

fn format(error: der::Error) -> EvidenceError {
    EvidenceError::Format(error.to_string())
}

fn proof(what: &str) -> EvidenceError {
    EvidenceError::Proof(what.into())
}

fn refused(error: webpki::Error) -> EvidenceError {
    use webpki::Error;
    EvidenceError::Signature(match error {
        Error::UnsupportedSignatureAlgorithmContext(_)
        | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            let what = "a CA in the chain uses another algorithm, such as P-521; \
                        add the authority's own certificate to the CA file";
            return EvidenceError::Unsupported(what.into());
        }
        Error::UnknownIssuer => {
            "the CA file contains neither the authority's certificate nor its issuer".into()
        }
        Error::CertExpired { .. } => "a CA certificate in its chain has expired".into(),
        other => format!("its certificate chain is invalid: {other}"),
    })
}
