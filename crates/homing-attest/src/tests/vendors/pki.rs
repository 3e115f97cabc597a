//! Certificate authorities for the simulated vendors.
//!
//! Certificates are valid from 2026 to 2028. Status information expires on 2026-12-01.

use der::asn1::{Any, BitString, OctetString};
use der::{DateTime, Decode, Encode, Tag};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationListParams,
    CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair,
    PublicKeyData, RevokedCertParams, SignatureAlgorithm, SigningKey, date_time_ymd,
};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair,
};
use x509_ocsp::{
    BasicOcspResponse, CertStatus, OcspRequest, OcspResponse, ResponseData, RevokedInfo,
    SingleResponse, Version,
};

use crate::x509;

/// A key with its certificate.
#[derive(Debug)]
pub(crate) struct Signer {
    pub(crate) key: KeyPair,
    params: CertificateParams,
    certificate: Certificate,
}

impl Signer {
    pub(crate) fn root(name: &str, algorithm: &'static SignatureAlgorithm) -> Self {
        let (key, mut params) = (KeyPair::generate_for(algorithm).unwrap(), params(name));
        make_authority(&mut params);
        Self { certificate: params.self_signed(&key).unwrap(), key, params }
    }

    pub(crate) fn authority(&self, name: &str) -> Self {
        self.issue(name, make_authority)
    }

    pub(crate) fn leaf(&self, name: &str, extensions: Vec<CustomExtension>) -> Self {
        self.issue(name, |params| params.custom_extensions = extensions)
    }

    pub(crate) fn issue(&self, name: &str, adjust: impl FnOnce(&mut CertificateParams)) -> Self {
        let (key, mut params) =
            (KeyPair::generate_for(self.key.algorithm()).unwrap(), params(name));
        adjust(&mut params);
        let issuer = Issuer::from_params(&self.params, &self.key);
        Self { certificate: params.signed_by(&key, &issuer).unwrap(), key, params }
    }

    /// Issues a certificate for a key that is kept elsewhere.
    pub(crate) fn certify(
        &self,
        key: &impl PublicKeyData,
        usage: ExtendedKeyUsagePurpose,
    ) -> Vec<u8> {
        let mut params = params("key");
        params.extended_key_usages = vec![usage];
        params.signed_by(key, &Issuer::from_params(&self.params, &self.key)).unwrap().der().to_vec()
    }

    pub(crate) fn der(&self) -> Vec<u8> {
        self.certificate.der().to_vec()
    }

    pub(crate) fn pem(&self) -> String {
        self.certificate.pem()
    }

    /// Returns an ECDSA signature as `r || s`.
    pub(crate) fn sign(&self, message: &[u8]) -> Vec<u8> {
        let random = SystemRandom::new();
        let key = [&ECDSA_P256_SHA256_FIXED_SIGNING, &ECDSA_P384_SHA384_FIXED_SIGNING]
            .into_iter()
            .find_map(|curve| {
                EcdsaKeyPair::from_pkcs8(curve, self.key.serialized_der(), &random).ok()
            });
        key.unwrap().sign(&random, message).unwrap().as_ref().to_vec()
    }

    /// Issues a CRL on the given day of November 2026.
    pub(crate) fn crl(&self, day: u8, revoked: Option<&Self>) -> Vec<u8> {
        let this_update = date_time_ymd(2026, 11, day);
        let entry = revoked.map(|signer| RevokedCertParams {
            serial_number: signer.params.serial_number.clone().unwrap(),
            revocation_time: this_update,
            reason_code: None,
            invalidity_date: None,
        });
        let list = CertificateRevocationListParams {
            this_update,
            next_update: date_time_ymd(2026, 12, 1),
            crl_number: u64::from(day).into(),
            issuing_distribution_point: None,
            revoked_certs: entry.into_iter().collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&Issuer::from_params(&self.params, &self.key)).unwrap().der().to_vec()
    }

    /// Signs an OCSP response about a certificate of `issuer`.
    pub(crate) fn ocsp(&self, subject: &Self, issuer: &Self, revoked: bool) -> Vec<u8> {
        let [subject, issuer] =
            [subject, issuer].map(|signer| x509::parse(signer.certificate.der()).unwrap());
        let request =
            OcspRequest::from_der(&x509::ocsp::request(&subject, &issuer).unwrap()).unwrap();
        let date = |month, day| DateTime::new(2026, month, day, 0, 0, 0).unwrap().into();
        let revocation = RevokedInfo { revocation_time: date(11, 21), revocation_reason: None };
        let data = ResponseData {
            version: Version::V1,
            responder_id: OctetString::new([0; 20]).unwrap().into(),
            produced_at: date(11, 21),
            responses: vec![SingleResponse {
                cert_id: request.tbs_request.request_list[0].req_cert.clone(),
                cert_status: if revoked {
                    CertStatus::Revoked(revocation)
                } else {
                    CertStatus::good()
                },
                this_update: date(11, 21),
                next_update: Some(date(12, 1)),
                single_extensions: None,
            }],
            response_extensions: None,
        };
        let own = x509_cert::Certificate::from_der(&self.der()).unwrap();
        let response = BasicOcspResponse {
            signature: BitString::new(0, self.key.sign(&data.to_der().unwrap()).unwrap()).unwrap(),
            tbs_response_data: data,
            signature_algorithm: own.signature_algorithm.clone(),
            certs: Some(vec![own]),
        };
        OcspResponse::successful(response).unwrap().to_der().unwrap()
    }
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    let serial = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    params.serial_number = Some(serial.as_ref()[..8].to_vec().into());
    (params.not_before, params.not_after) = (date_time_ymd(2026, 1, 1), date_time_ymd(2028, 1, 1));
    params.is_ca = IsCa::ExplicitNoCa;
    params
}

fn make_authority(params: &mut CertificateParams) {
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
}

pub(crate) fn extension(oid: &str, value: Vec<u8>) -> CustomExtension {
    let arcs: Vec<_> = oid.split('.').map(|arc| arc.parse().unwrap()).collect();
    CustomExtension::from_oid_content(&arcs, value)
}

pub(super) fn encode(tag: Tag, value: &[u8]) -> Vec<u8> {
    Any::new(tag, value).unwrap().to_der().unwrap()
}
