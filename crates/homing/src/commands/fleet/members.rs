//! `homing fleet members` and `homing status --fleet`.

use std::iter::once;
use std::time::Duration;

use homing_api::HOMING;
use homing_api::fleets::{FleetMember, FleetMembers};
use homing_api::peers::Presence;
use homing_api::trust::TrustState;

use crate::commands::{OK, Outcome, status};
use crate::render::{Table, words};
use crate::session::Session;

/// Each refresh queries other nodes, so the interval is longer than for `status`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn run(
    session: &Session,
    fleet: Option<&str>,
    tags: &[String],
    watch: bool,
) -> Outcome {
    let fetch = async || {
        let mut list = session.client()?.fleet_members(fleet).await?;
        for wanted in tags.iter().map(|tag| tag.trim_start_matches("tag:").to_ascii_lowercase()) {
            list.members.retain(|member| member.membership.tags.contains(&wanted));
        }
        Ok(list)
    };
    let show = |list: &FleetMembers| {
        let names = || list.members.iter().map(|member| member.node_id.to_string()).collect();
        session.out.result(list, names, || text(list));
    };
    if watch {
        let signature = |list: &FleetMembers| -> Vec<_> {
            list.members.iter().map(|m| (m.node_id, state(m), m.moved)).collect()
        };
        return status::watch(session, WATCH_INTERVAL, fetch, signature, show).await;
    }
    show(&fetch().await?);
    Ok(OK)
}

fn text(list: &FleetMembers) -> String {
    if list.members.is_empty() {
        return format!("no members found; to add one: {HOMING} fleet invite {}\n", list.fleet);
    }
    let table = Table::of(&list.members)
        .list("NAME", |m| &m.membership.name)
        .column("NODE ID", |m| m.node_id.fmt_short())
        .column("TAGS", |m| m.membership.tags.join(","))
        .list("STATE", |m| once(state(m)).chain(m.membership.ephemeral.then_some("ephemeral")))
        .list("WHERE", |m| m.path.as_ref().map(words::path).or(m.locations.first().cloned()))
        .column("JOINED", |m| words::ago(m.membership.since))
        .list("MOVED", |m| m.moved.map(words::ago))
        .list("VERSION", |m| m.software.as_deref().map(words::version))
        .optional(&["JOINED", "MOVED", "WHERE"]);
    let members = words::count(list.members.len(), "member");
    let online = list.members.iter().filter(|member| member.online).count();
    let moves = list.members.iter().filter_map(|member| Some((member.moved?, member)));
    let last_move = moves.max_by_key(|(at, _)| *at).map(|(at, member)| {
        let name = member.membership.full_name().unwrap_or_else(|| member.node_id.fmt_short());
        format!("; last move: {name}, {}", words::ago(at))
    });
    let last_move = last_move.unwrap_or_default();
    format!("{}fleet {}: {members}, {online} online{last_move}\n", table.render(), list.fleet)
}

fn state(member: &FleetMember) -> &'static str {
    let presence = Presence::of(member.path.as_ref(), member.online, TrustState::Mutual);
    if member.is_self { "this agent" } else { words::presence(presence) }
}
