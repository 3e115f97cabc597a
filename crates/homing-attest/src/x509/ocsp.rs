//! OCSP requests and stored responses (RFC 6960) about a single certificate.
//!
//! Requests carry no nonce, because responses are cached and checked offline until they expire.

use data_encoding::HEXLOWER;
use der::asn1::{Any, AnyRef, ObjectIdentifier, OctetString};
use der::{Decode, Encode, Reader, SliceReader, Tag};
use homing_types::Wall;
use ring::digest;
use x509_ocsp::{
    BasicOcspResponse, CertId, CertStatus, OcspGeneralizedTime, OcspRequest, OcspResponse, Request,
    SingleResponse, TbsRequest,
};
use x509_parser::asn1_rs::BitString;
use x509_parser::prelude::{AlgorithmIdentifier, FromDer, X509Certificate};

use super::revocation::Status;
use super::{check_usable, is_issued_by, parse};
use crate::limits::STATUS_LIFETIME_DEFAULT;

const SHA1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.14.3.2.26");
const SHA256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const SHA384: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2");

/// Encodes a request for the status of `certificate`.
pub(crate) fn request(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Option<Vec<u8>> {
    let request = Request {
        req_cert: identify(certificate, issuer, SHA384)?,
        single_request_extensions: None,
    };
    let tbs_request = TbsRequest { request_list: vec![request], ..TbsRequest::default() };
    OcspRequest { tbs_request, optional_signature: None }.to_der().ok()
}

/// Returns the name under which the collateral lists a response.
pub(crate) fn subject(serial: &[u8]) -> String {
    format!("serial {}", HEXLOWER.encode(serial))
}

fn identify(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    oid: ObjectIdentifier,
) -> Option<CertId> {
    let algorithm = match oid {
        SHA1 => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        SHA256 => &digest::SHA256,
        SHA384 => &digest::SHA384,
        _ => return None,
    };
    let hash = |bytes: &[u8]| OctetString::new(digest::digest(algorithm, bytes).as_ref()).ok();
    Some(CertId {
        hash_algorithm: x509_cert::spki::AlgorithmIdentifier { oid, parameters: Some(Any::null()) },
        issuer_name_hash: hash(issuer.subject().as_raw())?,
        issuer_key_hash: hash(&issuer.public_key().subject_public_key.data)?,
        serial_number: AnyRef::new(Tag::Integer, certificate.raw_serial())
            .ok()?
            .decode_as()
            .ok()?,
    })
}

/// A successful response whose signature has not been checked.
pub(crate) struct Response {
    basic: BasicOcspResponse,
    single: SingleResponse,
    signed: Vec<u8>,
}

impl Response {
    pub(crate) fn parse(der: &[u8]) -> Option<Self> {
        let body = OcspResponse::from_der(der).ok()?.response_bytes?.response;
        let basic = BasicOcspResponse::from_der(body.as_bytes()).ok()?;
        let [single] = basic.tbs_response_data.responses.clone().try_into().ok()?;
        let fields = AnyRef::from_der(body.as_bytes()).ok()?.value();
        let signed = SliceReader::new(fields).ok()?.tlv_bytes().ok()?.to_vec();
        Some(Self { basic, single, signed })
    }

    pub(crate) fn subject(&self) -> String {
        subject(self.single.cert_id.serial_number.as_bytes())
    }

    pub(crate) fn validity(&self) -> (Wall, Wall) {
        let from = wall(self.single.this_update);
        (from, self.single.next_update.map_or(from.after(STATUS_LIFETIME_DEFAULT), wall))
    }

    /// Returns the status if the response is about `certificate` and its issuer vouches for it.
    pub(super) fn status(
        &self,
        certificate: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
    ) -> Option<Status> {
        let id = &self.single.cert_id;
        let mut expected = identify(certificate, issuer, id.hash_algorithm.oid)?;
        expected.hash_algorithm.parameters.clone_from(&id.hash_algorithm.parameters);
        let revoked = match self.single.cert_status {
            CertStatus::Good(_) => false,
            CertStatus::Revoked(_) => true,
            CertStatus::Unknown(_) => return None,
        };
        let (from, mut until) = self.validity();
        if *id != expected {
            return None;
        }
        if self.verify_signature(issuer).is_none() {
            until = until.min(self.verify_delegation(issuer)?);
        }
        Some(Status { revoked, from, until })
    }

    /// Checks for a responder that `issuer` has authorised (§4.2.2.2), and returns its expiry.
    fn verify_delegation(&self, issuer: &X509Certificate<'_>) -> Option<Wall> {
        let der = self.basic.certs.as_ref()?.first()?.to_der().ok()?;
        let responder = parse(&der).ok().filter(|responder| is_issued_by(responder, issuer))?;
        responder.extended_key_usage().ok()?.filter(|usage| usage.value.ocsp_signing)?;
        check_usable(&responder, wall(self.basic.tbs_response_data.produced_at)).ok()?;
        self.verify_signature(&responder)?;
        Some(super::validity(&responder).1)
    }

    fn verify_signature(&self, signer: &X509Certificate<'_>) -> Option<()> {
        let algorithm = self.basic.signature_algorithm.to_der().ok()?;
        let (_, algorithm) = AlgorithmIdentifier::from_der(&algorithm).ok()?;
        let signature = BitString::new(0, self.basic.signature.as_bytes()?);
        x509_parser::verify::verify_signature(
            signer.public_key(),
            &algorithm,
            &signature,
            &self.signed,
        )
        .ok()
    }
}

fn wall(time: OcspGeneralizedTime) -> Wall {
    Wall(0).after(time.0.to_unix_duration())
}
