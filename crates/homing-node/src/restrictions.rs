//! Tells the core which restrictions a start has, and the owner which ones it has lost.

use homing_api::HOMING;
use homing_control::events::summary;
use homing_core::Agent;
use homing_core::restrictions::SETTINGS;
use homing_home::config::{Layers, Origin, Setting};
use homing_home::health::Health;
use homing_types::Now;

/// Lists the restricting settings that are given, and whether each differs from its default.
pub(crate) fn given_settings(all: &[Setting]) -> Vec<(&'static str, bool)> {
    let defaults = Layers::default().settings();
    let text = |it: &Setting| it.value.as_ref().map_or_default(ToString::to_string);
    let is_default =
        |given: &Setting| defaults.iter().any(|it| it.key == given.key && text(it) == text(given));
    let known = all.iter().filter(|it| SETTINGS.iter().any(|(key, _)| *key == it.key));
    known.filter(|it| it.origin != Origin::Default).map(|it| (it.key, !is_default(it))).collect()
}

/// Updates the health item `restrictions_lost`.
pub(crate) fn report_losses(agent: &Agent, health: &Health, now: Now) {
    let losses = agent.lost_restrictions();
    let services = losses.services.iter().map(|name| {
        format!(
            "{name} required attestation, and is closed ({HOMING} attest service {name} --require \
             KIND, or --require none)"
        )
    });
    let others = losses.has_other_services.then(|| {
        format!(
            "services that cannot be named here required attestation, and are closed (set each \
             requirement again, then give up the rest: {HOMING} attest service all --require none)"
        )
    });
    let peers = losses.peers.iter().map(|peer| {
        format!(
            "{} was blocked or limited, and is refused ({HOMING} untrust {peer}, or leave it to the \
             policy with `trust reset`)",
            summary(agent, *peer, now).label()
        )
    });
    let settings = losses.settings.iter().map(|key| {
        format!("{key} was set ({HOMING} config set {key} VALUE, then: {HOMING} restart)")
    });
    health.set_all("restrictions_lost", services.chain(others).chain(peers).chain(settings));
}
