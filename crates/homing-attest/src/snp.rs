//! AMD SEV-SNP attestation reports (firmware ABI, AMD publication 56860).
//!
//! ```text
//! ARK ──► ASK  ──► VCEK (one chip at one TCB version)           ──► report
//!     └─► ASVK ──► VLEK (one cloud provider at one TCB version) ──► report
//! ```
//! `sev` parses the report. The certificate extensions are described in publication 57230.

use data_encoding::HEXLOWER;
use der::Decode;
use der::asn1::{AnyRef, OctetStringRef};
use sev::Generation;
use sev::firmware::guest::AttestationReport;
use sev::firmware::host::TcbVersion;
use sev::parser::ByteParser;
use x509_parser::prelude::X509Certificate;

use crate::collateral::{Kind, Query};
use crate::evidence::Context;
use crate::roots::Pins;
use crate::x509::{Chain, revocation};
use crate::{Claims, Platform, VerifyError, x509};

pub(crate) const REPORT_BYTES: usize = 0x4a0;
const SIGNED_BYTES: usize = 0x2a0;
const CHIP_ID: std::ops::Range<usize> = 0x1a0..0x1e0;
const REPORTED_TCB: std::ops::Range<usize> = 0x180..0x188;
/// Turin uses only the start of the chip ID field; the rest is zero.
const TURIN_CHIP_ID_BYTES: usize = 8;
const ECDSA_P384_SHA384: u32 = 1;
/// The least privileged level of a guest. Reports that the host requests have a higher value.
const VMPL_MAX: u32 = 3;

const OID_PRODUCT: &str = "1.3.6.1.4.1.3704.1.2";
const OID_TCB: &str = "1.3.6.1.4.1.3704.1.3";
const OID_CHIP_ID: &str = "1.3.6.1.4.1.3704.1.4";
const OID_PROVIDER: &str = "1.3.6.1.4.1.3704.1.5";

/// The parts of a TCB version: their names in AMD's service and the last arcs of their OIDs.
const TCB_PARTS: [(&str, u8); 5] =
    [("fmcSPL", 9), ("blSPL", 1), ("teeSPL", 2), ("snpSPL", 3), ("ucodeSPL", 8)];

/// Security bulletins, each with a product and the first SNP patch level that fixes it. AMD
/// publishes no signed list of these.
const BULLETINS: &[(&str, &str, u8)] =
    &[("AMD-SB-3019", "Milan", 0x18), ("AMD-SB-3019", "Genoa", 0x17)];

pub(crate) fn verify(bytes: &[u8], context: &Context<'_>) -> Result<Claims, VerifyError> {
    let report = parse(bytes)?;
    let certificates = context.certificates();
    let key = find_key(&report, bytes, &certificates)?;
    let roots = context.roots.select(Platform::Snp, Pins::AMD, &certificates);
    let is_present = |subject: &str| context.best(Kind::Certificate, subject).is_some();
    let chain = match x509::verify_chain(key.as_raw(), &certificates, &roots, context.now) {
        Err(VerifyError::UntrustedRoot { subject }) if !is_present(&subject) => {
            return Err(VerifyError::MissingCollateral {
                what: Kind::Certificate.describe(&subject),
            });
        }
        result => result?,
    };
    let product = check_chain(&report, &chain)?;
    check_guest(&report)?;

    let mut claims = Claims::new(report.report_data.to_vec(), chain.valid_until());
    // AMD revokes signing keys only. A newer TCB version supersedes a VCEK.
    revocation::require(&chain.path[1], &chain.path[2], context, &mut claims)?;
    add_guest(&mut claims, &report);
    claims.add_measurement("tcb", &bytes[REPORTED_TCB]);
    for (bulletin, affected, fixed_in) in BULLETINS {
        if product == *affected && report.reported_tcb.snp < *fixed_in {
            claims.advisories.push((*bulletin).to_owned());
        }
    }
    claims.add_detail("product", product);
    if let Some(provider) = text_extension(&key, OID_PROVIDER) {
        claims.add_detail("provider", provider);
    }
    Ok(claims)
}

fn invalid(reason: impl std::fmt::Display) -> VerifyError {
    VerifyError::malformed("SEV-SNP report", reason)
}

fn parse(bytes: &[u8]) -> Result<AttestationReport, VerifyError> {
    if bytes.len() != REPORT_BYTES {
        return Err(invalid(format!("expected {REPORT_BYTES} bytes, found {}", bytes.len())));
    }
    // `sev` infers the version 2 layout from the chip ID and rejects the masked ID that providers
    // with a VLEK send. A placeholder selects the layout of Milan and Genoa.
    let mut copy = bytes.to_vec();
    if bytes[CHIP_ID] == [0; 64] {
        copy[CHIP_ID].fill(0xff);
    }
    let mut report = AttestationReport::from_bytes(&copy).map_err(invalid)?;
    report.chip_id.copy_from_slice(&bytes[CHIP_ID]);
    if report.version < 2
        || report.sig_algo != ECDSA_P384_SHA384
        || report.key_info.signing_key() > 1
    {
        return Err(invalid("expected version 2 or later, signed with a P-384 VCEK or VLEK"));
    }
    Ok(report)
}

/// Converts the signature from two padded little-endian numbers to `r || s`.
fn signature(bytes: &[u8]) -> Result<Vec<u8>, VerifyError> {
    let (r, s) = bytes[SIGNED_BYTES..].split_at(72);
    if r[48..].iter().chain(&s[48..]).any(|byte| *byte != 0) {
        return Err(invalid("the signature's padding is not zero"));
    }
    Ok(r[..48].iter().rev().chain(s[..48].iter().rev()).copied().collect())
}

/// Finds the certificate that signed the report and agrees with it on the chip and TCB version.
fn find_key<'a>(
    report: &AttestationReport,
    bytes: &[u8],
    certificates: &'a [Vec<u8>],
) -> Result<X509Certificate<'a>, VerifyError> {
    let signature = signature(bytes)?;
    let mut keys = matching_keys(report, certificates).peekable();
    if keys.peek().is_none() {
        let what = format!(
            "a certificate for the report's chip and TCB version ({})",
            KeyId::of_report(report)
        );
        return Err(VerifyError::MissingCollateral { what });
    }
    keys.find(|key| x509::signed_p384(key, &bytes[..SIGNED_BYTES], &signature))
        .ok_or_else(|| VerifyError::Signature { what: "the SEV-SNP report".into() })
}

fn matching_keys<'a>(
    report: &AttestationReport,
    certificates: &'a [Vec<u8>],
) -> impl Iterator<Item = X509Certificate<'a>> + use<'a> {
    let wanted = KeyId::of_report(report);
    x509::parse_all(certificates)
        .filter(move |key| KeyId::of_certificate(key).is_some_and(|id| wanted.accepts(&id)))
}

/// Checks that the chain fits the key type and the processor, and returns the product's name.
fn check_chain(report: &AttestationReport, chain: &Chain<'_>) -> Result<String, VerifyError> {
    let product = product_of(chain.leaf())
        .ok_or_else(|| VerifyError::rejected("the processor must be Milan, Genoa or Turin"))?;
    if !possible_products(report).contains(&product) {
        let reason =
            format!("the certificate is for \"{product}\", which is not the report's processor");
        return Err(VerifyError::rejected(reason));
    }
    let issuer = signing_authority(&product, uses_vlek(report));
    if chain.path.len() != 3 || x509::common_name(chain.leaf().issuer()) != issuer {
        return Err(VerifyError::rejected(format!("the report's key was not issued by {issuer}")));
    }
    Ok(product)
}

fn check_guest(report: &AttestationReport) -> Result<(), VerifyError> {
    let exceeds =
        |a: &TcbVersion, b: &TcbVersion| tcb_parts(a).iter().zip(tcb_parts(b)).any(|(a, b)| *a > b);
    let problem = if report.vmpl > VMPL_MAX {
        "the report was requested by the host, not by the guest"
    } else if report.policy.migrate_ma_allowed() {
        "the guest's policy lets a migration agent export its memory"
    } else if exceeds(&report.reported_tcb, &report.committed_tcb)
        || exceeds(&report.reported_tcb, &report.current_tcb)
    {
        "the reported TCB version is newer than the installed firmware"
    } else {
        return Ok(());
    };
    Err(VerifyError::rejected(problem))
}

fn add_guest(claims: &mut Claims, report: &AttestationReport) {
    claims.debug = report.policy.debug_allowed();
    if report.vmpl != 0 {
        claims.advisories.push(format!("the report was requested at VMPL {}, not 0", report.vmpl));
    }
    claims.add_measurement("measurement", &report.measurement);
    claims.add_measurement("host_data", &report.host_data);
    claims.add_measurement("id_key", &report.id_key_digest);
    if report.key_info.author_key_en() {
        claims.add_measurement("author_key", &report.author_key_digest);
    }
    claims.add_detail("key", KeyId::of_report(report));
    claims.add_detail("guest_svn", report.guest_svn);
    claims.add_detail("firmware", report.current);
}

/// Lists the queries to AMD's service for a report.
pub(crate) fn queries(bytes: &[u8], certificates: &[Vec<u8>]) -> Result<Vec<Query>, VerifyError> {
    let report = parse(bytes)?;
    let id = KeyId::of_report(&report);
    let mut queries = Vec::new();
    if let Some(chip) = id.chip.as_ref().filter(|_| !id.is_masked()) {
        let path = format!("{}?{}", HEXLOWER.encode(chip), id.tcb_text("&"));
        queries.push(Query::Vcek {
            products: possible_products(&report),
            path,
            subject: id.to_string(),
        });
    }
    queries.extend(matching_keys(&report, certificates).flat_map(|key| key_queries(&key)));
    Ok(queries)
}

/// Lists the queries for the chain and CRL of a VCEK or VLEK.
pub(crate) fn key_queries(key: &X509Certificate<'_>) -> Vec<Query> {
    let Some(product) = product_of(key) else { return Vec::new() };
    let vlek = x509::extension(key, OID_PROVIDER).is_some();
    vec![Query::AmdChain { product: product.clone(), vlek }, Query::AmdCrl { product, vlek }]
}

/// Returns the common name of a product's ASK or ASVK.
pub(crate) fn signing_authority(product: &str, vlek: bool) -> String {
    format!("SEV-{}{product}", if vlek { "VLEK-" } else { "" })
}

/// The chip and TCB version that a key was derived for.
pub(crate) struct KeyId {
    /// A VLEK is not tied to a chip.
    chip: Option<Vec<u8>>,
    tcb: [Option<u8>; 5],
}

impl KeyId {
    fn of_report(report: &AttestationReport) -> Self {
        let len =
            if report.reported_tcb.fmc.is_some() { TURIN_CHIP_ID_BYTES } else { CHIP_ID.len() };
        let chip = (!uses_vlek(report)).then(|| report.chip_id[..len].to_vec());
        Self { chip, tcb: tcb_parts(&report.reported_tcb) }
    }

    pub(crate) fn of_certificate(key: &X509Certificate<'_>) -> Option<Self> {
        let chip = match (x509::extension(key, OID_CHIP_ID), x509::extension(key, OID_PROVIDER)) {
            (Some(extension), None) => Some(certified_chip(extension)?.to_vec()),
            (None, Some(_)) => None,
            _ => return None,
        };
        let part = |arc| u8::from_der(x509::extension(key, &format!("{OID_TCB}.{arc}"))?).ok();
        Some(Self { chip, tcb: TCB_PARTS.map(|(_, arc)| part(arc)) })
    }

    /// Returns whether the host has configured the firmware to hide the chip ID.
    fn is_masked(&self) -> bool {
        self.chip.as_ref().is_some_and(|chip| chip.iter().all(|byte| *byte == 0))
    }

    fn accepts(&self, certified: &Self) -> bool {
        self.tcb == certified.tcb
            && (self.chip == certified.chip || self.is_masked() && certified.chip.is_some())
    }

    fn tcb_text(&self, separator: &str) -> String {
        let parts = TCB_PARTS
            .iter()
            .zip(self.tcb)
            .filter_map(|((name, _), level)| Some(format!("{name}={}", level?)));
        parts.collect::<Vec<_>>().join(separator)
    }
}

impl std::fmt::Display for KeyId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.chip {
            Some(chip) => write!(f, "VCEK {:.16} {}", HEXLOWER.encode(chip), self.tcb_text(" ")),
            None => write!(f, "VLEK {}", self.tcb_text(" ")),
        }
    }
}

/// Reads a hardware ID, which is either bare or wrapped in an OCTET STRING. The lengths differ.
fn certified_chip(extension: &[u8]) -> Option<&[u8]> {
    let is_id = |bytes: &&[u8]| [TURIN_CHIP_ID_BYTES, CHIP_ID.len()].contains(&bytes.len());
    let wrapped = || Some(OctetStringRef::from_der(extension).ok()?.as_bytes());
    Some(extension).filter(is_id).or_else(|| wrapped().filter(is_id))
}

fn uses_vlek(report: &AttestationReport) -> bool {
    report.key_info.signing_key() == 1
}

/// Returns the patch levels in the order of [`TCB_PARTS`].
fn tcb_parts(tcb: &TcbVersion) -> [Option<u8>; 5] {
    [tcb.fmc, tcb.bootloader, Some(tcb.tee), Some(tcb.snp), tcb.microcode]
}

/// Returns the products that a report can come from. Version 2 does not name the processor.
fn possible_products(report: &AttestationReport) -> Vec<String> {
    match report.cpuid_fam_id.zip(report.cpuid_mod_id) {
        Some((family, model)) => {
            Generation::identify_cpu(family, model).iter().map(Generation::titlecase).collect()
        }
        None if report.reported_tcb.fmc.is_some() => vec!["Turin".into()],
        None => vec!["Milan".into(), "Genoa".into()],
    }
}

/// Returns the product line of a key, without the stepping.
fn product_of(key: &X509Certificate<'_>) -> Option<String> {
    match text_extension(key, OID_PRODUCT)?.split('-').next()? {
        "Bergamo" | "Siena" => Some("Genoa".into()),
        product @ ("Milan" | "Genoa" | "Turin") => Some(product.into()),
        _ => None,
    }
}

fn text_extension<'a>(key: &X509Certificate<'a>, oid: &str) -> Option<&'a str> {
    str::from_utf8(AnyRef::from_der(x509::extension(key, oid)?).ok()?.value()).ok()
}
