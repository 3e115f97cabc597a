//! Clients for Intel's PCS (API version 4) or a PCCS, AMD's KDS, and NVIDIA's RIM and OCSP services.
//!
//! Requests go only to the configured URLs: there are no redirects, and the URLs in
//! certificates are ignored.

use std::collections::BTreeMap;
use std::time::Duration;

use dcap_qvl::QuoteCollateralV3;
use homing_http::Outbound;
use homing_types::with_causes;
use reqwest::header::{CONTENT_TYPE, HeaderMap};
use reqwest::{StatusCode, Url};

use super::import::{QE_IDENTITY, SignedJson, TCB_INFO};
use super::{Query, der_blocks};
use crate::intel::Family;
use crate::limits::{
    ITEM_BYTES_MAX, THROTTLE_PAUSE_DEFAULT, THROTTLE_PAUSE_MAX, THROTTLE_RETRIES_MAX,
};
use crate::{VerifyError, http};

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

/// The vendors' own services.
impl Default for Sources {
    fn default() -> Self {
        Self {
            intel: "https://api.trustedservices.intel.com".to_owned(),
            amd: "https://kdsintf.amd.com".to_owned(),
            nvidia_rim: "https://rim.attestation.nvidia.com".to_owned(),
            nvidia_ocsp: "https://ocsp.ndis.nvidia.com".to_owned(),
        }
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
    #[error("{host} returned {status}; try again in {} s", pause.as_secs())]
    Busy { host: String, status: StatusCode, pause: Duration },
    #[error("the response exceeds {ITEM_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the response does not contain {0}")]
    Missing(&'static str),
    #[error(transparent)]
    Invalid(#[from] VerifyError),
}

pub(super) struct Services<'a> {
    sources: &'a Sources,
    /// Receives a note before each pause.
    progress: &'a (dyn Fn(&str) + Sync),
    /// The hosts that were unreachable or stayed busy, so that each delays a refresh only once.
    abandoned: BTreeMap<String, FetchError>,
}

impl<'a> Services<'a> {
    pub(super) fn new(sources: &'a Sources, progress: &'a (dyn Fn(&str) + Sync)) -> Self {
        Self { sources, progress, abandoned: BTreeMap::new() }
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

        // A report may not tell which product its chip is, so a VCEK can have several URLs.
        let mut failure = FetchError::Missing("the requested item");
        for url in urls {
            match self.send(&url, ocsp_request).await {
                Ok(response) => return Ok(response.body),
                // Another product's URL lacks it in any case, which says less than an outage.
                Err(error) if matches!(failure, FetchError::Missing(_)) => failure = error,
                Err(_) => {}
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
        let (tcb_info, qe_identity) = (tcb.signed_json(TCB_INFO)?, qe.signed_json(QE_IDENTITY)?);
        let collateral = QuoteCollateralV3 {
            pck_crl_issuer_chain: pck_crl.header("SGX-PCK-CRL-Issuer-Chain")?,
            root_ca_crl: root_crl.crl()?,
            pck_crl: pck_crl.crl()?,
            tcb_info_issuer_chain: tcb
                .header("SGX-TCB-Info-Issuer-Chain")
                .or_else(|_| tcb.header("TCB-Info-Issuer-Chain"))?,
            tcb_info: tcb_info.text,
            tcb_info_signature: tcb_info.signature,
            qe_identity_issuer_chain: qe.header("SGX-Enclave-Identity-Issuer-Chain")?,
            qe_identity: qe_identity.text,
            qe_identity_signature: qe_identity.signature,
            pck_certificate_chain: None,
        };
        Ok(serde_json::to_vec(&collateral).expect("collateral is plain data"))
    }

    /// Sends a request, and repeats it after the pause that a busy service asks for.
    async fn send(
        &mut self,
        url: &str,
        ocsp_request: Option<&[u8]>,
    ) -> Result<Response, FetchError> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or(FetchError::Url)?;
        let host = url.origin().ascii_serialization();
        if let Some(error) = self.abandoned.get(&host) {
            return Err(error.clone());
        }
        let mut retries = 0;
        loop {
            match self.send_once(&host, url.clone(), ocsp_request).await {
                Err(FetchError::Busy { pause, .. })
                    if retries < THROTTLE_RETRIES_MAX && pause <= THROTTLE_PAUSE_MAX =>
                {
                    (self.progress)(&format!("{host} is busy; waiting {} s", pause.as_secs()));
                    tokio::time::sleep(pause).await;
                    retries += 1;
                }
                Err(error @ (FetchError::Busy { .. } | FetchError::Unreachable { .. })) => {
                    self.abandoned.insert(host, error.clone());
                    return Err(error);
                }
                result => return result,
            }
        }
    }

    async fn send_once(
        &self,
        host: &str,
        url: Url,
        ocsp_request: Option<&[u8]>,
    ) -> Result<Response, FetchError> {
        let client = http::client(&Outbound::current(), &url)
            .map_err(|reason| FetchError::Unreachable { host: host.to_owned(), reason })?;
        let request = match ocsp_request {
            Some(body) => client
                .post(url)
                .header(CONTENT_TYPE, "application/ocsp-request")
                .body(body.to_vec()),
            None => client.get(url),
        };

        let unreachable = |error: reqwest::Error| FetchError::Unreachable {
            host: host.to_owned(),
            reason: with_causes(&error.without_url()),
        };
        let response = request.send().await.map_err(unreachable)?;

        // A 503 counts as a request to wait only if it says for how long.
        let (status, headers) = (response.status(), response.headers().clone());
        let pause = match status {
            StatusCode::TOO_MANY_REQUESTS => {
                http::retry_after(&headers).or(Some(THROTTLE_PAUSE_DEFAULT))
            }
            StatusCode::SERVICE_UNAVAILABLE => http::retry_after(&headers),
            _ => None,
        };
        if let Some(pause) = pause {
            return Err(FetchError::Busy { host: host.to_owned(), status, pause });
        }
        if !status.is_success() {
            return Err(FetchError::Status { host: host.to_owned(), status });
        }

        let body = http::read_body(response).await.map_err(unreachable)?;
        Ok(Response { headers, body: body.ok_or(FetchError::TooLarge)? })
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

    fn signed_json(&self, name: &'static str) -> Result<SignedJson, FetchError> {
        SignedJson::parse(&self.body, name).ok_or(FetchError::Missing(name))
    }

    fn crl(&self) -> Result<Vec<u8>, FetchError> {
        Ok(der_blocks(&self.body)?.concat())
    }
}
