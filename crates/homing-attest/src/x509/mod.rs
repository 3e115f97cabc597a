//! Certificate chains (RFC 5280 §6) as the hardware vendors issue them.
//!
//! Web PKI validators refuse these certificates because of their RSA-PSS parameters and missing
//! names, so `x509-parser` parses them and checks signatures, and this module builds the path.

pub(crate) mod ocsp;
pub(crate) mod revocation;

use homing_types::{Wall, text};
use ring::signature::{ECDSA_P384_SHA384_FIXED, UnparsedPublicKey};
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::{ASN1Time, FromDer, X509Certificate, X509Name};

use crate::error::printable;
use crate::limits::CHAIN_CERTIFICATES_MAX;
use crate::{VerifyError, reader};

/// A verified path from a leaf to a trusted root.
#[derive(Debug)]
pub struct Chain<'a> {
    /// The leaf comes first and the root last.
    pub(crate) path: Vec<X509Certificate<'a>>,
}

impl<'a> Chain<'a> {
    /// Returns the certificate that was verified.
    #[must_use]
    pub fn leaf(&self) -> &X509Certificate<'a> {
        &self.path[0]
    }

    /// Returns the earliest expiry in the chain.
    #[must_use]
    pub fn valid_until(&self) -> Wall {
        self.path.iter().map(|certificate| validity(certificate).1).min().unwrap_or_default()
    }

    /// Returns each certificate with its issuer, starting at the leaf.
    pub(crate) fn links(
        &self,
    ) -> impl Iterator<Item = (&X509Certificate<'a>, &X509Certificate<'a>)> {
        self.path.iter().zip(&self.path[1..])
    }
}

/// Verifies a path from `leaf` to one of `roots`. The intermediates may be in any order.
pub fn verify_chain<'a>(
    leaf: &'a [u8],
    intermediates: &'a [Vec<u8>],
    roots: &'a [Vec<u8>],
    now: Wall,
) -> Result<Chain<'a>, VerifyError> {
    let candidates: Vec<_> = parse_all(roots).chain(parse_all(intermediates)).collect();
    let mut path = vec![parse(leaf)?];
    while path.len() <= CHAIN_CERTIFICATES_MAX {
        let last = &path[path.len() - 1];
        if roots.iter().any(|root| root == last.as_raw()) {
            path.iter().try_for_each(|certificate| check_usable(certificate, now))?;
            return Ok(Chain { path });
        }
        let issuer = find_issuer(last, &candidates)?;
        check_authority(issuer, path.len() - 1)?;
        path.push(issuer.clone());
    }
    Err(VerifyError::rejected(format!(
        "the chain has more than {CHAIN_CERTIFICATES_MAX} certificates"
    )))
}

/// Finds the candidate that signed `certificate`, without deciding whether it is trusted.
pub(crate) fn find_issuer<'c, 'a>(
    certificate: &X509Certificate<'_>,
    candidates: &'c [X509Certificate<'a>],
) -> Result<&'c X509Certificate<'a>, VerifyError> {
    let mut named = candidates
        .iter()
        .filter(|candidate| candidate.subject().as_raw() == certificate.issuer().as_raw())
        .peekable();
    if named.peek().is_none() || certificate.subject() == certificate.issuer() {
        return Err(VerifyError::UntrustedRoot { subject: common_name(certificate.issuer()) });
    }
    let issuer = named.find(|issuer| is_issued_by(certificate, issuer));
    issuer.ok_or_else(|| VerifyError::Signature { what: describe(certificate) })
}

fn is_issued_by(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    let algorithm = &certificate.signature_algorithm;
    *algorithm == certificate.tbs_certificate.signature
        && ![OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(&algorithm.algorithm)
        && certificate.verify_signature(Some(issuer.public_key())).is_ok()
}

/// Checks that `issuer` may sign certificates with `below` intermediate CAs under it.
fn check_authority(issuer: &X509Certificate<'_>, below: usize) -> Result<(), VerifyError> {
    let constraints = issuer.basic_constraints().ok().flatten().map(|found| found.value);
    let is_authority = constraints.is_some_and(|found| {
        found.ca && found.path_len_constraint.is_none_or(|max| below <= max as usize)
    });
    let may_sign =
        issuer.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    if is_authority && may_sign {
        return Ok(());
    }
    Err(VerifyError::rejected(format!("{} may not issue certificates", describe(issuer))))
}

/// Checks the validity period, and that every critical extension is one that we understand.
fn check_usable(certificate: &X509Certificate<'_>, now: Wall) -> Result<(), VerifyError> {
    let (from, until) = validity(certificate);
    if !(from..=until).contains(&now) {
        return Err(VerifyError::Validity { what: describe(certificate), from, until, now });
    }
    for extension in certificate.extensions().iter().filter(|extension| extension.critical) {
        match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::SubjectAlternativeName(_) => {}
            _ => {
                let (what, oid) = (describe(certificate), &extension.oid);
                let reason = format!("{what} has the unsupported critical extension {oid}");
                return Err(VerifyError::rejected(reason));
            }
        }
    }
    Ok(())
}

/// Returns the DER encoding of every certificate in a PEM or DER file.
pub fn certificates(contents: &[u8]) -> Result<Vec<Vec<u8>>, VerifyError> {
    let blocks = pem_blocks(contents)?;
    blocks.iter().try_for_each(|der| parse(der).map(drop))?;
    Ok(blocks)
}

/// Decodes every block of a PEM file. Anything else is returned unchanged as a single block.
pub(crate) fn pem_blocks(contents: &[u8]) -> Result<Vec<Vec<u8>>, VerifyError> {
    const BEGIN: &str = "-----BEGIN ";
    // A binary file may contain PEM, as a quote does. No text has these control characters.
    let is_binary = text::decode_lossy(contents).contains(|c| matches!(c, '\u{1}'..='\u{6}'));
    let text = text::decode_pem(contents);
    if is_binary || !text.contains(BEGIN) {
        return Ok(vec![contents.to_vec()]);
    }
    let decode =
        |block: &str| reader::base64(block.split_once("-----")?.1.split_once("-----END ")?.0);
    let blocks: Option<_> = text.split(BEGIN).skip(1).map(decode).collect();
    blocks.ok_or_else(|| VerifyError::malformed("PEM", "a block is truncated or not Base64"))
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, VerifyError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(VerifyError::malformed("certificate", "expected X.509 in PEM or DER format")),
    }
}

/// Parses certificates, leaving out invalid ones.
pub(crate) fn parse_all(all: &[Vec<u8>]) -> impl Iterator<Item = X509Certificate<'_>> {
    all.iter().filter_map(|der| parse(der).ok())
}

/// Returns whether the certificate's key made an ECDSA P-384 signature, given as `r || s`.
pub(crate) fn signed_p384(signer: &X509Certificate<'_>, message: &[u8], signature: &[u8]) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    UnparsedPublicKey::new(&ECDSA_P384_SHA384_FIXED, key).verify(message, signature).is_ok()
}

/// Returns the value of the extension with the given dotted OID.
pub(crate) fn extension<'a>(certificate: &X509Certificate<'a>, oid: &str) -> Option<&'a [u8]> {
    let mut all = certificate.extensions().iter();
    all.find(|extension| extension.oid.to_id_string() == oid).map(|extension| extension.value)
}

pub(crate) fn common_name(name: &X509Name<'_>) -> String {
    let first = name.iter_common_name().next().and_then(|name| name.as_str().ok());
    first.map_or_else(|| printable(&name.to_string()), printable)
}

pub(crate) fn describe(certificate: &X509Certificate<'_>) -> String {
    format!("the certificate \"{}\"", common_name(certificate.subject()))
}

pub(crate) fn validity(certificate: &X509Certificate<'_>) -> (Wall, Wall) {
    (wall(certificate.validity().not_before), wall(certificate.validity().not_after))
}

fn wall(time: ASN1Time) -> Wall {
    Wall(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: &str = "-----BEGIN A-----\nQQ==\n-----END A-----\n";

    #[test]
    fn a_comment_in_utf_16_does_not_make_a_file_binary() {
        let text = format!("\u{feff}# корень\n{BLOCK}");
        let saved: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(pem_blocks(&saved).unwrap(), [b"A"]);
    }

    #[test]
    fn a_binary_file_that_contains_pem_is_left_whole() {
        let quote = [&[4, 0], BLOCK.as_bytes()].concat();
        assert_eq!(pem_blocks(&quote).unwrap(), [quote]);
    }
}
