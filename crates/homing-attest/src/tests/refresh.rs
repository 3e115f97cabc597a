//! Refreshing the cache from a loopback server that imitates the vendors' routes.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::IntoResponse;
use data_encoding::{BASE64, HEXLOWER};
use der::Decode;
use homing_types::Wall;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::vendors::intel::response;
use super::vendors::{Machine, Variant};
use super::{Case, DAY, NOW};
use crate::collateral::{Cache, Kind, RefreshReport, Sources, refresh};
use crate::limits::{ITEM_BYTES_MAX, THROTTLE_RETRIES_MAX};
use crate::producer::Producer;
use crate::{Platform, x509};

#[derive(Clone, Default)]
struct Routes {
    /// Responses by path and query, or by serial number for OCSP.
    responses: BTreeMap<String, (HeaderMap, Vec<u8>)>,
    /// The status and `Retry-After` with which the next requests are refused, starting at the end.
    refusals: Arc<Mutex<Vec<(StatusCode, &'static str)>>>,
}

impl Routes {
    fn of(machine: &Machine) -> Self {
        let mut routes = Self::default();
        for item in machine.collateral.items() {
            let rim = format!(r#"{{"rim": "{}"}}"#, BASE64.encode(item.bytes()));
            match (item.kind, item.subject.as_str()) {
                (Kind::Intel, _) => routes.add_intel(machine.platform(), item.bytes()),
                (Kind::Crl, root) => routes.add_amd(&root[4..], machine, item.bytes()),
                (Kind::Rim, "GH100 550.90.07") => {
                    routes.add("/v1/rim/NV_GPU_DRIVER_GH100_550.90.07", rim)
                }
                (Kind::Rim, _) => routes.add("/v1/rim/NV_GPU_VBIOS_G520_0200_882_96009F0001", rim),
                (_, serial) => routes.add(serial, item.bytes()),
            }
        }
        routes
    }

    fn add(&mut self, path: &str, body: impl Into<Vec<u8>>) {
        self.responses.insert(path.to_owned(), (HeaderMap::new(), body.into()));
    }

    fn add_amd(&mut self, product: &str, machine: &Machine, crl: &[u8]) {
        let (chip, fmc) = if product == "Turin" { (8, "fmcSPL=1&") } else { (64, "") };
        let key = format!("{}?{fmc}blSPL=2&teeSPL=3&snpSPL=30&ucodeSPL=220", "c1".repeat(chip));
        self.add(&format!("/vcek/v1/{product}/{key}"), machine.chain[0].der());
        self.add(
            &format!("/vcek/v1/{product}/cert_chain"),
            machine.chain[1].pem() + &machine.chain[2].pem(),
        );
        self.add(&format!("/vcek/v1/{product}/crl"), crl);
    }

    fn add_intel(&mut self, platform: Platform, json: &[u8]) {
        let set: dcap_qvl::QuoteCollateralV3 = serde_json::from_slice(json).unwrap();
        self.add("/sgx/certification/v4/rootcacrl", HEXLOWER.encode(&set.root_ca_crl));
        let mut add = |platform: Platform, path: &str, header: &'static str, chain: &str, body| {
            let mut headers = HeaderMap::new();
            headers.insert(
                header,
                utf8_percent_encode(chain, NON_ALPHANUMERIC).to_string().parse().unwrap(),
            );
            self.responses.insert(format!("/{platform}/certification/v4/{path}"), (headers, body));
        };
        let (signer, issuer) = (&set.tcb_info_issuer_chain, &set.pck_crl_issuer_chain);
        let tcb = response("tcbInfo", &set.tcb_info, &set.tcb_info_signature);
        add(platform, "tcb?fmspc=A1A1A1A1A1A1", "tcb-info-issuer-chain", signer, tcb);
        let qe = response("enclaveIdentity", &set.qe_identity, &set.qe_identity_signature);
        add(platform, "qe/identity", "sgx-enclave-identity-issuer-chain", signer, qe);
        add(
            Platform::Sgx,
            "pckcrl?ca=platform&encoding=der",
            "sgx-pck-crl-issuer-chain",
            issuer,
            set.pck_crl,
        );
    }

    /// Serves the routes during one refresh.
    async fn refresh(self, now: Wall, cache: &Cache, case: &Case) -> RefreshReport {
        let respond = move |uri: Uri, body: Bytes| {
            let key = x509_ocsp::OcspRequest::from_der(&body).map_or(uri.to_string(), |request| {
                x509::ocsp::subject(
                    request.tbs_request.request_list[0].req_cert.serial_number.as_bytes(),
                )
            });
            std::future::ready(match self.refusals.lock().unwrap().pop() {
                Some((status, after)) => (status, [("retry-after", after)]).into_response(),
                None => {
                    self.responses.get(&key).cloned().ok_or(StatusCode::NOT_FOUND).into_response()
                }
            })
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let server = tokio::spawn(
            axum::serve(listener, axum::Router::new().fallback(respond)).into_future(),
        );
        let sources = Sources {
            intel: url.clone(),
            amd: url.clone(),
            nvidia_rim: url.clone(),
            nvidia_ocsp: url,
        };
        cache.remember(case.platform, &case.evidence).unwrap();
        let report = refresh(cache, &sources, &case.roots, now).await.unwrap();
        server.abort();
        report
    }
}

#[tokio::test]
async fn a_refresh_fetches_everything_that_evidence_needs_once() {
    let amd = [(Platform::Snp, Variant::Genoa), (Platform::Snp, Variant::Turin)];
    for (platform, variant) in
        Platform::ALL.map(|platform| (platform, Variant::Healthy)).into_iter().chain(amd)
    {
        let (home, machine) = (tempfile::tempdir().unwrap(), Machine::new(platform, variant));
        let (cache, mut case) = (Cache::in_home(home.path()), machine.case());
        if platform == Platform::Snp {
            case.evidence.endorsements.clear();
        }
        let first = Routes::of(&machine).refresh(NOW, &cache, &case).await;
        assert!(first.failures.is_empty(), "{first:?}");
        let relevant = cache.load().unwrap().relevant_to(platform, &case.evidence);
        assert_eq!(case.with(relevant).verify().unwrap().skipped, []);
        let second = Routes::default().refresh(NOW, &cache, &case).await;
        assert_eq!((second.fetched, second.failures), (0, Vec::new()));
    }
}

#[tokio::test]
async fn a_bad_response_leaves_the_cache_intact_and_a_revocation_takes_effect() {
    let (home, machine) =
        (tempfile::tempdir().unwrap(), Machine::new(Platform::Snp, Variant::Healthy));
    let (cache, case) = (Cache::in_home(home.path()), machine.case().at(NOW.after(2 * DAY)));
    Routes::of(&machine).refresh(NOW, &cache, &case).await;
    let before = cache.load().unwrap();
    let crl = |body: Vec<u8>| {
        let mut routes = Routes::default();
        routes.add("/vcek/v1/Milan/crl", body);
        routes
    };
    for (routes, now, reason) in [
        (Routes::default(), case.now, "returned 404"),
        (crl(b"busy".to_vec()), case.now, "invalid collateral"),
        (crl(vec![0; ITEM_BYTES_MAX + 1]), case.now, "response exceeds"),
        (crl(machine.chain[1].crl(22, None)), case.now, "does not contain the requested item"),
        (crl(machine.chain[2].crl(22, None)), NOW.after(30 * DAY), "is valid from"),
    ] {
        let failures = routes.refresh(now, &cache, &case).await.failures;
        assert_matches!(&failures[..], [only] if only.contains(reason));
        assert_eq!(cache.load().unwrap(), before);
    }
    crl(machine.chain[2].crl(22, Some(&machine.chain[1]))).refresh(case.now, &cache, &case).await;
    case.with(cache.load().unwrap()).assert_refused("revoked");
}

#[tokio::test]
async fn a_busy_service_is_asked_again_within_limits() {
    let machine = Machine::new(Platform::Snp, Variant::Healthy);
    let (throttled, down) = (StatusCode::TOO_MANY_REQUESTS, StatusCode::SERVICE_UNAVAILABLE);
    let past = "Sun, 06 Nov 1994 08:49:37 GMT";
    for (refusals, unused, failure) in [
        (vec![(throttled, "0"), (down, "0"), (throttled, past)], 0, None),
        (vec![(throttled, "0"); THROTTLE_RETRIES_MAX + 3], 2, Some("429")),
        (vec![(throttled, "3600"); 3], 2, Some("try again in 3600 s")),
    ] {
        let (home, routes) = (tempfile::tempdir().unwrap(), Routes::of(&machine));
        *routes.refusals.lock().unwrap() = refusals;
        let report =
            routes.clone().refresh(NOW, &Cache::in_home(home.path()), &machine.case()).await;
        assert_eq!(routes.refusals.lock().unwrap().len(), unused, "{report:?}");
        match failure {
            Some(text) => assert!(report.failures[0].contains(text), "{report:?}"),
            None => assert_eq!((report.fetched, report.failures), (3, Vec::new())),
        }
    }
}
