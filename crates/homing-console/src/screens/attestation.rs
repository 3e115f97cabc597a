//! Attestation verdicts, for the list of agents and for one agent.

use homing_api::attestation::{PeerAttestation, VerdictState, used_measurements};
use homing_types::NodeId;
use homing_types::attestation::EvidenceKind;
use maud::{Html, html};

use crate::ui::format::{NONE, time_or, untrusted};
use crate::ui::{self, Tone, card, cells};
use crate::visit::Visit;

/// Shows the verdict on one peer with its measurements, if there is one.
pub(super) fn of_peer(visit: &Visit, id: NodeId) -> Html {
    let Some(peer) = visit.attestation.verdict_on(id) else { return html! {} };
    let rows = html! { @for claims in &peer.claims { @for (name, value) in used_measurements(claims) {
        tr { (cells(&[&claims.kind.as_str(), &untrusted(name), &ui::identifier(value)])) }
    } } };
    card(
        "Attestation",
        html! {
            (ui::facts(&[
                ("Daemon's verdict", &verdict(peer)),
                ("Reason", &untrusted(&peer.reason)),
                ("Required", &html! {
                    @if peer.required.is_empty() { "nothing" }
                    @for required in &peer.required { p { (ui::code(&required.to_string())) } }
                }),
                ("Checked", &time_or(peer.checked, NONE)),
                ("Expires", &time_or(peer.expires, NONE)),
            ]))
            (ui::table("Measurements", &["Evidence", "Measurement", "Value"], rows, html! {}))
        },
    )
}

pub(super) fn verdict(peer: &PeerAttestation) -> Html {
    let hardware = || peer.claims.iter().filter(|claims| claims.kind != EvidenceKind::Software);
    // A TPM's key is pinned only by a requirement.
    let is_proven = hardware().any(|claims| {
        claims.endorsed || peer.required.iter().any(|r| r.kinds().contains(&claims.kind))
    });
    let (tone, text) = match peer.state {
        VerdictState::Verified if is_proven => (Tone::Good, "Attested"),
        VerdictState::Verified if hardware().next().is_some() => (Tone::Info, "Unknown TPM key"),
        VerdictState::Verified => (Tone::Info, "Self-declared, no hardware"),
        VerdictState::Rejected => (Tone::Bad, "Rejected"),
        VerdictState::Expired => (Tone::Warn, "Expired"),
        _ => (Tone::Quiet, "Not checked"),
    };
    ui::badge(tone, text)
}
