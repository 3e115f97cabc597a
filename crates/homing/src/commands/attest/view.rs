//! Formats evidence and verdicts, also for `status`, `info` and `expose`.

use homing_api::HOMING;
use homing_api::attestation::{AttestationStatus, OwnEvidence, PeerAttestation, used_measurements};
use homing_types::attestation::{Claims, EvidenceKind};
use serde::Serialize;

use crate::render::{Table, fields, words};
use crate::session::Session;

/// Another command's JSON output with an `attestation` field.
#[derive(Serialize)]
pub(crate) struct WithAttestation<T, A> {
    #[serde(flatten)]
    pub(crate) output: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) attestation: Option<A>,
}

/// Fetches the state to show next to other output. It is empty if the daemon does not answer.
pub(crate) async fn fetch(session: &Session) -> AttestationStatus {
    async { session.client()?.attestation().await }.await.unwrap_or_default()
}

pub(crate) fn verdict_line(verdict: &PeerAttestation) -> String {
    format!("{}: {}", verdict.state.as_str(), verdict.reason)
}

/// Describes a verdict together with the requirements behind it.
pub(crate) fn conditions(verdict: &PeerAttestation) -> String {
    let required: String = verdict.required.iter().map(|r| format!("  requires {r}\n")).collect();
    format!("attestation {}\n{required}", verdict_line(verdict))
}

pub(crate) fn own_line(own: &OwnEvidence) -> String {
    let name = |kind: &EvidenceKind| match kind {
        EvidenceKind::Software => "software (self-declared, no hardware)",
        kind => kind.as_str(),
    };
    let kinds: Vec<_> = own.kinds.iter().map(name).collect();
    format!("{}, produced {}", kinds.join(", "), words::ago(own.issued))
}

/// Describes the digest in a record, which by itself proves nothing.
pub(crate) fn digest_line(digest: &str, peer: &str) -> String {
    format!("{digest} (to check it: {HOMING} attest {peer})")
}

pub(super) fn own(own: &OwnEvidence) -> String {
    let witnesses = match own.witnesses {
        0 => "none yet, so its age cannot be proven".to_owned(),
        count => count.to_string(),
    };
    let mut text = fields(&[
        ("evidence", own_line(own)),
        ("digest", own.digest.clone()),
        ("witnesses", witnesses),
    ]);
    text += &measurements(&own.claims);
    if own.claims.len() < own.kinds.len() {
        text += &format!(
            "some evidence cannot be verified here yet: {HOMING} attest collateral refresh\n"
        );
    }
    text
}

/// Lists measurements in the form that `--measurement` takes, leaving out unused registers.
pub(super) fn measurements(evidence: &[Claims]) -> String {
    let mut text = String::new();
    for claims in evidence {
        text += &format!("{} measurements:\n", claims.kind);
        for (name, value) in used_measurements(claims) {
            text += &format!("  {name}={value}\n");
        }
        text.extend(
            claims.advisories.iter().chain(&claims.problems).map(|w| format!("  warning: {w}\n")),
        );
    }
    text
}

pub(super) fn status(status: &AttestationStatus) -> String {
    let none = || format!("this agent publishes no evidence; to start: {HOMING} attest\n");
    let mut text = status.own.as_ref().map_or_else(none, own);
    let table = Table::of(&status.peers)
        .column("PEER", |v| v.peer.label())
        .column("STATE", |v| v.state.as_str())
        .list("CHECKED", |v| v.checked.map(words::ago))
        .list("EXPIRES", |v| v.expires.map(words::left))
        .notes(|v| [&v.reason])
        .notes(|v| v.required.iter().map(|required| format!("requires {required}")));
    if !status.peers.is_empty() {
        text += &format!("\n{}", table.render());
    }
    for entry in &status.services {
        text.extend(
            entry.require.iter().map(|r| format!("service {} requires {r}\n", entry.service)),
        );
    }
    text
}
