//! Clients for Intel's PCS (API version 4) or a PCCS, AMD's KDS, and NVIDIA's RIM and OCSP services.
//!
//! Requests go only to the configured URLs: there are no redirects, and the URLs in
//! certificates are ignored.

use std::collections::BTreeMap;

use dcap_qvl::QuoteCollateralV3;
use homing_base::with_causes;
use homing_outbound::Outbound;
use reqwest::header::{CONTENT_TYPE, HeaderMap};
use reqwest::{StatusCode, Url};
use serde_json::value::RawValue;

use super::Query;
use crate::intel::Family;
use crate::limits::{ITEM_BYTES_MAX, VENDOR_TIME_MAX};
use crate::{VerifyError, reader, x509};

/// Unlike a PCCS, Intel's service has no endpoint for this CRL.
const INTEL_ROOT_CRL: &str = "https://certificates.trustedservices.intel.com/IntelSGXRootCA.der";

/// The base URLs of the services that publish collateral.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sources {
    /// Intel's Provisioning Certification Service, or a PCCS.
    pub intel: String,
    /// AMD's Key Distribution Service.
    pub amd: String,
    /// NVIDIA's RIM service.
    pub nvidia_rim: String,
    /// NVIDIA's OCSP responder.
    pub nvidia_ocsp: String,
}

impl Sources {
    /// Reads the `attest.*_url` settings, and uses the vendor's service where one is unset.
    #[must_use]
    pub fn from_settings(setting: &dyn Fn(&str) -> Option<String>) -> Self {
        let url = |key: &str, vendor: &str| {
            setting(key).filter(|url| !url.is_empty()).unwrap_or_else(|| vendor.to_owned())
        };
        Self {
            intel: url("attest.intel_url", "https://api.trustedservices.intel.com"),
            amd: url("attest.amd_url", "https://kdsintf.amd.com"),
            nvidia_rim: url("attest.nvidia_rim_url", "https://rim.attestation.nvidia.com"),
            nvidia_ocsp: url("attest.nvidia_ocsp_url", "https://ocsp.ndis.nvidia.com"),
        }
    }
}

impl Default for Sources {
    fn default() -> Self {
        Self::from_settings(&|_| None)
    }
}

#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum FetchError {
    #[error("the service's URL must start with http:// or https://")]
    Url,
    #[error("cannot reach {host}: {reason}")]
    Unreachable { host: String, reason: String },
    #[error("{host} returned {status}")]
    Status { host: String, status: StatusCode },
    #[error("the response exceeds {ITEM_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the response does not contain {0}")]
    Missing(&'static str),
    #[error(transparent)]
    Invalid(#[from] VerifyError),
}

fn client(url: &Url) -> Result<reqwest::Client, String> {
    let builder = Outbound::current().http_client(url).map_err(|e| e.to_string())?;
    builder.timeout(VENDOR_TIME_MAX).build().map_err(|e| e.to_string())
}

pub(super) struct Services<'a> {
    sources: &'a Sources,
    /// The hosts that could not be reached, so that each costs at most one timeout.
    unreachable: BTreeMap<String, FetchError>,
}

impl<'a> Services<'a> {
    pub(super) fn new(sources: &'a Sources) -> Self {
        Self { sources, unreachable: BTreeMap::new() }
    }

    /// Returns the answer in a format that [`super::Collateral::parse`] reads.
    pub(super) async fn fetch(&mut self, query: &Query) -> Result<Vec<u8>, FetchError> {
        let sources = self.sources;
        let amd = |vlek: bool, product: &str, path: &str| {
            let key = if vlek { "vlek" } else { "vcek" };
            format!("{}/{key}/v1/{product}/{path}", sources.amd.trim_end_matches('/'))
        };
        let (urls, ocsp_request) = match query {
            Query::Intel(family) => return self.fetch_intel(family).await,
            Query::Vcek { products, path, .. } => {
                (products.iter().map(|product| amd(false, product, path)).collect(), None)
            }
            Query::AmdChain { product, vlek } => (vec![amd(*vlek, product, "cert_chain")], None),
            Query::AmdCrl { product, vlek } => (vec![amd(*vlek, product, "crl")], None),
            Query::Rim { id, .. } => {
                (vec![format!("{}/v1/rim/{id}", base(&sources.nvidia_rim, "/v1/rim"))], None)
            }
            Query::Ocsp { request, .. } => {
                (vec![sources.nvidia_ocsp.clone()], Some(request.as_slice()))
            }
        };
        let mut failure = FetchError::Missing("the requested item");
        for url in urls {
            match self.send(&url, ocsp_request).await {
                Ok(response) => return Ok(response.body),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    async fn fetch_intel(&mut self, family: &Family) -> Result<Vec<u8>, FetchError> {
        let Family { platform, fmspc, authority } = family;
        let service = base(&self.sources.intel, "/sgx/certification/v4");
        let (own, shared) = (
            format!("{service}/{platform}/certification/v4"),
            format!("{service}/sgx/certification/v4"),
        );
        let is_intel = service == Sources::default().intel;
        let root_crl = if is_intel { INTEL_ROOT_CRL.into() } else { format!("{shared}/rootcacrl") };

        let tcb = self.send(&format!("{own}/tcb?fmspc={fmspc}"), None).await?;
        let qe = self.send(&format!("{own}/qe/identity"), None).await?;
        let pck_crl =
            self.send(&format!("{shared}/pckcrl?ca={authority}&encoding=der"), None).await?;
        let root_crl = self.send(&root_crl, None).await?;
        let (tcb_info, tcb_info_signature) = tcb.signed_json("tcbInfo")?;
        let (qe_identity, qe_identity_signature) = qe.signed_json("enclaveIdentity")?;
        let collateral = QuoteCollateralV3 {
            pck_crl_issuer_chain: pck_crl.header("SGX-PCK-CRL-Issuer-Chain")?,
            root_ca_crl: root_crl.crl()?,
            pck_crl: pck_crl.crl()?,
            tcb_info_issuer_chain: tcb
                .header("SGX-TCB-Info-Issuer-Chain")
                .or_else(|_| tcb.header("TCB-Info-Issuer-Chain"))?,
            tcb_info,
            tcb_info_signature,
            qe_identity_issuer_chain: qe.header("SGX-Enclave-Identity-Issuer-Chain")?,
            qe_identity,
            qe_identity_signature,
            pck_certificate_chain: None,
        };
        Ok(serde_json::to_vec(&collateral).expect("collateral is plain data"))
    }

    async fn send(
        &mut self,
        url: &str,
        ocsp_request: Option<&[u8]>,
    ) -> Result<Response, FetchError> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or(FetchError::Url)?;
        let host = url.origin().ascii_serialization();
        if let Some(error) = self.unreachable.get(&host) {
            return Err(error.clone());
        }
        let client = client(&url)
            .map_err(|reason| FetchError::Unreachable { host: host.clone(), reason })?;
        let request = match ocsp_request {
            Some(body) => client
                .post(url)
                .header(CONTENT_TYPE, "application/ocsp-request")
                .body(body.to_vec()),
            None => client.get(url),
        };
        let mut give_up = |error: reqwest::Error| {
            let error = FetchError::Unreachable {
                host: host.clone(),
                reason: with_causes(&error.without_url()),
            };
            self.unreachable.insert(host.clone(), error.clone());
            error
        };
        let mut response = request.send().await.map_err(&mut give_up)?;
        if !response.status().is_success() {
            return Err(FetchError::Status { host, status: response.status() });
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(&mut give_up)? {
            body.extend_from_slice(&chunk);
            if body.len() > ITEM_BYTES_MAX {
                return Err(FetchError::TooLarge);
            }
        }
        Ok(Response { headers: response.headers().clone(), body })
    }
}

/// Removes the API path that the vendors' own tools expect at the end of a URL.
fn base<'u>(url: &'u str, api_path: &str) -> &'u str {
    url.trim_end_matches('/').trim_end_matches(api_path)
}

struct Response {
    headers: HeaderMap,
    body: Vec<u8>,
}

impl Response {
    fn header(&self, name: &'static str) -> Result<String, FetchError> {
        let value = self.headers.get(name).ok_or(FetchError::Missing(name))?;
        Ok(percent_encoding::percent_decode(value.as_bytes()).decode_utf8_lossy().into_owned())
    }

    /// Returns the exact text of a signed field, and its signature.
    fn signed_json(&self, name: &'static str) -> Result<(String, Vec<u8>), FetchError> {
        let split = || {
            let fields: BTreeMap<&str, &RawValue> = serde_json::from_slice(&self.body).ok()?;
            let signature = reader::hex(fields.get("signature")?.get().trim_matches('"'))?;
            Some((fields.get(name)?.get().to_owned(), signature))
        };
        split().ok_or(FetchError::Missing(name))
    }

    /// Decodes a CRL, which services send as DER, PEM or hex.
    fn crl(&self) -> Result<Vec<u8>, FetchError> {
        match str::from_utf8(&self.body).ok().and_then(reader::hex) {
            Some(der) => Ok(der),
            None => Ok(x509::pem_blocks(&self.body)?.concat()),
        }
    }
}
