//! Works out who may use a service, and so spend with its secret.
//!
//! Members are described as the policy selects them. That covers those that have yet to join, and
//! needs no list of members, which only a relay has.

use homing_api::exposures::Spender;
use homing_control::events::summary_of;
use homing_core::Agent;
use homing_types::fleet::{Party, Policy, Selector};
use homing_types::permit::{CallLimits, Permit};
use homing_types::{Name, NodeId, Now, Service};

/// Stands for a member that no rule names.
const UNNAMED: NodeId = NodeId([0; 32]);

/// Lists who may use `service`, behind which there are `ports`.
pub(crate) fn list(agent: &Agent, now: Now, service: &Service, ports: &[u16]) -> Vec<Spender> {
    let mut all = Vec::new();
    for own in agent.fleet_state().own(now) {
        let Some(ledger) = agent.fleet_ledger(own.fleet()) else { continue };
        let Some((_, policy)) = ledger.policy() else { continue };
        all.extend(members(policy, ledger.name(), own.party(), service, ports));
    }
    for peer in agent.peers(now) {
        let decision = agent.access(now, peer.node_id).incoming(service);
        if decision.is_permitted() && decision.replaces_policy {
            all.push(describe(summary_of(&peer).label(), &decision.permit));
        }
    }
    all
}

pub(super) fn members(
    policy: &Policy,
    fleet: &Name,
    host: Party<'_>,
    service: &Service,
    ports: &[u16],
) -> Vec<Spender> {
    // The policy is asked about an imaginary member that has only what the selector demands.
    let permit_of = |selector: &Selector| {
        let name = selector.name_pattern().and_then(|it| it.replace('*', "x").parse::<Name>().ok());
        let caller = Party {
            node_id: if let Selector::Node(id) = selector { *id } else { UNNAMED },
            name: name.as_ref(),
            tags: if let Selector::Tag(tag) = selector { std::slice::from_ref(tag) } else { &[] },
            uses: None,
            offers: None,
        };
        let verdict = policy.decide_exposed(caller, host, service, ports);
        verdict.allowed.then(|| verdict.permit(fleet))
    };

    // Only a selector that fares differently from any other member gets a line of its own.
    let of_anyone = permit_of(&Selector::Any);
    let mut special = Vec::new();
    let mut all = Vec::new();
    for selector in policy.rules.iter().flat_map(|rule| policy.expand(&rule.from)) {
        let permit = permit_of(selector);
        let who = selector.to_string();
        if permit != of_anyone && !special.contains(&who) {
            all.extend(permit.map(|permit| describe(who.clone(), &permit)));
            special.push(who);
        }
    }

    let but = if special.is_empty() { "" } else { " other than " };
    let who = format!("every member of {fleet}{but}{}", special.join(", "));
    all.extend(of_anyone.map(|permit| describe(who, &permit)));
    all
}

fn describe(who: String, permit: &Permit) -> Spender {
    let limits = permit.clauses().iter().filter_map(|clause| {
        let limits = CallLimits::new(clause.filter.clone(), clause.rate);
        let not = if clause.allows { "" } else { "not " };
        (!limits.is_empty()).then(|| format!("{not}{limits}"))
    });
    Spender::new(who, permit.for_stream().rule.clone(), limits.collect())
}
