//! What the trust commands say about fleets, and `trust reset`.

use homing_api::documents::FleetQuery;
use homing_api::documents::{Standing, TrustChange, TrustEntry};
use homing_api::peers::PeerSummary;
use homing_api::trust::{GrantEffect, PeerRequest, ServiceLimits, TrustState};
use homing_api::{ApiError, HOMING};
use homing_fleet::Daemon;
use homing_types::{Name, Service};

use super::print_change;
use crate::commands::plan::PlanFlags;
use crate::commands::{OK, Outcome};
use crate::render::words;
use crate::session::Session;

pub(super) async fn reset(session: &Session, peer: &str, flags: &PlanFlags) -> Outcome {
    let reset = async |apply| {
        session.client()?.trust_reset(&PeerRequest { peer: peer.to_owned(), apply }).await
    };
    let Some(change) = flags.carry_out(session, reset).await? else { return Ok(OK) };

    let (name, id) = (change.peer.label(), change.peer.node_id.to_string());
    print_change(session, &change, |c| {
        if c.standing.is_member() {
            format!("this agent adds nothing to the fleet's policy for {name}")
        } else {
            format!("{name} has no access, because it is not a fellow member")
        }
    });
    let shown = session.client()?.trust_show(&id).await.ok();
    let theirs = shown.as_ref().and_then(|shown| shown.entry.theirs.as_ref());
    if let Some(theirs) =
        theirs.filter(|_| change.standing.their_effect() != Some(GrantEffect::Reset))
    {
        let is_limit = theirs.services.is_some() || theirs.expires.is_some();
        if change.standing.is_member() && (is_limit || change.standing.their_effect().is_none()) {
            session.out.advise(&format!(
                "note: what {name} signed still limits the policy. To end that, run on {name}: \
                 homing trust reset {}",
                session.client()?.info().await?.node_id.fmt_short()
            ));
        }
    }
    Ok(OK)
}

/// Prints the daemon's warnings about a peer.
pub(crate) fn warn_about(session: &Session, peer: &PeerSummary, standing: &Standing) {
    for warning in standing.warnings() {
        session.out.advise(&format!("warning: {}: {warning}", with_id(peer)));
    }
}

/// Names a peer by its node ID too, unless it has no other name.
pub(super) fn with_id(peer: &PeerSummary) -> String {
    let id = peer.node_id.fmt_short();
    peer.name.as_ref().map_or_else(|| id.clone(), |name| format!("{name} ({id})"))
}

/// Prints the warnings about a peer, and what our consent means for the fleet's policy.
pub(super) fn explain(session: &Session, change: &TrustChange, command: &str) {
    warn_about(session, &change.peer, &change.standing);
    let (name, id) = (change.peer.label(), change.peer.node_id.fmt_short());
    match change.standing.our_effect() {
        Some(GrantEffect::WithinPolicy) => session.out.advise(&format!(
            "note: {name} gets only what the fleet's policy allows too, and nothing after a \
             removal. To allow more: {HOMING} {command} {id} --allow SERVICE --beyond-policy"
        )),
        Some(GrantEffect::BeyondPolicy) if change.standing.is_member() => {
            session.out.advise(&format!(
                "warning: this grant goes beyond the fleet's policy and outlives a removal. To end \
             it: {HOMING} trust reset {id}"
            ))
        }
        _ => {}
    }
}

/// Tells how to undo a rejection or revocation that has shut out a fellow member.
pub(super) fn explain_exclusion(session: &Session, change: &TrustChange) {
    if change.standing.is_member() && change.state != TrustState::Mutual {
        session.out.advise(&format!(
            "note: this overrides the fleet's policy in both directions. To return to it: \
             {HOMING} trust reset {}",
            change.peer.node_id.fmt_short()
        ));
    }
}

/// Describes what one side may use, and how that relates to a fleet's policy.
pub(super) fn access(
    entry: &TrustEntry,
    services: Option<&[Service]>,
    effect: Option<GrantEffect>,
    limits: &[ServiceLimits],
) -> String {
    let scope = words::scope(services);
    let services = match (services, effect) {
        (Some([]), _) if entry.is_left_to_policy(effect) => "as the policy allows".to_owned(),
        (Some([]), _) => return "nothing".to_owned(),
        (_, None) => scope,
        // The entry's warnings name what the policy denies.
        (_, Some(GrantEffect::WithinPolicy)) => format!("{scope}, if within the policy"),
        (_, Some(effect)) => format!("{scope}, {}", words::grant_effect(effect)),
    };
    super::limits::after(services, limits)
}

/// Points to the members, which are trusted without appearing in `trust list`.
pub(super) async fn members_note(session: &Session) -> Result<Option<String>, ApiError> {
    if session.out.format.is_json() {
        return Ok(None);
    }
    let fleets = session.client()?.fleets(&FleetQuery::BRIEF).await?.fleets;
    Ok((!fleets.is_empty()).then(|| {
        format!("fleet members are trusted as the policy allows; list them: {HOMING} fleet members")
    }))
}

/// Says what joining a fleet means for the grants between this agent and its members.
pub(crate) async fn report_at_join(session: &Session, fleet: &Name) -> Result<(), ApiError> {
    let client = session.client()?;
    let entries = client.trust_list().await?.entries;
    if entries.is_empty() {
        return Ok(());
    }

    for exception in client.exceptions(fleet).await? {
        let level = if exception.exceeds { "warning" } else { "note" };
        // Programs that read JSON need this too, so it is not left out for them.
        crate::output::inform(&format!("{level}: {exception}"));
    }

    let deferring = entries.iter().filter(|entry| {
        entry.standing.our_effect() == Some(GrantEffect::WithinPolicy)
            && entry
                .standing
                .fleet
                .as_ref()
                .is_some_and(|standing| standing.member_of.contains(fleet))
    });
    let peers: Vec<_> = deferring.map(|entry| entry.peer.label()).collect();
    if !peers.is_empty() {
        session.out.advise(&format!(
            "note: the fleet's policy also applies to this agent's handshakes with: {}",
            peers.join(", ")
        ));
    }
    Ok(())
}
