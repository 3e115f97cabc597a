//! `homing attest service`, and the first verdict on a peer that was approved with `--require`.

use std::time::Duration;

use homing_api::attestation::{ServiceRequirement, VerdictState};
use homing_api::peers::PeerSummary;
use homing_api::{ApiError, Code, HOMING};
use homing_home::flags::RequireArgs;
use homing_types::Service;

use crate::commands::Outcome;
use crate::output;
use crate::session::Session;

/// How long `approve` waits for the first verdict, since the peer may be offline.
const POLLS_MAX: u32 = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Tells the user whether a peer that was just approved meets its requirement.
pub(crate) async fn report_verdict(session: &Session, peer: &PeerSummary) {
    for _ in 0..POLLS_MAX {
        match super::view::fetch(session)
            .await
            .verdict_on(peer.node_id)
            .filter(|verdict| !verdict.required.is_empty())
        {
            Some(verdict) if verdict.state == VerdictState::Unchecked => {
                tokio::time::sleep(POLL_INTERVAL).await
            }
            Some(verdict) if verdict.state == VerdictState::Rejected => {
                return output::inform(&format!(
                    "warning: {} has no access until it passes attestation\n  why: {}\n  \
                        try: run homing attest --dry-run there, and pass the values you expect to --measurement",
                    peer.label(),
                    verdict.reason
                ));
            }
            Some(verdict) => {
                return output::inform(&format!(
                    "attestation {}",
                    super::view::verdict_line(verdict)
                ));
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
