//! `homing verify` for attestation bundles.

use std::path::Path;

use clap::Args;
use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, Described, HOMING, Stamp};
use homing_attest::collateral::Cache;
use homing_attest::{Evidence, Platform};
use homing_audit::attestation::bundle::{Bundle, VerifiedBundle};
use homing_core::audit::NoteKey;
use homing_home::flags::RequireArgs;
use serde::Serialize;

use super::caveats::Finding;
use crate::commands::Outcome;
use crate::commands::audit::Expectations;
use crate::render::fields;
use crate::session::Session;

#[derive(Debug, Args)]
#[command(next_help_heading = "Attestation bundles")]
pub(crate) struct BundleArgs {
    /// Verify as of this time instead of now: a date, or an age such as 2h
    #[arg(long, value_name = "TIME", value_parser = Stamp::parse_since)]
    at: Option<Stamp>,
    #[command(flatten)]
    require: RequireArgs,
}

#[derive(Serialize)]
struct WithWarnings<'a> {
    #[serde(flatten)]
    verified: &'a VerifiedBundle,
    warnings: &'a [String],
}

impl BundleArgs {
    /// Returns whether the file is an attestation bundle or the options expect one.
    pub(crate) fn applies_to(&self, json: &str) -> bool {
        let value = serde_json::from_str::<serde_json::Value>(json);
        let is_bundle =
            value.map_or(json.contains(Bundle::SCHEMA), |v| v["schema"] == Bundle::SCHEMA);
        is_bundle || self.require.is_given() || self.at.is_some()
    }

    pub(crate) fn verify(
        &self,
        session: &Session,
        json: &str,
        witnesses: &[NoteKey],
        expected: &Expectations,
    ) -> Outcome {
        let rejected = |why: String| {
            ApiError::new(Code::AttestationRejected, "the attestation bundle was rejected")
                .why(homing_types::attestation::printable(&why))
                .hint("ask for a new bundle")
        };

        let bundle: Bundle = serde_json::from_str(json).map_err(|e| rejected(e.to_string()))?;
        let cached = Cache::in_home(session.home.dir()).load().unwrap_or_default();
        let now = self.at.unwrap_or_else(Stamp::now).0;
        let required = self.require.requirement()?;

        // A failure is examined further only to choose the hint.
        let verified = bundle.verify(now, required.as_ref(), cached.clone()).map_err(|why| {
            if bundle.is_out_of_date(now) {
                rejected(why).hint("ask for a new bundle, or check an expired one with --at TIME")
            } else if bundle.verify(now, None, cached).is_ok() {
                rejected(why).hint("omit --require and its options to see what the bundle contains")
            } else {
                rejected(why)
            }
        })?;

        // A genuine bundle may still be another agent's, or lack a witness that the user needs.
        expected.check_owner(verified.node_id).map_err(rejected)?;
        let cosigned = |key: &NoteKey| verified.witnesses.iter().any(|w| w.key == key.to_string());
        if let Some(key) = witnesses.iter().find(|key| !cosigned(key)) {
            return Err(rejected(format!("it has no cosignature by {}", key.name)));
        }

        let finding = Finding::new(&verified.claims, required.as_slice());
        if expected.strict && !finding.caveats.is_empty() {
            return Err(rejected(finding.caveats.join("; "))
                .hint("state what you accept with --require and its options, or omit --strict"));
        }

        session.finish(
            &WithWarnings { verified: &verified, warnings: &finding.caveats },
            || vec![verified.node_id.to_string()],
            || finding.text(session, "") + &text(&verified),
        )
    }
}

/// Points to the right command if the file is a vendor's report rather than a bundle.
pub(crate) fn refuse_raw_evidence(file: &Path) -> Result<(), ApiError> {
    // A pipe can be read only once.
    let contents = file.is_file().then(|| crate::commands::card::read(file).ok()).flatten();
    let evidence = contents.and_then(|bytes| Evidence::from_file(&bytes).ok());
    let Some(platform) = evidence.and_then(|e| Platform::of_report(&e.report)) else {
        return Ok(());
    };
    let file = shell_path(file);
    Err(ApiError::new(Code::Usage, format!("{file} is raw {platform} evidence, not a bundle"))
        .hint(format!("{HOMING} attest verify {file}")))
}

fn text(verified: &VerifiedBundle) -> String {
    let freshness = match verified.witnesses.iter().max_by_key(|witness| witness.time) {
        Some(w) => {
            format!("not older than {}, according to witness {}", w.time, w.node_id.fmt_short())
        }
        None => "not proven, so it may be a replay: no witness has dated it".to_owned(),
    };
    fields(&[
        ("address", verified.address.to_string()),
        ("node ID", verified.node_id.to_string()),
        ("instance", verified.instance.to_string()),
        ("digest", verified.digest.clone()),
        ("valid", format!("{} to {} ({} mode)", verified.issued, verified.expires, verified.mode)),
        ("freshness", freshness),
    ]) + &super::view::measurements(&verified.claims)
}
