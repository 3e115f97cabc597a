//! NVIDIA H100 and H200 GPUs in confidential computing mode.
//!
//! ```text
//! device root ──► model ──► factory ──► chip ──► firmware (FWID) ──► report: 64 measurements
//! RIM root ──► … ──► signer ──► RIMs of the driver and the VBIOS: the expected measurements
//! ```

mod canonical;
mod rim;
mod spdm;

use homing_types::Wall;
use serde_json::Value;
use sha2::{Digest, Sha384};
use x509_parser::prelude::X509Certificate;

pub(crate) use self::rim::Rim;
use self::spdm::Report;
use crate::collateral::{Item, Kind, Query};
use crate::evidence::Context;
use crate::limits::CHAIN_CERTIFICATES_MAX;
use crate::roots::Pins;
use crate::x509::revocation;
use crate::{Check, Claims, Evidence, Platform, Roots, VerifyError, reader, x509};

/// The chip in both the H100 and the H200.
const CHIP: &str = "GH100";
const CHAIN_CERTIFICATES: usize = 5;
/// The TCG DICE extension, which ends with the firmware's SHA-384 digest.
const OID_FIRMWARE_ID: &str = "2.23.133.5.4.1";
/// The measurement of the first video decoder, which is undefined if that unit is disabled.
const DECODER_MEASUREMENT: usize = 35;

pub(crate) fn verify(bytes: &[u8], context: &Context<'_>) -> Result<Claims, VerifyError> {
    let report = Report::parse(bytes)?;
    let certificates = context.certificates();
    let leaf = find_leaf(&report, &certificates)?;
    let roots = context.roots.select(Platform::Nvidia, Pins::NVIDIA_DEVICE, &certificates);
    let chain = x509::verify_chain(leaf.as_raw(), &certificates, &roots, context.now)?;
    if chain.path.len() != CHAIN_CERTIFICATES {
        return Err(VerifyError::rejected(format!(
            "a GPU's chain must have {CHAIN_CERTIFICATES} certificates"
        )));
    }

    let mut claims = Claims::new(report.nonce.to_vec(), chain.valid_until());
    check_firmware_id(&report, &leaf, &mut claims)?;
    for version in [report.driver, &report.vbios] {
        check_references(&report, &rim_subject(version), context, &mut claims)?;
    }
    // The chip issues the leaf itself, so NVIDIA has no status for it.
    for (certificate, issuer) in chain.links().skip(1) {
        revocation::require(certificate, issuer, context, &mut claims)?;
    }
    claims.add_measurement("gpu_measurement", &Sha384::digest(report.measurements.concat()));
    claims.add_detail("driver", report.driver);
    claims.add_detail("vbios", &report.vbios);
    claims.add_detail("board", &report.board);
    claims.add_detail("chip_serial", chain.path[1].raw_serial_as_string());
    Ok(claims)
}

/// Finds the firmware certificate that signed the report.
fn find_leaf<'a>(
    report: &Report<'_>,
    certificates: &'a [Vec<u8>],
) -> Result<X509Certificate<'a>, VerifyError> {
    let mut leaves = x509::parse_all(certificates)
        .filter(|leaf| !leaf.is_ca() && x509::common_name(leaf.subject()).starts_with(CHIP))
        .peekable();
    if leaves.peek().is_none() {
        return Err(VerifyError::MissingCollateral {
            what: "the certificate chain of an H100 or H200".into(),
        });
    }
    leaves
        .find(|leaf| x509::signed_p384(leaf, report.signed, report.signature))
        .ok_or_else(|| VerifyError::Signature { what: "the GPU report".into() })
}

/// Returns whether `certificate` is the one that signed a GPU report.
pub(crate) fn is_signer(report: &[u8], certificate: &[u8]) -> bool {
    Report::parse(report).is_ok_and(|report| find_leaf(&report, &[certificate.to_vec()]).is_ok())
}

fn check_firmware_id(
    report: &Report<'_>,
    leaf: &X509Certificate<'_>,
    claims: &mut Claims,
) -> Result<(), VerifyError> {
    let certified = x509::extension(leaf, OID_FIRMWARE_ID).and_then(<[u8]>::last_chunk::<48>);
    match (report.firmware_id, certified) {
        (None, _) => {
            claims.skip(Check::FirmwareId, format!("driver {} does not report it", report.driver))
        }
        (Some(reported), Some(certified)) if reported == certified => {
            claims.add_measurement("fwid", reported)
        }
        _ => {
            return Err(VerifyError::rejected(
                "the GPU's report and certificate have different firmware IDs",
            ));
        }
    }
    Ok(())
}

/// Compares the measurements with the RIMs of one version, which also detects debug modes. NVIDIA
/// has signed several RIMs with different values for some versions, and any valid one may match.
fn check_references(
    report: &Report<'_>,
    subject: &str,
    context: &Context<'_>,
    claims: &mut Claims,
) -> Result<(), VerifyError> {
    let Some(newest) = context.best(Kind::Rim, subject) else {
        claims.skip(
            Check::ReferenceMeasurements,
            format!("{} is missing", Kind::Rim.describe(subject)),
        );
        return Ok(());
    };
    let check = |item: &Item| {
        let mut updated = claims.clone();
        check_rim(report, item, context, &mut updated).map(|()| updated)
    };
    let mut others =
        context.items(Kind::Rim).filter(|item| item.subject == subject && item.id != newest.id);
    let updated =
        check(newest).or_else(|error| others.find_map(|item| check(item).ok()).ok_or(error))?;
    *claims = updated;
    Ok(())
}

fn check_rim(
    report: &Report<'_>,
    item: &Item,
    context: &Context<'_>,
    claims: &mut Claims,
) -> Result<(), VerifyError> {
    let what = Kind::Rim.describe(&item.subject);
    item.check_current(context.now)?;
    let rim = Rim::parse(item.bytes())?;
    rim.check_signature()?;
    let roots = context.roots.select(Platform::Nvidia, Pins::NVIDIA_RIM, &rim.certificates);
    let chain = x509::verify_chain(&rim.certificates[0], &rim.certificates, &roots, context.now)?;
    claims.expire_by(chain.valid_until());
    for (certificate, issuer) in chain.links() {
        revocation::require(certificate, issuer, context, claims)?;
    }
    for (index, accepted) in rim.references()? {
        let is_exempt = index == DECODER_MEASUREMENT && report.decoder_disabled;
        let measured = report.measurements.get(index).copied();
        if !is_exempt && !accepted.iter().any(|digest| measured == Some(digest)) {
            return Err(VerifyError::rejected(format!(
                "the GPU's measurement {index} does not match {what}"
            )));
        }
    }
    Ok(())
}

fn rim_subject(version: &str) -> String {
    format!("{CHIP} {}", version.to_uppercase())
}

/// Lists the queries to NVIDIA's services for a report.
pub(crate) fn queries(bytes: &[u8], certificates: &[Vec<u8>]) -> Result<Vec<Query>, VerifyError> {
    let report = Report::parse(bytes)?;
    let Report { driver, vbios, board, .. } = &report;
    let mut queries = vec![
        Query::Rim { id: format!("NV_GPU_DRIVER_{CHIP}_{driver}"), subject: rim_subject(driver) },
        Query::Rim {
            id: format!("NV_GPU_VBIOS_{board}_{}", vbios.replace('.', "")),
            subject: rim_subject(vbios),
        },
    ];
    queries.extend(
        status_queries(&find_leaf(&report, certificates)?, certificates).into_iter().skip(1),
    );
    Ok(queries)
}

/// Lists the OCSP queries for a RIM's certificate chain.
pub(crate) fn rim_queries(bytes: &[u8]) -> Result<Vec<Query>, VerifyError> {
    let rim = Rim::parse(bytes)?;
    Ok(status_queries(&x509::parse(&rim.certificates[0])?, &rim.certificates))
}

/// Checks that a RIM's signer chains to a trusted root.
pub(crate) fn check_rim_signer(bytes: &[u8], roots: &Roots, now: Wall) -> Result<(), VerifyError> {
    let certificates = Rim::parse(bytes)?.certificates;
    let roots = roots.select(Platform::Nvidia, Pins::NVIDIA_RIM, &certificates);
    x509::verify_chain(&certificates[0], &certificates, &roots, now).map(drop)
}

fn status_queries<'a>(leaf: &X509Certificate<'a>, certificates: &'a [Vec<u8>]) -> Vec<Query> {
    let candidates: Vec<_> = x509::parse_all(certificates).collect();
    let path: Vec<_> =
        std::iter::successors(Some(leaf), |last| x509::find_issuer(last, &candidates).ok())
            .take(CHAIN_CERTIFICATES_MAX)
            .collect();
    let query = |link: &[&X509Certificate<'_>]| Query::Ocsp {
        request: x509::ocsp::request(link[0], link[1]).unwrap_or_default(),
        subject: x509::ocsp::subject(link[0].raw_serial()),
    };
    path.windows(2).map(query).collect()
}

/// Parses the output of `nvattest collect-evidence`, or its list of GPUs alone.
pub(crate) fn parse_tool_output(json: &str) -> Result<Vec<Evidence>, VerifyError> {
    let invalid =
        || VerifyError::malformed("evidence", "this JSON is not the output of `nvattest`");
    let output: Value = serde_json::from_str(json).map_err(|_| invalid())?;
    let gpus = output.get("evidences").unwrap_or(&output).as_array().ok_or_else(invalid)?;
    let parse = |gpu: &Value| {
        let field = |name: &str| gpu[name].as_str().and_then(reader::base64).ok_or_else(invalid);
        Ok(Evidence {
            report: field("evidence")?,
            endorsements: x509::certificates(&field("certificate")?)?,
        })
    };
    gpus.iter().map(parse).collect()
}
