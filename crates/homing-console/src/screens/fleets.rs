//! A fleet's policy and members, for the trust screen.

use homing_api::client::with_query;
use homing_api::fleets::{Fleet, FleetMember, FleetMembers, FleetPolicy};
use homing_api::peers::{PeerSummary, Presence};
use homing_api::trust::TrustState;
use homing_api::{operations as op, words};
use maud::{Markup, html};

use crate::limits::PAGE_ROWS;
use crate::ui::format::{capitalize, time};
use crate::ui::{self, Tone, cells, forms, peers};
use crate::visit::Visit;

/// Returns the API path of an operation on `fleet`.
pub(super) fn source(operation: &str, fleet: &Fleet) -> String {
    with_query(operation, &[("fleet", Some(&fleet.id))])
}

pub(super) async fn render(visit: &Visit, fleet: &Fleet) -> Markup {
    let members = visit.fetch::<FleetMembers>(&source(op::FLEET_MEMBERS, fleet)).await;
    let policy = visit.fetch::<FleetPolicy>(&source(op::FLEET_POLICY, fleet)).await;
    let tone = if fleet.state == "member" { Tone::Good } else { Tone::Warn };
    ui::card(
        &format!("Fleet {}", fleet.name),
        html! {
            p.inline {
                (ui::badge(tone, &capitalize(words::membership(&fleet.state))))
                span { (words::count(fleet.members, "member")) }
                (ui::identifier(&fleet.id))
                @if !fleet.can_sign { span.muted { "Removing members requires the fleet's key." } }
            }
            @match &members {
                Ok(list) => (member_table(visit, fleet, &list.members)),
                Err(error) => (ui::problem(error)),
            }
            h3 { "Policy" }
            @match &policy { Ok(policy) => (rules(policy)), Err(error) => (ui::problem(error)), }
        },
    )
}

fn member_table(visit: &Visit, fleet: &Fleet, members: &[FleetMember]) -> Markup {
    let page = format!("fleet-{}", fleet.name);
    let rows = html! { @for member in members.iter().skip(visit.offset(&page)).take(PAGE_ROWS) {
        tr id={ (page) "-" (member.node_id) } { (row(visit, fleet, member)) }
    } };
    let columns = ["Member", "Tags", "Path", "Address", "Joined", "Expires", "Action"];
    html! {
        (ui::table("Members", &columns, rows, ui::empty("No members are known.", "")))
        (ui::pager(visit, &page, members.len()))
    }
}

fn row(visit: &Visit, fleet: &Fleet, member: &FleetMember) -> Markup {
    let FleetMember { node_id, address, membership, .. } = member;
    let peer = PeerSummary { name: membership.name.clone(), address: *address, node_id: *node_id };
    let (id, name) = (node_id.to_string(), peer.label());
    let values = [("fleet", fleet.id.as_str()), ("peer", &id), ("name", &name)];
    let presence = Presence::of(member.path.as_ref(), member.online, TrustState::Mutual);
    let presence = peers::presence(presence);
    let remove = forms::confirm("Remove", &name, "It loses access to every member.");
    cells(&[
        &html! { @if member.is_self { span.name { (name) } } @else { (peers::link(&peer)) } },
        &ui::tags(&membership.tags),
        &html! { @if member.is_self { (ui::badge(Tone::Info, "This agent")) } @else { (presence) } },
        &ui::identifier(&address.to_string()),
        &time(membership.since),
        &time(membership.expires),
        &html! { @if fleet.can_sign && !member.is_self { (forms::action(visit, "/remove", &values, remove)) } },
    ])
}

fn rules(policy: &FleetPolicy) -> Markup {
    let action = |text: &str| {
        ui::badge(if text == "allow" { Tone::Good } else { Tone::Bad }, &capitalize(text))
    };
    let rows = html! {
        @for rule in &policy.rules { tr { (cells(&[
            &rule.number, &action(&rule.action), &ui::tags(&rule.from), &ui::tags(&rule.to),
            &html! {
                (peers::scope(rule.services.as_deref()))
                @if let Some(evidence) = &rule.require { " if attested: " (ui::code(evidence)) }
            },
        ])) } }
        tr { (cells(&[&"Otherwise", &action(&policy.default), &"any member", &"any member", &peers::scope(None)])) }
    };
    ui::table("Policy", &["Rule", "Action", "From", "To", "Services"], rows, html! {})
}
