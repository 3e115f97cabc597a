//! The `--require` options that several commands share, and `homing attest service`.

use std::time::Duration;

use clap::Args;
use homing_api::attestation::{NO_REQUIREMENT, ServiceRequirement, VerdictState};
use homing_api::exposures::ExposeRequest;
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code, HOMING};
use homing_base::Service;
use homing_base::attestation::Requirement;
use homing_base::time::parse_duration;

use crate::commands::Outcome;
use crate::output;
use crate::session::Session;

/// How long `approve` waits for the first verdict, since the peer may be offline.
const POLLS_MAX: u32 = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

// The options that make up a requirement. A doc comment would replace the command's summary.
#[derive(Debug, Args)]
pub(crate) struct RequireArgs {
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
    pub(crate) fn is_given(&self) -> bool {
        !self.require.is_empty()
    }

    /// Returns the requirement, or `None` if it is absent or `none`.
    pub(crate) fn requirement(&self) -> Result<Option<Requirement>, ApiError> {
        let mut items = [&self.require[..], &self.measurement].concat();
        items.extend(self.max_age.map(|age| format!("max-age={}s", age.as_secs())));
        items.extend(self.allow_advisories.then(|| "allow-advisories".to_owned()));
        // An unset shell variable must not weaken the requirement.
        if items.iter().any(|item| item.trim().is_empty()) {
            return Err(ApiError::new(Code::Usage, "--require and --measurement cannot be empty"));
        }
        if items.is_empty() || items == [NO_REQUIREMENT] {
            return Ok(None);
        }
        let requirement = items.join(",").parse::<Requirement>();
        requirement.map(Some).map_err(|e| ApiError::new(Code::Usage, e.to_string()))
    }

    /// Returns the `require` field of an approval.
    pub(crate) fn for_approval(&self) -> Result<Option<String>, ApiError> {
        let text = self.requirement()?.map_or_else(|| NO_REQUIREMENT.to_owned(), |r| r.to_string());
        Ok(self.is_given().then_some(text))
    }

    /// Applies the requirement before `expose` makes the service reachable, and restores the
    /// previous one if that fails.
    pub(crate) async fn guard<T>(
        &self,
        session: &Session,
        request: &ExposeRequest,
        expose: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        if !self.is_given() {
            return expose.await;
        }
        let service = request.name.clone().or_else(|| request.target.default_name());
        let service =
            service.ok_or_else(|| ApiError::new(Code::Usage, "the service needs a --name"))?;
        let (client, require) = (session.client()?, self.requirement()?);
        let previous = client.attestation().await?.requirement_of(&service).cloned();
        client.require_evidence(&ServiceRequirement { service: service.clone(), require }).await?;
        let exposed = expose.await;
        if exposed.is_err() {
            client.require_evidence(&ServiceRequirement { service, require: previous }).await?;
        }
        exposed
    }
}

/// Tells the user whether a peer that was just approved meets its requirement.
pub(crate) async fn report_verdict(session: &Session, peer: &PeerSummary) {
    for _ in 0..POLLS_MAX {
        match super::view::fetch(session)
            .await
            .verdict_on(peer.node_id)
            .filter(|v| !v.required.is_empty())
        {
            Some(v) if v.state == VerdictState::Unchecked => {
                tokio::time::sleep(POLL_INTERVAL).await
            }
            Some(v) if v.state == VerdictState::Rejected => {
                return output::inform(&format!(
                    "warning: {} has no access until it passes attestation\n  why: {}\n  \
                        try: run homing attest --dry-run there, and pass the values you expect to --measurement",
                    peer.label(),
                    v.reason
                ));
            }
            Some(v) => {
                return output::inform(&format!("attestation {}", super::view::verdict_line(v)));
            }
            None => return,
        }
    }
    output::inform(&format!(
        "{} has no access until its evidence is verified: {HOMING} attest status",
        peer.label()
    ));
}

pub(super) async fn run(session: &Session, service: Service, args: &RequireArgs) -> Outcome {
    if !args.is_given() {
        return Err(ApiError::new(Code::Usage, "--require is missing")
            .hint(format!("{HOMING} attest service {service} --require tpm")));
    }
    let request = ServiceRequirement { service, require: args.requirement()? };
    let done = session.client()?.require_evidence(&request).await?;
    let mark = session.out.mark(done.changed);
    let evidence = request.require.map_or_else(|| "no evidence".to_owned(), |r| r.to_string());
    session.finish(&done, Vec::new, || format!("{mark} {} requires {evidence}\n", request.service))
}
