//! The members of each fleet and the other trusted peers, with those in trouble first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use homing_api::client::with_query;
use maud::{Html, html};

use super::{ROWS, rest};
use crate::screens::directory::{Directory, Row, summary};
use crate::screens::invitations::first_steps;
use crate::screens::rosters::Roster;
use crate::ui::format::share;
use crate::ui::peers::{Pill, pills};
use crate::ui::{self, Tone, card, cells};
use crate::visit::Visit;

/// The number of agents that a card names.
const NAMED_MAX: usize = 20;
/// The number that it names of a larger fleet, where the tags say more.
const SAMPLE_MAX: usize = 8;

pub(super) fn fleet(visit: &Visit, directory: &Directory, roster: &Roster) -> Html {
    let name = roster.fleet.name.as_str();
    let list = with_query("/agents", &[("fleet", Some(name))]);
    let members = directory.rows(visit, Some(&roster.fleet.id));
    let limit = if members.len() > NAMED_MAX { SAMPLE_MAX } else { NAMED_MAX };
    let body = html! {
        p.inline {
            @if !members.is_empty() { span { (summary(&members, "member")) } }
            a href=(list) { "Manage" span.unseen { " " (name) } }
        }
        (roster.caveats())
        (pills(visit, members.iter().map(pill).collect(), limit, &list))
        (by_tag(name, &members))
    };
    card(&format!("Fleet {name}"), body)
}

fn pill(row: &Row<'_>) -> Pill {
    Pill::new(row.state, Some(row.agent.peer.label()), row.agent.peer.node_id)
}

fn by_tag(fleet: &str, members: &[Row<'_>]) -> Html {
    let mut tags = BTreeMap::<&str, (usize, usize)>::new();
    for member in members.iter().filter(|member| member.online().is_some()) {
        for tag in &member.agent.tags {
            let (online, all) = tags.entry(tag).or_default();
            *online += usize::from(member.agent.online);
            *all += 1;
        }
    }
    let mut tags: Vec<_> = tags.into_iter().collect();
    tags.sort_by_key(|(_, (online, all))| Reverse(all - online));
    let rows = html! { @for (tag, (online, all)) in tags.iter().copied().take(ROWS) {
        @let list = with_query("/agents", &[("fleet", Some(fleet)), ("tag", Some(tag))]);
        @let tone = if online == all { Tone::Info } else { Tone::Warn };
        tr { (cells(&[
            &html! { a.tag href=(list) { (ui::format::untrusted(tag)) } },
            &html! { span.gauge { (ui::bar(tone, online as f64 / all as f64)) (share(online, all)) } },
        ])) }
    } };
    html! { (ui::table(&format!("Tags of {fleet}"), &["Tag", "Online"], rows, html! {})) (rest(tags.len())) }
}

pub(super) fn peers(visit: &Visit, agents: &[Row<'_>], has_fleet: bool) -> Html {
    let others = agents.iter().filter(|row| row.agent.peer.node_id != visit.node_id());
    let named: Vec<_> = others.filter(|row| row.memberships.is_empty()).map(pill).collect();
    html! {
        @if !named.is_empty() { (card("Peers", pills(visit, named, NAMED_MAX, "/agents"))) }
        @else if !has_fleet { (card("No trusted agents yet", first_steps())) }
    }
}
