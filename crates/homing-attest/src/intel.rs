//! Intel TDX and SGX quotes (DCAP versions 3 to 5).
//!
//! `dcap-qvl` checks signatures, revocation, the quoting enclave and the TCB level. This module
//! selects the collateral and the root, tells TDX from SGX, and extracts the claims.

use data_encoding::HEXUPPER;
use dcap_qvl::quote::{EnclaveReport, Quote, TDReport10};
use dcap_qvl::verify::QuoteVerifier;
use dcap_qvl::{QeIdentity, QuoteClaims, QuoteCollateralV3, QuotePolicy, TcbInfo, TcbStatus};
use homing_types::Wall;
use homing_types::time::Timestamp;
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use x509_parser::prelude::{X509Certificate, X509Name};

use crate::collateral::Kind;
use crate::error::printable;
use crate::evidence::Context;
use crate::roots::Pins;
use crate::x509::revocation::{crl_validity, parse_crl};
use crate::{Claims, Platform, VerifyError, x509};

/// The DEBUG bit in the first byte of an enclave's attributes.
const SGX_DEBUG: u8 = 0x02;

/// The machines that share one set of collateral.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Family {
    pub(crate) platform: Platform,
    /// Intel's identifier for a processor model and platform type, in hex.
    pub(crate) fmspc: String,
    /// The authority that issued the PCK certificate: `platform` or `processor`.
    pub(crate) authority: String,
}

impl Family {
    pub(crate) fn of_quote(quote: &[u8]) -> Result<Self, VerifyError> {
        let invalid = |error| VerifyError::malformed("Intel quote", format!("{error:#}"));
        let quote = Quote::parse(quote).map_err(invalid)?;
        let chain = dcap_qvl::intel::extract_cert_chain(&quote).map_err(invalid)?;
        let pck = x509::parse(chain.first().map_or(&[], Vec::as_slice))?;
        let fmspc = dcap_qvl::intel::parse_pck_extension(pck.as_raw()).map_err(invalid)?.fmspc;
        Ok(Self::new(quote.header.is_sgx(), &HEXUPPER.encode(&fmspc), pck.issuer()))
    }

    fn new(is_sgx: bool, fmspc: &str, issuer: &X509Name<'_>) -> Self {
        let is_platform = x509::common_name(issuer).contains("Platform");
        Self {
            platform: if is_sgx { Platform::Sgx } else { Platform::Tdx },
            fmspc: printable(fmspc).to_uppercase(),
            authority: if is_platform { "platform" } else { "processor" }.to_owned(),
        }
    }

    pub(crate) fn subject(&self) -> String {
        format!("{} FMSPC {} ({} CA)", self.platform, self.fmspc, self.authority)
    }
}

pub(crate) fn verify(
    platform: Platform,
    quote: &[u8],
    context: &Context<'_>,
) -> Result<Claims, VerifyError> {
    let subject = Family::of_quote(quote)?.subject();
    let item = context
        .best(Kind::Intel, &subject)
        .ok_or_else(|| VerifyError::MissingCollateral { what: Kind::Intel.describe(&subject) })?;
    item.check_current(context.now)?;
    let collateral = parse_collateral(item.bytes())?;

    let signers = x509::certificates(collateral.tcb_info_issuer_chain.as_bytes())?;
    let roots = context.roots.select(platform, Pins::INTEL, &signers);
    let chain = x509::verify_chain(&signers[0], &signers, &roots, context.now)?;
    let root = chain.path[chain.path.len() - 1].as_raw().to_vec();

    let seconds = context.now.0 / 1_000;
    let verified = QuoteVerifier::new(root)
        .allow_debug(true)
        .verify_with_policy(quote, collateral, seconds, &QuotePolicy::claims_only(seconds))
        .map_err(|error| VerifyError::rejected(format!("the quote was rejected: {error:#}")))?;
    let until = Wall(verified.earliest_expiration_date.saturating_mul(1_000));
    let mut claims = match (platform, verified.report.as_td10(), verified.report.as_sgx()) {
        (Platform::Tdx, Some(report), _) => domain_claims(report, until),
        (Platform::Sgx, _, Some(report)) => enclave_claims(report, until),
        _ => return Err(VerifyError::rejected(format!("the quote contains no {platform} report"))),
    };
    add_tcb(&mut claims, verified);
    Ok(claims)
}

fn domain_claims(report: &TDReport10, until: Wall) -> Claims {
    let mut claims = Claims::new(report.report_data.to_vec(), until);
    // The first byte is the "TD under debug" group, which includes profiling.
    claims.debug = report.td_attributes[0] != 0;
    for (name, value) in [
        ("mrtd", &report.mr_td),
        ("rtmr0", &report.rt_mr0),
        ("rtmr1", &report.rt_mr1),
        ("rtmr2", &report.rt_mr2),
        ("rtmr3", &report.rt_mr3),
        ("mrconfigid", &report.mr_config_id),
        ("mrowner", &report.mr_owner),
        ("mrownerconfig", &report.mr_owner_config),
        ("mrseam", &report.mr_seam),
    ] {
        claims.add_measurement(name, value);
    }
    claims
}

fn enclave_claims(report: &EnclaveReport, until: Wall) -> Claims {
    let mut claims = Claims::new(report.report_data.to_vec(), until);
    claims.debug = report.attributes[0] & SGX_DEBUG != 0;
    claims.add_measurement("mrenclave", &report.mr_enclave);
    claims.add_measurement("mrsigner", &report.mr_signer);
    claims.add_detail("isv_prod_id", report.isv_prod_id);
    claims.add_detail("isv_svn", report.isv_svn);
    claims
}

fn add_tcb(claims: &mut Claims, verified: QuoteClaims) {
    let status = verified.tcb.status;
    claims.tcb_status = Some(status.to_string());
    if status != TcbStatus::UpToDate {
        claims.advisories.push(format!("the TCB status is {status}"));
    }
    claims.advisories.extend(verified.tcb.advisory_ids.iter().map(|id| printable(id)));
    claims.add_detail("fmspc", HEXUPPER.encode(&verified.platform.pck.fmspc));
    claims.add_detail("tcb_date", verified.platform.tcb_level.tcb_date);
    claims.add_detail("tcb_evaluation", verified.tcb.eval_data_number);
}

fn invalid_collateral(reason: impl std::fmt::Display) -> VerifyError {
    VerifyError::malformed("Intel collateral", reason)
}

pub(crate) fn parse_collateral(json: &[u8]) -> Result<QuoteCollateralV3, VerifyError> {
    let collateral = serde_json::from_slice(json).map_err(invalid_collateral)?;
    // Collateral serves a whole family, so one machine's certificate must not replace another's.
    Ok(QuoteCollateralV3 { pck_certificate_chain: None, ..collateral })
}

/// Returns the subject of a set of collateral and the period in which all its parts are valid.
pub(crate) fn summarize_collateral(json: &[u8]) -> Result<(String, (Wall, Wall)), VerifyError> {
    let collateral = parse_collateral(json)?;
    let tcb: TcbInfo = serde_json::from_str(&collateral.tcb_info).map_err(invalid_collateral)?;
    let qe: QeIdentity =
        serde_json::from_str(&collateral.qe_identity).map_err(invalid_collateral)?;
    let crl = |der| parse_crl(der).ok_or_else(|| invalid_collateral("a CRL cannot be parsed"));
    let time =
        |text: &str| text.parse().map(|time: Timestamp| time.wall).map_err(invalid_collateral);
    let pck_crl = crl(&collateral.pck_crl)?;
    let periods = [
        (time(&tcb.issue_date)?, time(&tcb.next_update)?),
        (time(&qe.issue_date)?, time(&qe.next_update)?),
        crl_validity(&crl(&collateral.root_ca_crl)?),
    ];
    let overlap =
        periods.into_iter().fold(crl_validity(&pck_crl), |a, b| (a.0.max(b.0), a.1.min(b.1)));
    Ok((Family::new(tcb.id == "SGX", &tcb.fmspc, pck_crl.issuer()).subject(), overlap))
}

/// Checks each part of a set of collateral against the certificates that come with it.
pub(crate) fn check_collateral_integrity(json: &[u8]) -> Result<(), VerifyError> {
    let set = parse_collateral(json)?;
    let damaged = |what: &str| VerifyError::Signature { what: format!("Intel's {what}") };

    for (what, chain, text, signature) in [
        ("TCB info", &set.tcb_info_issuer_chain, &set.tcb_info, &set.tcb_info_signature),
        (
            "QE identity",
            &set.qe_identity_issuer_chain,
            &set.qe_identity,
            &set.qe_identity_signature,
        ),
    ] {
        let chain = x509::certificates(chain.as_bytes())?;
        if !signed(&x509::parse(&chain[0])?, text, signature) {
            return Err(damaged(what));
        }
    }

    let issuers = x509::certificates(set.pck_crl_issuer_chain.as_bytes())?;
    for crl in [&set.pck_crl, &set.root_ca_crl].into_iter().filter_map(|der| parse_crl(der)) {
        if !x509::parse_all(&issuers)
            .any(|issuer| crl.verify_signature(issuer.public_key()).is_ok())
        {
            return Err(damaged("CRL"));
        }
    }

    Ok(())
}

/// Returns whether the certificate's key signed a TCB info or QE identity.
pub(crate) fn signed(signer: &X509Certificate<'_>, text: &str, signature: &[u8]) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key).verify(text.as_bytes(), signature).is_ok()
}
