//! Reads collateral from files, and assembles Intel's from the parts that its service provides.

use std::collections::BTreeMap;

use data_encoding::BASE64_MIME;
use dcap_qvl::QuoteCollateralV3;
use serde_json::Value;
use serde_json::value::RawValue;
use x509_parser::prelude::X509Certificate;

use super::{Collateral, Item, Kind};
use crate::x509::revocation::{crl_validity, parse_crl};
use crate::{VerifyError, intel, reader, x509};

/// The field that holds the TCB info in a response.
pub(super) const TCB_INFO: &str = "tcbInfo";
/// The field that holds the identity of the quoting enclave in a response.
pub(super) const QE_IDENTITY: &str = "enclaveIdentity";

/// A TCB info or QE identity, without the certificates needed to check it.
#[derive(Debug)]
pub(super) struct SignedJson {
    /// The exact text that was signed.
    pub(super) text: String,
    pub(super) signature: Vec<u8>,
}

impl SignedJson {
    /// Extracts the field `name` and its signature from a response.
    pub(super) fn parse(json: &[u8], name: &str) -> Option<Self> {
        let fields: BTreeMap<&str, &RawValue> = serde_json::from_slice(json).ok()?;
        let signature = reader::hex(fields.get("signature")?.get().trim_matches('"'))?;
        Some(Self { text: fields.get(name)?.get().to_owned(), signature })
    }

    fn field(&self, name: &str) -> String {
        let value: Value = serde_json::from_str(&self.text).unwrap_or_default();
        value[name].as_str().unwrap_or_default().to_owned()
    }
}

/// Collects collateral from several files, some of which may be parts of Intel's.
#[derive(Debug, Default)]
pub struct Import {
    items: Collateral,
    tcb_infos: Vec<SignedJson>,
    qe_identities: Vec<SignedJson>,
}

impl Import {
    /// Adds a TCB info, a QE identity, or anything that [`Collateral::parse`] reads.
    pub fn add(&mut self, contents: &[u8]) -> Result<(), VerifyError> {
        let text = homing_types::text::decode(contents).unwrap_or_default();
        if let Some(part) = SignedJson::parse(text.as_bytes(), TCB_INFO) {
            self.tcb_infos.push(part);
        } else if let Some(part) = SignedJson::parse(text.as_bytes(), QE_IDENTITY) {
            self.qe_identities.push(part);
        } else {
            self.items.merge(Collateral::parse(contents)?);
        }
        Ok(())
    }

    /// Returns the items, with Intel's parts combined. Certificates and CRLs that are not among the
    /// files may come from `cached`.
    pub fn finish(mut self, cached: &Collateral) -> Result<Collateral, VerifyError> {
        if self.tcb_infos.is_empty() {
            return match self.qe_identities.is_empty() {
                true => Ok(self.items),
                false => Err(missing("the TCB info that goes with the QE identity")),
            };
        }
        let pool = Pool::new(self.items.items().chain(cached.items()));
        for tcb_info in &self.tcb_infos {
            let id = if tcb_info.field("id") == "TDX" { "TD_QE" } else { "QE" };
            let matching = self.qe_identities.iter().filter(|part| part.field("id") == id);
            let qe_identity = matching
                .max_by_key(|part| part.field("issueDate"))
                .ok_or_else(|| missing(&format!("the QE identity with the ID {id}")))?;
            for set in pool.assemble(tcb_info, qe_identity)? {
                let json = serde_json::to_vec(&set).expect("collateral is plain data");
                self.items.merge(Collateral::parse(&json)?);
            }
        }
        Ok(self.items)
    }
}

/// The available certificates and CRLs, in DER.
#[derive(Default)]
struct Pool {
    certificates: Vec<Vec<u8>>,
    crls: Vec<Vec<u8>>,
}

impl Pool {
    fn new<'a>(items: impl Iterator<Item = &'a Item>) -> Self {
        let mut pool = Self::default();
        for item in items {
            match item.kind {
                Kind::Certificate => pool.certificates.push(item.bytes().to_vec()),
                Kind::Crl => pool.crls.push(item.bytes().to_vec()),
                Kind::Intel => {
                    let Ok(set) = intel::parse_collateral(item.bytes()) else { continue };
                    let chains = [set.tcb_info_issuer_chain, set.pck_crl_issuer_chain].join("\n");
                    pool.certificates
                        .extend(x509::pem_blocks(chains.as_bytes()).unwrap_or_default());
                    pool.crls.extend([set.root_ca_crl, set.pck_crl]);
                }
                _ => {}
            }
        }
        pool.certificates.sort();
        pool.certificates.dedup();
        pool
    }

    /// Returns one set of collateral for each PCK authority whose CRL is available.
    fn assemble(
        &self,
        tcb_info: &SignedJson,
        qe_identity: &SignedJson,
    ) -> Result<Vec<QuoteCollateralV3>, VerifyError> {
        let mut all: Vec<_> = x509::parse_all(&self.certificates).collect();
        // Intel has reissued certificates with the same key.
        all.sort_by_key(|certificate| std::cmp::Reverse(x509::validity(certificate)));

        // The files do not say which certificate signed which part, so each one is tried.
        let signer_of = |part: &SignedJson, what: &str| {
            let signed = |c: &&X509Certificate<'_>| intel::signed(c, &part.text, &part.signature);
            let what =
                format!("the issuer chain that signed the {what}, unless that file was edited");
            all.iter().find(signed).ok_or_else(|| missing(&what))
        };
        let (tcb_signer, qe_signer) =
            (signer_of(tcb_info, "TCB info")?, signer_of(qe_identity, "QE identity")?);
        let root = x509::find_issuer(tcb_signer, &all).map_err(|_| missing("Intel's root"))?;
        let root_ca_crl = self.newest_crl(root).ok_or_else(|| missing("the root CA's CRL"))?;

        let chain = |first: &X509Certificate<'_>| pem(first) + &pem(root);
        let authorities =
            all.iter().filter(|c| c.issuer() == root.subject() && c.subject() != root.subject());
        let set = |authority: &X509Certificate<'_>| {
            Some(QuoteCollateralV3 {
                pck_crl: self.newest_crl(authority)?,
                pck_crl_issuer_chain: chain(authority),
                root_ca_crl: root_ca_crl.clone(),
                tcb_info_issuer_chain: chain(tcb_signer),
                tcb_info: tcb_info.text.clone(),
                tcb_info_signature: tcb_info.signature.clone(),
                qe_identity_issuer_chain: chain(qe_signer),
                qe_identity: qe_identity.text.clone(),
                qe_identity_signature: qe_identity.signature.clone(),
                pck_certificate_chain: None,
            })
        };

        let sets: Vec<_> = authorities.filter_map(set).collect();
        if sets.is_empty() {
            return Err(missing("the PCK CRL with its issuer chain"));
        }
        Ok(sets)
    }

    fn newest_crl(&self, issuer: &X509Certificate<'_>) -> Option<Vec<u8>> {
        let crls = self.crls.iter().filter_map(|der| Some((parse_crl(der)?, der)));
        crls.filter(|(crl, _)| crl.verify_signature(issuer.public_key()).is_ok())
            .max_by_key(|(crl, _)| crl_validity(crl))
            .map(|(_, der)| der.clone())
    }
}

fn pem(certificate: &X509Certificate<'_>) -> String {
    let body = BASE64_MIME.encode(certificate.as_raw()).replace('\r', "");
    format!("-----BEGIN CERTIFICATE-----\n{body}-----END CERTIFICATE-----\n")
}

fn missing(what: &str) -> VerifyError {
    VerifyError::MissingCollateral { what: what.to_owned() }
}
