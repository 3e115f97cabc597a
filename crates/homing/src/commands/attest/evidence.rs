//! `homing attest verify`: checks a vendor's raw report without a daemon or a network.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use homing_api::attestation::used_measurements;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING, Stamp};
use homing_attest::{Claims, Evidence, Platform, Roots, VerifyError, x509};
use homing_os::clock;
use homing_types::attestation::{self, EvidenceKind, Requirement};
use homing_types::text;
use homing_types::time::Timestamp;
use serde::Serialize;

use super::caveats::mark;
use super::collateral::{cache, cache_error, parse_file, read_collateral};
use crate::commands::Outcome;
use crate::render::{fields, words};
use crate::session::Session;

/// Verify a raw TDX, SGX, SEV-SNP, Nitro or NVIDIA report offline
#[derive(Debug, Args)]
#[command(after_help = help_text!("attest-verify"))]
pub(crate) struct EvidenceArgs {
    /// The report in binary, hex or Base64, or - for standard input
    file: PathBuf,
    /// Accept only tdx, sgx, snp, nitro or nvidia [default: detect]
    #[arg(long = "type", value_name = "TYPE", value_parser = parse_platform)]
    platform: Option<Platform>,
    /// Use these certificates or other collateral in addition to the cache; may be repeated
    #[arg(long, value_name = "FILE")]
    collateral: Vec<PathBuf>,
    /// Verify as of this date or Unix time [default: now]
    #[arg(long, value_name = "TIME")]
    at: Option<Timestamp>,
    /// Require this nonce (same as --report-data for TDX, SGX and SEV-SNP)
    #[arg(long, value_name = "HEX", value_parser = parse_hex)]
    nonce: Option<Box<[u8]>>,
    /// Require this report data or Nitro user data, followed only by zeros
    #[arg(long, value_name = "HEX", value_parser = parse_hex)]
    report_data: Option<Box<[u8]>>,
    /// Require this measurement; may be repeated
    #[arg(long, value_name = "[NAME=]HEX")]
    measurement: Vec<String>,
    /// Trust these root certificates instead of the vendor's; may be repeated
    #[arg(long, value_name = "FILE")]
    root: Vec<PathBuf>,
    /// Accept a workload in debug mode, which its host can inspect
    #[arg(long)]
    allow_debug: bool,
    /// Fail on advisories and skipped checks, as the daemon does for peers
    #[arg(long, conflicts_with = "allow_debug")]
    strict: bool,
}

/// The `homing.evidence/v1` result.
#[derive(Debug, Serialize)]
struct Verification {
    schema: &'static str,
    #[serde(rename = "type")]
    platform: Platform,
    verdict: &'static str,
    at: Stamp,
    custom_root: bool,
    /// Whether the evidence was compared with a value that the caller chose.
    nonce_checked: bool,
    #[serde(flatten)]
    claims: Claims,
    evidence_bytes: usize,
    collateral_bytes: usize,
    elapsed_ms: f64,
}

pub(super) fn verify(session: &Session, args: &EvidenceArgs) -> Outcome {
    let (platform, evidence) = read_evidence(&args.file, args.platform)?;
    let mut collateral = cache(session).load().map_err(cache_error)?;
    let given = read_collateral(&args.collateral, &collateral)?;
    let mut used = collateral.relevant_to(platform, &evidence);
    used.merge(given.clone());
    collateral.merge(given);
    let (roots, now) = (args.roots(platform)?, args.at.map_or_else(clock::wall, |at| at.wall));

    let started = Instant::now();
    let result = homing_attest::verify(platform, &evidence, &roots, &collateral, now);
    let elapsed_ms = started.elapsed().as_micros() as f64 / 1_000.0;
    let claims = result.map_err(|error| args.explain(platform, &error))?;
    args.check_report_data(platform, &claims)?;
    args.check_measurements(platform, &claims)?;
    args.check_findings(&claims)?;

    let verification = Verification {
        schema: "homing.evidence/v1",
        platform,
        verdict: if warnings(&claims).is_empty() { "verified" } else { "verified_with_warnings" },
        at: now.into(),
        custom_root: !args.root.is_empty(),
        nonce_checked: args.nonce.is_some() || args.report_data.is_some(),
        claims,
        evidence_bytes: evidence.report.len(),
        collateral_bytes: used
            .items()
            .map(|item| item.bytes().len())
            .chain(evidence.endorsements.iter().map(Vec::len))
            .sum(),
        elapsed_ms,
    };
    let names = || vec![platform.to_string()];
    session.finish(&verification, names, || verification.text(session))
}

/// Reads a report and determines its platform, unless that is given.
pub(super) fn read_evidence(
    file: &Path,
    platform: Option<Platform>,
) -> Result<(Platform, Evidence), ApiError> {
    let mut is_json = false;
    let parse = |contents: &[u8]| {
        is_json = text::decode(contents).is_ok_and(|text| text.trim_start().starts_with('{'));
        let evidence = Evidence::from_file(contents)?;
        let unknown =
            || VerifyError::rejected("it is not a TDX, SGX, SEV-SNP, Nitro or NVIDIA report");
        Ok((platform.or(Platform::of_report(&evidence.report)).ok_or_else(unknown)?, evidence))
    };
    parse_file(file, parse).map_err(|error| match error.code {
        Code::AttestationRejected if is_json => error
            .hint(format!("if this is an agent's bundle: {HOMING} verify {}", shell_path(file))),
        Code::AttestationRejected => error.hint("pass a signed report in binary, hex or Base64"),
        _ => error,
    })
}

impl EvidenceArgs {
    fn roots(&self, platform: Platform) -> Result<Roots, ApiError> {
        let mut roots = Roots::vendors();
        if !self.root.is_empty() {
            let files: Result<Vec<_>, _> =
                self.root.iter().map(|file| parse_file(file, x509::certificates)).collect();
            roots.replace(platform, files?.concat());
        }
        Ok(roots)
    }

    fn check_report_data(&self, platform: Platform, claims: &Claims) -> Result<(), ApiError> {
        let nonce = match platform {
            Platform::Nitro => claims.nonce.as_deref().unwrap_or_default(),
            _ => &claims.report_data,
        };
        for (name, expected, found) in
            [("nonce", &self.nonce, nonce), ("report data", &self.report_data, &claims.report_data)]
        {
            let Some(expected) = expected.as_deref() else { continue };
            if !found.strip_prefix(expected).is_some_and(is_zero) {
                let reason = format!(
                    "the {name} does not match: the evidence has \"{}\"",
                    HEXLOWER.encode(found)
                );
                return Err(refusal(reason).hint("request new evidence with the expected value"));
            }
        }
        Ok(())
    }

    /// Compares the measurements by the rules of a peer's requirement.
    fn check_measurements(&self, platform: Platform, claims: &Claims) -> Result<(), ApiError> {
        if self.measurement.iter().any(|text| text.trim().is_empty()) {
            return Err(ApiError::new(Code::Usage, "--measurement must not be empty"));
        }
        let requirement =
            format!("{platform},{}", self.measurement.join(",")).parse::<Requirement>();
        let requirement =
            requirement.map_err(|error| ApiError::new(Code::Usage, error.to_string()))?;
        let measured = measured(platform, claims);
        let hint = "omit --measurement to list the measured values";
        requirement.check(&[measured]).map_err(|mismatch| refusal(mismatch.to_string()).hint(hint))
    }

    fn check_findings(&self, claims: &Claims) -> Result<(), ApiError> {
        if claims.debug && !self.allow_debug {
            let reason =
                "it is genuine, but the workload runs in debug mode, so its host can inspect it";
            return Err(refusal(reason).hint("add --allow-debug to accept it anyway"));
        }
        let warnings = warnings(claims);
        if !self.strict || warnings.is_empty() {
            return Ok(());
        }
        Err(refusal(warnings.join("; ")).hint(match claims.skipped.is_empty() {
            true => "update the machine's firmware, or omit --strict".into(),
            false => self.collateral_hint(),
        }))
    }

    fn explain(&self, platform: Platform, error: &VerifyError) -> ApiError {
        let refusal = refusal(error.to_string());
        let time_hint = "to check evidence from another time, pass a time in that period with --at";
        match error {
            VerifyError::MissingCollateral { .. } if platform == Platform::Nvidia => {
                refusal.hint("pass the GPU's certificate chain with --collateral")
            }
            VerifyError::MissingCollateral { .. } => refusal.hint(self.collateral_hint()),
            VerifyError::StaleCollateral { .. } => refusal
                .hint(format!("use --at for older evidence; otherwise {}", self.collateral_hint())),
            VerifyError::Validity { .. } => refusal.hint(time_hint),
            VerifyError::UntrustedRoot { .. } => refusal.hint(
                "pass missing certificates with --collateral, or a root that you trust with --root",
            ),
            _ => refusal,
        }
    }

    fn collateral_hint(&self) -> String {
        format!(
            "pass current collateral with --collateral, or download it: {HOMING} attest collateral refresh {}",
            self.file.display()
        )
    }
}

fn refusal(reason: impl Into<String>) -> ApiError {
    ApiError::new(Code::AttestationRejected, "the evidence was rejected").why(reason)
}

impl Verification {
    fn text(&self, session: &Session) -> String {
        let Self { platform, claims, evidence_bytes, collateral_bytes, .. } = self;
        let (warnings, measured) = (warnings(claims), measured(*platform, claims));
        let mark = mark(session, &warnings);
        let mut rows: Vec<_> = warnings.into_iter().map(|text| ("warning", text)).collect();

        let freshness = match self.nonce_checked {
            true => "the evidence contains the expected value",
            false => "not checked, so this may be a replay; use --nonce or --report-data",
        };
        rows.push(("freshness", freshness.to_owned()));
        rows.extend(claims.tcb_status.clone().map(|status| ("tcb_status", status)));

        let chosen = [
            ("report_data", Some(&claims.report_data)),
            ("nonce", claims.nonce.as_ref()),
            ("public_key", claims.public_key.as_ref()),
        ];
        rows.extend(used_measurements(&measured).iter().map(|(name, hex)| (*name, (*hex).into())));
        for (name, value) in chosen {
            rows.extend(
                value.filter(|value| !is_zero(value)).map(|value| (name, HEXLOWER.encode(value))),
            );
        }
        rows.extend(claims.details.iter().map(|(name, value)| (name.as_str(), value.clone())));

        rows.push(("valid until", claims.valid_until.to_string()));
        rows.push((
            "size",
            format!("{evidence_bytes} bytes, plus {collateral_bytes} of collateral"),
        ));
        rows.push(("time", words::millis(self.elapsed_ms)));

        let root = if self.custom_root { " under a custom root" } else { "" };
        format!(
            "{mark} {platform} evidence {}{root}\n{}",
            self.verdict.replace('_', " "),
            fields(&rows)
        )
    }
}

/// Returns only the measurements, in the form that the daemon uses.
fn measured(platform: Platform, claims: &Claims) -> attestation::Claims {
    let mut measured = attestation::Claims::new(homing_attest::statement::kind_of(platform));
    measured.endorsed = true;
    claims.measurements.iter().for_each(|(name, value)| measured.measure(name, value));
    measured
}

fn warnings(claims: &Claims) -> Vec<String> {
    let debug = claims.debug.then(|| "the workload runs in debug mode".to_owned());
    let advisories = claims.advisories.iter().map(|text| format!("advisory: {text}"));
    let skipped = claims.skipped.iter().map(ToString::to_string);
    debug.into_iter().chain(advisories).chain(skipped).collect()
}

fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|byte| *byte == 0)
}

/// Accepts the same spellings as a requirement, such as `sev-snp`.
fn parse_platform(text: &str) -> Result<Platform, VerifyError> {
    text.parse::<EvidenceKind>().map_or(text, |kind| kind.as_str()).parse()
}

fn parse_hex(text: &str) -> Result<Box<[u8]>, &'static str> {
    let bytes = HEXLOWER_PERMISSIVE.decode(text.trim().trim_start_matches("0x").as_bytes());
    bytes
        .ok()
        .filter(|bytes| !bytes.is_empty())
        .map(Vec::into_boxed_slice)
        .ok_or("expected an even number of hex digits")
}
