//! The schema of [`homing_types::attestation::Claims`], whose crate does not depend on schemars.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The facts that a verified piece of evidence establishes.
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct Claims {
    /// The technology that produced the evidence, such as `tdx` or `tpm`.
    kind: String,
    /// The measured values by name, in lowercase hexadecimal.
    measurements: BTreeMap<String, String>,
    /// The platform's open security advisories.
    advisories: Vec<String>,
    /// Findings that no requirement accepts, such as debug mode.
    problems: Vec<String>,
    /// Whether the signing key chains to a trusted manufacturer.
    endorsed: bool,
}

#[test]
fn the_fields_match_the_original() {
    let described = serde_json::json!(Claims { kind: "tpm".into(), ..Claims::default() });
    let original = homing_types::attestation::Claims::deserialize(&described).unwrap();
    assert_eq!(serde_json::json!(original), described);
}
