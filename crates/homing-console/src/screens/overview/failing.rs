//! What is failing: attestation and services.

use maud::{Html, html};

use super::{ROWS, rest};
use crate::screens::services::Offers;
use crate::ui::format::untrusted;
use crate::ui::state::{State, failed_attestation};
use crate::ui::{self, cells, peers};
use crate::visit::Visit;

/// An agent or service that does not work.
pub(super) struct Failure {
    state: State,
    subject: Html,
    reason: String,
}

pub(super) fn list(visit: &Visit, offers: &Offers) -> Vec<Failure> {
    let mut failures = Vec::new();
    for verdict in &visit.attestation.peers {
        if let Some(reason) = failed_attestation(visit, verdict.peer.node_id) {
            let (state, subject) = (State::FailedAttestation, peers::link(&verdict.peer));
            failures.push(Failure { state, subject, reason: reason.to_owned() });
        }
    }
    for (state, name, reason) in offers.faults(visit) {
        let subject = html! { a.name href="/services" { (name) } };
        failures.push(Failure { state, subject, reason });
    }
    failures.sort_by_key(|failure| failure.state);
    failures
}

pub(super) fn table(failures: &[Failure]) -> Html {
    let rows = html! { @for failure in failures.iter().take(ROWS) {
        tr { (cells(&[&failure.subject, &failure.state, &untrusted(&failure.reason)])) }
    } };
    html! { (ui::table("Failures", &["Name", "State", "Reason"], rows, html! {})) (rest(failures.len())) }
}
