//! The flags that require attestation evidence.

use std::time::Duration;

use clap::Args;
use homing_api::attestation::{NO_REQUIREMENT, parse_requirement};
use homing_api::{ApiError, Code};
use homing_types::attestation::Requirement;
use homing_types::time::parse_duration;

// The options that make up a requirement. A doc comment would replace the command's summary.
#[allow(missing_docs)]
#[derive(Debug, Args)]
pub struct RequireArgs {
    /// Require evidence: tdx, sgx, snp, nitro, tpm, nvidia, software or none; may be repeated
    #[arg(long, value_name = "KIND")]
    require: Vec<String>,
    /// Require a measurement shown by `homing attest`; repeat a name to accept alternatives
    #[arg(long, value_name = "[NAME=]HEX", requires = "require")]
    measurement: Vec<String>,
    /// Reject evidence older than this, from 5s to 1h [default: 10m]
    #[arg(long, value_name = "DURATION", requires = "require", value_parser = parse_duration)]
    max_age: Option<Duration>,
    /// Accept a platform with open security advisories
    #[arg(long, requires = "require")]
    allow_advisories: bool,
}

impl RequireArgs {
    /// Returns whether `--require` was given, even as `none`.
    pub fn is_given(&self) -> bool {
        !self.require.is_empty()
    }

    /// Returns the requirement, or `None` if it is absent or `none`.
    pub fn requirement(&self) -> Result<Option<Requirement>, ApiError> {
        let mut items = [&self.require[..], &self.measurement].concat();
        items.extend(self.max_age.map(|age| format!("max-age={}s", age.as_secs())));
        items.extend(self.allow_advisories.then(|| "allow-advisories".to_owned()));
        // An unset shell variable must not weaken the requirement.
        if items.iter().any(|item| item.trim().is_empty()) {
            return Err(ApiError::new(Code::Usage, "--require and --measurement cannot be empty"));
        }
        if items.is_empty() {
            return Ok(None);
        }
        parse_requirement(&items.join(","))
    }

    /// Returns the `require` field of a request.
    pub fn for_request(&self) -> Result<Option<String>, ApiError> {
        let text = self.requirement()?.map_or_else(|| NO_REQUIREMENT.to_owned(), |r| r.to_string());
        Ok(self.is_given().then_some(text))
    }
}
