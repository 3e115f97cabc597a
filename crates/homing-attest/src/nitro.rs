//! AWS Nitro Enclaves attestation documents.
//!
//! ```text
//! COSE_Sign1 [ protected {alg: ES384}, {}, payload, signature ]
//! payload { module_id, digest, timestamp, pcrs, certificate, cabundle, public_key, user_data, nonce }
//! ```
//! Based on "Verifying the root of trust" in the Nitro Enclaves User Guide.

use std::collections::{BTreeMap, BTreeSet};

use homing_types::Wall;
use minicbor::Decoder;
use minicbor::bytes::ByteSlice;
use minicbor::data::Type;
use minicbor::decode::Error;

use crate::evidence::Context;
use crate::limits::{CHAIN_CERTIFICATES_MAX, CLOCK_SKEW_MAX};
use crate::roots::Pins;
use crate::x509::revocation;
use crate::{Claims, Platform, VerifyError, x509};

/// The protected header `{1: -35}`, which selects ES384.
pub(crate) const ES384_HEADER: &[u8] = &[0xa1, 0x01, 0x38, 0x22];
const COSE_SIGN1_TAG: u8 = 0xd2;
const PCRS_MAX: u8 = 32;
const PCR_BYTES: usize = 48;

pub(crate) fn verify(bytes: &[u8], context: &Context<'_>) -> Result<Claims, VerifyError> {
    let invalid = |error| VerifyError::malformed("Nitro document", error);
    let (payload, signature) = open_envelope(bytes).map_err(invalid)?;
    let document = Document::parse(payload).map_err(invalid)?;
    if !x509::signed_p384(&x509::parse(document.certificate)?, &signed_bytes(payload), signature) {
        return Err(VerifyError::Signature { what: "the Nitro document".into() });
    }
    let (issued, now) = (document.timestamp, context.now);
    if issued > now.after(CLOCK_SKEW_MAX) {
        return Err(VerifyError::rejected(format!(
            "the document was issued at {issued}, after {now}"
        )));
    }
    let roots = context.roots.select(Platform::Nitro, Pins::AWS, &document.authorities);
    let chain =
        x509::verify_chain(document.certificate, &document.authorities, &roots, now.max(issued))?;
    // AWS relies on short lifetimes instead of CRLs, so a missing CRL is not a skipped check.
    for (certificate, issuer) in chain.links() {
        revocation::check(certificate, issuer, context)?;
    }

    let mut claims = Claims::new(document.user_data.unwrap_or_default(), chain.valid_until());
    claims.nonce = document.nonce;
    claims.public_key = document.public_key;
    claims.debug = document.pcrs[&0].iter().all(|byte| *byte == 0);
    for (index, value) in document.pcrs {
        claims.add_measurement(&format!("pcr{index}"), value);
    }
    claims.add_detail("module_id", document.module_id);
    claims.add_detail("issued", issued);
    Ok(claims)
}

/// Returns the payload and the signature.
fn open_envelope(bytes: &[u8]) -> Result<(&[u8], &[u8]), Error> {
    let bytes = bytes.trim_prefix(&[COSE_SIGN1_TAG]);
    let mut decoder = Decoder::new(bytes);
    if decoder.array()? != Some(4) || decoder.bytes()? != ES384_HEADER || decoder.map()? != Some(0)
    {
        return Err(Error::message("expected COSE_Sign1 with ES384"));
    }
    let parts = (decoder.bytes()?, decoder.bytes()?);
    if decoder.position() != bytes.len() {
        return Err(Error::message("it has trailing bytes"));
    }
    Ok(parts)
}

/// Encodes the `Sig_structure` of RFC 9052 §4.4.
pub(crate) fn signed_bytes(payload: &[u8]) -> Vec<u8> {
    let [header, external, payload] = [ES384_HEADER, &[], payload].map(<&ByteSlice>::from);
    minicbor::to_vec(("Signature1", header, external, payload))
        .expect("writing to a vector cannot fail")
}

#[derive(Default)]
struct Document<'a> {
    module_id: &'a str,
    digest: &'a str,
    timestamp: Wall,
    /// Always contains PCR 0.
    pcrs: BTreeMap<u8, &'a ByteSlice>,
    certificate: &'a [u8],
    authorities: Vec<Vec<u8>>,
    public_key: Option<Vec<u8>>,
    user_data: Option<Vec<u8>>,
    nonce: Option<Vec<u8>>,
}

impl<'a> Document<'a> {
    fn parse(payload: &'a [u8]) -> Result<Self, Error> {
        let mut decoder = Decoder::new(payload);
        let (mut document, mut seen) = (Self::default(), BTreeSet::new());
        // Newer hosts encode the map without a length.
        let len = decoder.map()?;
        for _ in 0..len.unwrap_or(u64::MAX) {
            if len.is_none() && decoder.datatype()? == Type::Break {
                break;
            }
            let key = decoder.str()?;
            if !seen.insert(key) {
                return Err(Error::message("a field appears twice"));
            }
            document.read_field(key, &mut decoder)?;
        }
        let is_complete = !document.module_id.is_empty()
            && document.digest == "SHA384"
            && document.timestamp.0 > 0
            && document.authorities.len() < CHAIN_CERTIFICATES_MAX
            && document.pcrs.contains_key(&0)
            && document.pcrs.iter().all(|(index, pcr)| *index < PCRS_MAX && pcr.len() == PCR_BYTES);
        is_complete
            .then_some(document)
            .ok_or_else(|| Error::message("a field is missing or out of range"))
    }

    fn read_field(&mut self, key: &str, decoder: &mut Decoder<'a>) -> Result<(), Error> {
        let owned = |bytes: &ByteSlice| bytes.to_vec();
        let optional = |decoder: &mut Decoder<'a>| {
            decoder.decode::<Option<&ByteSlice>>().map(|bytes| bytes.map(owned))
        };
        match key {
            "module_id" => self.module_id = decoder.str()?,
            "digest" => self.digest = decoder.str()?,
            "timestamp" => self.timestamp = decoder.decode()?,
            "pcrs" => self.pcrs = decoder.decode()?,
            "certificate" => self.certificate = decoder.bytes()?,
            "cabundle" => {
                self.authorities =
                    decoder.decode::<Vec<&ByteSlice>>()?.into_iter().map(owned).collect()
            }
            "public_key" => self.public_key = optional(decoder)?,
            "user_data" => self.user_data = optional(decoder)?,
            "nonce" => self.nonce = optional(decoder)?,
            _ => decoder.skip()?,
        }
        Ok(())
    }
}
