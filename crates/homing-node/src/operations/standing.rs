//! Tells the user what fleets mean for trust with a peer, and who claims a member's name.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use homing_api::network::{Check, Outcome};
use homing_api::trust::{FleetStanding, GrantEffect, NameHolder};
use homing_api::{ApiError, Code, HOMING, words};
use homing_control::agent::peer_ref;
use homing_control::events::summary_of;
use homing_core::Agent;
use homing_core::io::{PeerRef, TrustState};
use homing_core::view::{Namesake, PeerView};
use homing_types::Now;
use homing_types::statement::{Deference, SignedStatement};

use crate::node::Node;

/// The most names that one listing looks up, and how long it waits for them. The core has already
/// looked up each name when its request arrived.
const NAME_LOOKUPS_MAX: usize = 16;
const NAME_LOOKUPS_WAIT: Duration = Duration::from_secs(1);

impl Node {
    /// Asks this agent's fleets who holds the names that requesters claim.
    pub(super) async fn look_up_claimed_names(&self) -> Result<(), ApiError> {
        let views = self.views().await?;
        let asking = views.into_iter().filter(|view| view.trust.state == TrustState::Pending);
        let names: BTreeSet<_> = asking.filter_map(|view| view.name).collect();
        let names: Vec<_> = names.into_iter().take(NAME_LOOKUPS_MAX).map(PeerRef::Name).collect();
        let lookups = join_all(names.iter().map(|name| self.shared.agent.ask_fleets(name)));
        let _ = tokio::time::timeout(NAME_LOOKUPS_WAIT, lookups).await;
        Ok(())
    }

    /// Refuses a bare name that belongs to a member while another identity asks for trust under it.
    pub(super) async fn check_requester(&self, what: &str) -> Result<(), ApiError> {
        let reference = peer_ref(what)?;
        let PeerRef::Name(name) = reference.clone() else {
            // This makes a membership known, which decides what a grant means.
            let _ = self.identify(what).await;
            return Ok(());
        };

        // The member may not be known here yet, so its fleet is asked first.
        self.shared.agent.ask_fleets(&reference).await?;
        let now = self.now();
        let claim = self.query(move |agent| {
            // An alias is the user's own choice, so it is never ambiguous.
            if agent.aliases().iter().any(|(alias, _)| *alias == name) {
                return None;
            }
            let asking = agent.peers(now).into_iter().filter(|view| {
                view.trust.state == TrustState::Pending && view.name.as_ref() == Some(&name)
            });
            asking
                .map(|view| view.node_id)
                .find_map(|peer| Some((peer, agent.namesake(now, peer)?)))
        });

        let Some((peer, Namesake { name, fleet, holder })) = claim.await? else { return Ok(()) };
        let id = peer.fmt_short();
        Err(ApiError::new(Code::AmbiguousName, format!("{id} asks for trust under the name of a member"))
            .why(words::name_claimed(&name, &fleet, holder))
            .hint(format!(
                "write {name}.{fleet} for the member or {id} for the requester, as in: {HOMING} reject {id}"
            )))
    }
}

/// Describes how fleets bear on trust with a peer, or returns `None` if they do not.
pub(super) fn standing(agent: &Agent, now: Now, view: &PeerView) -> Option<FleetStanding> {
    let access = agent.access(now, view.node_id);
    let effect = |statement: &Option<SignedStatement>| {
        let statement = statement.as_ref().filter(|s| s.consents(now))?;
        match statement.deference() {
            None => Some(GrantEffect::BeyondPolicy),
            Some(Deference::Reset) => Some(GrantEffect::Reset),
            Some(_) => access.defers(statement).then_some(GrantEffect::WithinPolicy),
        }
    };

    let mut standing = FleetStanding {
        member_of: access.shared_fleets(),
        ours: effect(&view.trust.ours),
        ..Default::default()
    };
    standing.theirs = match (standing.ours, effect(&view.trust.theirs)) {
        // A grant replaces the policy only while trust is mutual.
        (Some(GrantEffect::Reset), Some(GrantEffect::BeyondPolicy)) => {
            Some(GrantEffect::WithinPolicy)
        }
        (_, theirs) => theirs,
    };
    standing.ours_exceeds_policy = access.ours_exceeds_policy();
    standing.theirs_exceeds_policy = access.theirs_exceeds_policy();

    if let Some(Namesake { name, fleet, holder }) = agent.namesake(now, view.node_id) {
        standing.warnings.push(words::name_claimed(&name, &fleet, holder));
        standing.name_holder = Some(NameHolder::new(fleet, holder));
    }
    standing.warnings.extend(remembered_for_another(agent, now, view));

    if standing.ours == Some(GrantEffect::WithinPolicy) {
        let denied = access.denied_by_policy().join(", ");
        if !denied.is_empty() {
            standing.warnings.push(format!(
                "the fleet's policy denies it {denied} here, and this grant does not change that. \
                 Add a rule with `homing fleet policy edit`, or grant it with --beyond-policy"
            ));
        }
    }
    if standing.theirs == Some(GrantEffect::WithinPolicy) && view.trust.state == TrustState::Mutual
    {
        let denied = access.theirs_denied_by_policy().join(", ");
        if !denied.is_empty() {
            standing.warnings.push(format!("the fleet's policy denies this agent {denied} there"));
        }
    }

    let effects = [standing.ours, standing.theirs];
    if standing.member_of.is_empty() {
        if let Some((fleet, error)) = access.former_fleet() {
            standing.warnings.push(format!("it is no longer a member of fleet {fleet}: {error}"));
        }
        if standing.ours == Some(GrantEffect::WithinPolicy) {
            let text = "it gets nothing here while it shares no fleet with this agent";
            standing.warnings.push(text.to_owned());
        }
    }

    let defers = effects.into_iter().flatten().any(|effect| effect != GrantEffect::BeyondPolicy);
    (defers || !standing.member_of.is_empty() || !standing.warnings.is_empty()).then_some(standing)
}

/// Warns that a trusted peer's name still leads to the agent that had it first.
fn remembered_for_another(agent: &Agent, now: Now, view: &PeerView) -> Option<String> {
    let (id, name) = (view.node_id, view.name.as_ref().filter(|_| view.trust.is_mutual)?);
    let first = agent.resolve_locally(now, &PeerRef::Name(name.clone())).ok()?;
    (first != id && agent.peer(now, first).trusted_namesake == Some(id)).then(|| {
        format!(
            "the name {name} still means {}, which had it first. If this agent replaces that one: \
             homing name alias {name} {id}",
            first.fmt_short()
        )
    })
}

/// Warns of each grant beyond the policy that a former member still has from this agent.
pub(super) fn outliving_grants(agent: &Agent, now: Now) -> Vec<Check> {
    let fleets = agent.fleets(now);
    let check = |view: PeerView| {
        let ours =
            view.trust.ours.as_ref().filter(|s| s.consents(now) && s.deference().is_none())?;
        let access = agent.access(now, view.node_id);
        if !access.shared_fleets().is_empty() {
            return None;
        }
        // A ledger remembers a removal for longer than this agent keeps the membership.
        let fleet = match fleets.iter().find(|it| it.ledger.removal(view.node_id).is_some()) {
            Some(fleet) => fleet.ledger.name().clone(),
            None => access.former_fleet()?.0,
        };
        let text = format!(
            "{} is no longer a member of fleet {fleet}, but keeps a grant of this agent beyond the \
             policy (allowed: {})",
            summary_of(&view).label(),
            ours.approved_scope()
        );
        let remedy = format!("{HOMING} trust revoke {} --yes", view.node_id.fmt_short());
        Some(Check::new("grant_beyond_policy", Outcome::Warn, text).hint(remedy))
    };
    agent.peers(now).into_iter().filter_map(check).collect()
}
