//! Describes what a new statement about a peer would change.
//!
//! The core decides what to sign. This compares that with the statement in force.

use homing_api::calls::Direction;
use homing_api::trust::ServiceLimits;
use homing_api::{ApiError, HOMING, Plan, Stamp, words};
use homing_control::agent::expect_answer;
use homing_control::events::summary_of;
use homing_core::view::PeerView;
use homing_core::{Answer, Command};
use homing_types::statement::SignedStatement;
use homing_types::{NodeId, Now, Scope, Service, StatementKind};

use crate::node::Node;

/// Starts a plan that rests on the terms that both sides have signed.
pub(super) fn empty(view: &PeerView) -> Plan {
    let terms = |it: &SignedStatement| {
        let limits = ServiceLimits::list(it.limits());
        (it.kind as u8, it.services.clone(), it.expires.map(Stamp), limits)
    };
    Plan::on(&[&view.trust.ours, &view.trust.theirs].map(|it| it.as_ref().map(terms)))
}

impl Node {
    /// Has the core answer a `dry_run`, and returns its peer and its plan.
    pub(super) async fn plan_statement(
        &self,
        what: &str,
        dry_run: Command,
    ) -> Result<(NodeId, Plan), ApiError> {
        let (peer, statement) = match self.command(what, dry_run).await? {
            Answer::WouldSign(statement) => (statement.to, Some(statement)),
            answer => {
                expect_answer!(Answer::Trust { peer, .. } = answer);
                (peer, None)
            }
        };
        let now = self.now();
        let view = self.query(move |agent| agent.peer(now, peer)).await?;

        let mut plan = empty(&view);
        if let Some(statement) = statement {
            describe(&mut plan, now, &view, &statement);
            plan.cuts = self.streams_ended_by(now, &view, &statement);
        }
        Ok((peer, plan))
    }

    fn streams_ended_by(&self, now: Now, view: &PeerView, new: &SignedStatement) -> Vec<String> {
        let scope = opened_by(now, Some(new));
        // Without a statement, a member keeps what the policy allows.
        let is_left_to_policy = view.trust.is_member && new.kind != StatementKind::Revoke;
        self.shared.streams.describe_open(|peer, service, way| {
            peer == view.node_id
                && match &scope {
                    Some(scope) => way == Direction::In && !scope.admits(service),
                    None => !is_left_to_policy,
                }
        })
    }
}

fn describe(plan: &mut Plan, now: Now, view: &PeerView, new: &SignedStatement) {
    let (peer, old) = (summary_of(view).label(), view.trust.ours.as_ref());
    let [before, after] = [old, Some(new)].map(|it| opened_by(now, it));
    let until = new.expires.map_or_default(|end| format!(" until {}", Stamp(end)));
    plan.change(match (new.kind, &after) {
        (StatementKind::Request, Some(offer)) => {
            let asked = words::scope(new.services.as_deref());
            format!("ask {peer} for {asked}, and let it use {}{until}", names(offer))
        }
        (_, Some(scope)) => format!("let {peer} use {}{until}", names(scope)),
        (StatementKind::Reject, _) => format!("reject the request from {peer}"),
        (StatementKind::Revoke, _) => format!("revoke trust in {peer}"),
        _ => format!("cancel what this agent has signed about {peer}"),
    });

    let access = |services: String| format!("{peer}: {services}");
    plan.gains.extend(beyond(after.as_ref(), before.as_ref()).map(access));
    plan.losses.extend(beyond(before.as_ref(), after.as_ref()).map(access));
    if new.kind == StatementKind::Revoke && view.trust.is_member {
        plan.losses.push(access("all that the fleet's policy allows it here".to_owned()));
    }

    if old.is_some_and(is_refusal) && after == Some(Scope::All) {
        plan.warnings.push(format!(
            "you had rejected or revoked trust in {peer}; this offers it again (allowed: all). To \
             limit it: {HOMING} {}",
            match new.kind {
                StatementKind::Request => format!("handshake {peer} --offer SERVICE"),
                _ => format!("approve {peer} --allow SERVICE"),
            }
        ));
    }
}

pub(super) fn is_refusal(statement: &SignedStatement) -> bool {
    matches!(statement.kind, StatementKind::Reject | StatementKind::Revoke)
}

/// Returns the services of this agent that a statement lets its peer use, if it consents.
fn opened_by(now: Now, statement: Option<&SignedStatement>) -> Option<Scope> {
    statement.filter(|it| it.consents(now)).map(|it| it.approved_scope())
}

fn names(scope: &Scope) -> String {
    match scope {
        Scope::All => "all services".to_owned(),
        Scope::Only(services) => words::scope(Some(&Vec::from_iter(services.iter().cloned()))),
    }
}

/// Names the services that `one` covers and `other` does not.
pub(super) fn beyond(one: Option<&Scope>, other: Option<&Scope>) -> Option<String> {
    match (one?, other) {
        (_, Some(Scope::All)) => None,
        (Scope::All, None) => Some(names(&Scope::All)),
        (Scope::All, Some(only)) => Some(format!("all services other than {}", names(only))),
        (Scope::Only(services), other) => {
            let is_extra = |service: &&Service| !other.is_some_and(|it| it.covers(service));
            let extra: Vec<_> = services.iter().filter(is_extra).cloned().collect();
            (!extra.is_empty()).then(|| words::scope(Some(&extra)))
        }
    }
}
