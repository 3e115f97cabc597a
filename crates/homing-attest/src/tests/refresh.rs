//! Refreshing the cache from a loopback server that imitates the vendors' routes.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri};
use data_encoding::{BASE64, HEXLOWER};
use der::Decode;
use homing_base::Wall;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::vendors::{Machine, Variant};
use super::{Case, DAY, NOW};
use crate::collateral::{Cache, Kind, RefreshReport, Sources, refresh};
use crate::limits::ITEM_BYTES_MAX;
use crate::producer::Producer;
use crate::{Platform, x509};

/// Responses by path and query, or by serial number for OCSP.
#[derive(Clone, Default)]
struct Routes(BTreeMap<String, (HeaderMap, Vec<u8>)>);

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
        self.0.insert(path.to_owned(), (HeaderMap::new(), body.into()));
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
        let signed = |name: &str, text: &str, signature: &[u8]| {
            format!(r#"{{"{name}":{text},"signature":"{}"}}"#, HEXLOWER.encode(signature))
                .into_bytes()
        };
        let mut add = |platform: Platform, path: &str, header: &'static str, chain: &str, body| {
            let mut headers = HeaderMap::new();
            headers.insert(
                header,
                utf8_percent_encode(chain, NON_ALPHANUMERIC).to_string().parse().unwrap(),
            );
            self.0.insert(format!("/{platform}/certification/v4/{path}"), (headers, body));
        };
        let (signer, issuer) = (&set.tcb_info_issuer_chain, &set.pck_crl_issuer_chain);
        let tcb = signed("tcbInfo", &set.tcb_info, &set.tcb_info_signature);
        add(platform, "tcb?fmspc=A1A1A1A1A1A1", "tcb-info-issuer-chain", signer, tcb);
        let qe = signed("enclaveIdentity", &set.qe_identity, &set.qe_identity_signature);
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
            std::future::ready(self.0.get(&key).cloned().ok_or(StatusCode::NOT_FOUND))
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
        assert!(matches!(&failures[..], [only] if only.contains(reason)), "{failures:?}");
        assert_eq!(cache.load().unwrap(), before);
    }
    crl(machine.chain[2].crl(22, Some(&machine.chain[1]))).refresh(case.now, &cache, &case).await;
    case.with(cache.load().unwrap()).assert_refused("revoked");
}
