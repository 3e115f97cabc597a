//! The members of each fleet and the other trusted peers, with those in trouble first.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use homing_api::client::with_query;
use homing_api::documents::PeerStatus;
use homing_api::peers::PathKind;
use homing_api::words;
use maud::{Markup, html};

use super::{ROWS, rest};
use crate::screens::rosters::Roster;
use crate::ui::format::{capitalize, share};
use crate::ui::peers::{Pill, pills};
use crate::ui::state::State;
use crate::ui::{self, Tone, card, cells, empty};
use crate::visit::Visit;

/// The number of agents that a card names.
const NAMED_MAX: usize = 20;
/// The number that it names of a larger fleet, where the tags say more.
const SAMPLE_MAX: usize = 8;

/// Counts the members that are online, and all members. An agent in two fleets counts once.
pub(super) fn online(rosters: &[Roster]) -> (usize, usize) {
    let mut members = BTreeMap::new();
    for member in rosters.iter().flat_map(Roster::present) {
        *members.entry(member.node_id).or_insert(false) |= member.online;
    }
    (members.values().filter(|online| **online).count(), members.len())
}

/// Counts the peers that have a link, and all peers.
pub(super) fn linked(peers: &[PeerStatus]) -> (usize, usize) {
    let linked = peers.iter().filter(|p| matches!(p.path.kind, PathKind::Direct | PathKind::Relay));
    (linked.count(), peers.len())
}

pub(super) fn fleet(visit: &Visit, roster: &Roster) -> Markup {
    let name = roster.fleet.name.as_str();
    let list = with_query("/agents", &[("fleet", Some(name))]);
    let (online, all) = online(std::slice::from_ref(roster));
    let named = roster.members.iter().map(|member| {
        let name = member.membership.name.as_ref().map(ToString::to_string);
        Pill::new(State::of_member(visit, member), name, member.node_id)
    });
    let limit = if all > NAMED_MAX { SAMPLE_MAX } else { NAMED_MAX };
    let body = html! {
        p.inline {
            @if roster.fleet.state != "member" {
                (ui::badge(Tone::Warn, &capitalize(words::membership(&roster.fleet.state))))
            }
            @if all > 0 { span { (words::number(online)) " of " (words::count(all, "member")) " online" } }
            a href=(with_query("/fleet", &[("fleet", Some(name))])) { "Manage" span.unseen { " " (name) } }
        }
        @if let Some(error) = &roster.error { (ui::problem(error)) }
        (pills(visit, named.collect(), limit, &list))
        (by_tag(roster))
    };
    card(&format!("Fleet {name}"), body)
}

fn by_tag(roster: &Roster) -> Markup {
    let mut tags = BTreeMap::<&str, (usize, usize)>::new();
    for member in roster.present() {
        for tag in &member.membership.tags {
            let (online, all) = tags.entry(tag).or_default();
            *online += usize::from(member.online);
            *all += 1;
        }
    }
    let mut tags: Vec<_> = tags.into_iter().collect();
    tags.sort_by_key(|(_, (online, all))| Reverse(all - online));
    let fleet = roster.fleet.name.as_str();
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

pub(super) fn peers(visit: &Visit, trusted: &[PeerStatus]) -> Markup {
    if trusted.is_empty() {
        let text =
            "No trusted agents yet. Ask one with homing handshake, or invite many to a fleet:";
        return card("Peers", empty(text, "homing fleet create NAME"));
    }
    let named = trusted.iter().map(|status| {
        let state = State::of_peer(visit, status, None);
        Pill::new(state, Some(status.peer.label()), status.peer.node_id)
    });
    card("Peers", pills(visit, named.collect(), NAMED_MAX, "/agents"))
}
