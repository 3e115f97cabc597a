//! TPM 2.0 quotes over the SHA-256 bank, signed by an ECDSA P-256 attestation key (AK).
//!
//! Any software can imitate a quote, so it counts only if the verifier has pinned the AK, or if
//! [`Credential`] shows that the AK is in the same TPM as a certified endorsement key (EK).
//! Structures follow the TPM 2.0 Library specification, Part 2.

mod credential;
mod device;
mod tools;

use homing_types::attestation::{Claims, EvidenceKind};
use homing_types::cbor;
use minicbor::{Decode, Encode};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use sha2::{Digest, Sha256};

pub use credential::Credential;
pub use device::Tpm;
pub use tools::TpmError;

use crate::VerifyError;
use crate::reader::Reader;

const QUOTE_BYTES_MAX: usize = 8 * 1_024;
const PCR_COUNT: usize = 24;
/// PCRs 0 to 7 cover the firmware, the boot loader and the Secure Boot policy.
const BOOT_PCR_COUNT: usize = 8;
/// `TPMT_PUBLIC` up to the point: ECC, SHA-256, fixedTPM, fixedParent, sensitiveDataOrigin,
/// userWithAuth, restricted, sign, no policy, no cipher, ECDSA with SHA-256, P-256, no KDF.
/// A key that is not restricted would also sign quotes forged by the host.
const KEY_TEMPLATE: &[u8] = b"\0\x23\0\x0b\0\x05\0\x72\0\0\0\x10\0\x18\0\x0b\0\x03\0\x10";
/// `TPM_GENERATED_VALUE` and `TPM_ST_ATTEST_QUOTE`.
const QUOTE_HEADER: &[u8] = b"\xffTCG\x80\x18";
/// The size of `TPMS_CLOCK_INFO` and the firmware version.
const CLOCK_AND_VERSION_BYTES: usize = 17 + 8;
/// `TPML_PCR_SELECTION` for all PCRs of the SHA-256 bank.
const PCR_SELECTION: &[u8] = b"\0\0\0\x01\0\x0b\x03\xff\xff\xff";
/// `TPM_ALG_ECDSA` and `TPM_ALG_SHA256`.
const SIGNATURE_SCHEME: &[u8] = b"\0\x18\0\x0b";

/// An unverified quote with the key and PCR values needed to check it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Quote {
    /// The AK as `TPMT_PUBLIC`.
    #[cbor(n(1), with = "minicbor::bytes")]
    key: Vec<u8>,
    /// `TPMS_ATTEST`.
    #[cbor(n(2), with = "minicbor::bytes")]
    message: Vec<u8>,
    /// `TPMT_SIGNATURE`.
    #[cbor(n(3), with = "minicbor::bytes")]
    signature: Vec<u8>,
    /// The values of PCRs 0 to 23, concatenated.
    #[cbor(n(4), with = "minicbor::bytes")]
    pcrs: Vec<u8>,
    /// The manufacturer's certificate for the EK, in DER.
    #[cbor(n(5), with = "minicbor::bytes")]
    certificate: Option<Vec<u8>>,
    /// The CA certificates that the TPM stores for its EK, in DER and concatenated.
    #[cbor(n(6), with = "minicbor::bytes")]
    intermediates: Option<Vec<u8>>,
}

/// The parts of a quote that do not describe its key. See [`Quote`] for their formats.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct SignedPcrs {
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(crate) message: Vec<u8>,
    #[cbor(n(2), with = "minicbor::bytes")]
    pub(crate) signature: Vec<u8>,
    #[cbor(n(3), with = "minicbor::bytes")]
    pub(crate) pcrs: Vec<u8>,
}

impl Quote {
    /// Decodes a quote.
    ///
    /// # Errors
    /// Fails if it is malformed or too large.
    pub fn parse(bytes: &[u8]) -> Result<Self, VerifyError> {
        cbor::decode(bytes, QUOTE_BYTES_MAX).map_err(|e| VerifyError::malformed("TPM quote", e))
    }

    /// Verifies the key's attributes, the signature, the qualifying data and the PCR values.
    ///
    /// # Errors
    /// Returns the first check that fails.
    pub fn verify(&self, expected_data: &[u8; 32]) -> Result<Claims, VerifyError> {
        let point = [vec![4], integer_pair("TPM attestation key", &self.key, KEY_TEMPLATE)?];
        let signature = integer_pair("TPM signature", &self.signature, SIGNATURE_SCHEME)?;
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point.concat())
            .verify(&self.message, &signature)
            .map_err(|_| VerifyError::Signature { what: "the TPM quote".into() })?;
        if qualifying_data(&self.message, &self.pcrs)? != expected_data {
            return Err(VerifyError::rejected(crate::binding::MISMATCH));
        }

        let mut claims = Claims::new(EvidenceKind::Tpm);
        claims.measure(Claims::TPM_KEY, &Sha256::digest(&self.key));
        for (name, value) in measurements(&self.pcrs) {
            claims.measure(&name, &value);
        }
        Ok(claims)
    }
}

/// Checks that `message` is a quote of exactly these PCR values, and returns its qualifying data.
pub(crate) fn qualifying_data<'m>(message: &'m [u8], pcrs: &[u8]) -> Result<&'m [u8], VerifyError> {
    let ensure =
        |ok: bool, reason: &str| ok.then_some(()).ok_or_else(|| VerifyError::rejected(reason));
    let mut message = Reader::new("TPM quote", message);
    ensure(message.take(QUOTE_HEADER.len())? == QUOTE_HEADER, "the message is not a quote")?;
    let (_signer, data) = (sized(&mut message)?, sized(&mut message)?);
    message.take(CLOCK_AND_VERSION_BYTES)?;
    let complete = message.take(PCR_SELECTION.len())? == PCR_SELECTION;
    ensure(complete && pcrs.len() == 32 * PCR_COUNT, "the quote must cover all 24 SHA-256 PCRs")?;
    let matches = sized(&mut message)? == &Sha256::digest(pcrs)[..];
    ensure(matches, "the PCR values do not match the quoted digest")?;
    message.finish().map(|()| data)
}

/// Names the values of all 24 PCRs, and the digest of those that cover the boot.
pub(crate) fn measurements(pcrs: &[u8]) -> impl Iterator<Item = (String, Vec<u8>)> {
    let boot = ("boot".to_owned(), Sha256::digest(&pcrs[..32 * BOOT_PCR_COUNT]).to_vec());
    let each = pcrs.chunks(32).enumerate().map(|(at, value)| (format!("pcr{at}"), value.to_vec()));
    each.chain([boot])
}

/// Splits concatenated DER certificates. Some manufacturers add padding, which is ignored.
fn certificates(mut stored: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (rest, _) = x509_parser::parse_x509_certificate(stored).ok()?;
        stored.split_off(..stored.len() - rest.len())
    })
}

/// Reads a `TPM2B`: a big-endian 16-bit length and that many bytes.
fn sized<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], VerifyError> {
    let len = u16::from_be_bytes(reader.array()?);
    reader.take(len.into())
}

/// Reads a fixed header and two 256-bit integers, restoring any leading zeros.
fn integer_pair(what: &'static str, bytes: &[u8], header: &[u8]) -> Result<Vec<u8>, VerifyError> {
    let mut reader = Reader::new(what, bytes);
    if reader.take(header.len())? != header {
        return Err(VerifyError::malformed(what, "expected a restricted ECDSA P-256 key"));
    }
    let mut pair = vec![0; 64];
    for half in pair.chunks_mut(32) {
        let digits = sized(&mut reader)?;
        let start = half.len().checked_sub(digits.len());
        let start =
            start.ok_or_else(|| VerifyError::malformed(what, "a P-256 value exceeds 32 bytes"))?;
        half[start..].copy_from_slice(digits);
    }
    reader.finish()?;
    Ok(pair)
}

#[cfg(test)]
mod tests;
