//! Checks a call between two other agents, from what their fleet knows.

use homing_api::ApiError;
use homing_core::access::Basis;
use homing_core::io::{ReplicaHealth, RosterEntry};
use homing_types::{Name, NodeId};

use super::own::both_members;
use super::request::EXPOSURE_UNKNOWN;
use super::steps::{Case, Finding, Step, Steps};
use crate::node::Node;

impl Node {
    pub(super) async fn check_others_call(
        &self,
        case: &Case,
        steps: &mut Steps,
    ) -> Result<(), ApiError> {
        let (now, service) = (self.now(), case.service.clone());
        let (from, to) = (case.from.id, case.to.id);
        let read = self.query(move |agent| {
            let former = [from, to].map(|end| agent.access(now, end).former_fleet());
            (agent.fleet_verdicts(now, from, to, &service), former)
        });
        let (verdicts, former) = read.await?;
        let fleets: Vec<Name> = verdicts.iter().map(|(fleet, _)| fleet.clone()).collect();

        // One fleet that allows the request is enough.
        let best = verdicts
            .into_iter()
            .max_by_key(|(fleet, verdict)| case.request.clause(&verdict.permit(fleet)).allows);
        let Some((fleet, verdict)) = best else {
            let mut ends = [&case.from, &case.to].into_iter().zip(former);
            let finding = match ends.find_map(|(end, former)| Some((end, former?))) {
                Some((end, (fleet, why))) => {
                    Finding::failed(format!("{} is not a member of {fleet}: {why}", end.label))
                }
                None => {
                    Finding::unknown("they share no known fleet, and only they know of a handshake")
                }
            };
            steps.set(Step::Membership, finding.hint(case.command_on(&case.from)));
            return Ok(());
        };
        steps.set(Step::Membership, both_members(&fleets));

        let (permit, requirement) = (verdict.permit(&fleet), verdict.requirement);
        let basis = Basis::Policy { fleet: fleet.clone(), reason: verdict.reason };
        let rule = case.rule(&permit, &basis).noting("a handshake between them is not known here");
        if !steps.set(Step::Rule, rule) {
            return Ok(());
        }
        if !permit.is_open() {
            steps.amend(Step::Rule, |rule| rule.noting(EXPOSURE_UNKNOWN));
        }

        // Evidence and readiness are known only to the two ends, so the hints send the user there.
        if let Some(requirement) = requirement {
            let detail = format!("the rule requires {requirement}, which the target checks");
            steps.set(Step::Evidence, Finding::unknown(detail).hint(case.command_on(&case.to)));
        }
        let roster = self.roster(&self.fleet(Some(fleet.as_str())).await?).await?;
        set_presence(case, &roster, steps);
        steps.fill(|| Finding::unknown("not known from here").hint(case.command_on(&case.from)));
        Ok(())
    }
}

/// Records what the fleet's list of members says.
fn set_presence(case: &Case, roster: &[RosterEntry], steps: &mut Steps) {
    let entry = |id: NodeId| roster.iter().find(|entry| entry.membership.node_id() == id);
    let Case { from, to, service, .. } = case;
    let (Some(caller), Some(host)) = (entry(from.id), entry(to.id)) else { return };
    let elsewhere = |detail: String| Finding::unknown(detail).hint(case.command_on(from));
    let offline = [(from, caller), (to, host)].into_iter().find(|(_, it)| !it.presence.online);
    let path = match offline {
        Some((end, _)) => Finding::failed(format!("{} is offline", end.label))
            .hint(format!("on {}: homing doctor", end.label)),
        None => elsewhere("both are online; only they can try the path between them".to_owned()),
    };
    steps.set(Step::Path, path);
    let is_listed = host.record.as_ref().is_some_and(|record| record.services.contains(service));
    let health = host.presence.health(service);
    let offer = match (health, is_listed) {
        (ReplicaHealth::Draining, _) => case.draining(),
        (_, true) => Finding::ok(format!("{} lists {service}", to.label)),
        (_, false) => elsewhere(format!("{} does not list {service}, but may offer it", to.label)),
    };
    steps.set(Step::Service, offer);
    if health == ReplicaHealth::TargetDown {
        steps.set(Step::Target, case.target_down());
    }
}
