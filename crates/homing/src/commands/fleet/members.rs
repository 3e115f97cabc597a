//! `homing fleet members` and `homing status --fleet`.

use std::time::Duration;

use homing_api::HOMING;
use homing_api::fleets::{FleetMember, FleetMembers};
use tokio::time::{Instant, sleep};

use crate::commands::{OK, Outcome};
use crate::render::{Table, time, words};
use crate::session::Session;

/// Each refresh queries other nodes, so the interval is longer than for `status`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn run(
    session: &Session,
    fleet: Option<&str>,
    tags: &[String],
    watch: bool,
) -> Outcome {
    let (started, mut shown) = (Instant::now(), None);
    loop {
        let mut list = session.client()?.fleet_members(fleet).await?;
        for wanted in tags.iter().map(|tag| tag.trim_start_matches("tag:").to_ascii_lowercase()) {
            list.members.retain(|member| member.membership.tags.contains(&wanted));
        }
        let state: Vec<_> = list.members.iter().map(|m| (m.node_id, m.online, m.moved)).collect();
        if shown.replace(state) != shown {
            let names = || list.members.iter().map(|member| member.node_id.to_string()).collect();
            match watch && session.out.format.is_json() {
                true => session.out.line(&list),
                false => session.out.result(&list, names, || text(&list)),
            }
        }
        if !watch || session.timeout.is_some_and(|timeout| started.elapsed() >= timeout) {
            return Ok(OK);
        }
        let left = session.timeout.unwrap_or(Duration::MAX).saturating_sub(started.elapsed());
        sleep(WATCH_INTERVAL.min(left)).await;
    }
}

fn text(list: &FleetMembers) -> String {
    if list.members.is_empty() {
        return format!("no members found; to add one: {HOMING} fleet invite {}\n", list.fleet);
    }
    let mut table =
        Table::new(&["NAME", "NODE ID", "TAGS", "STATE", "WHERE", "JOINED", "MOVED", "VERSION"])
            .optional(&["JOINED", "MOVED", "WHERE"]);
    list.members.iter().for_each(|member| table.row(row(member)));
    let members = words::count(list.members.len() as u64, "member");
    let online = list.members.iter().filter(|member| member.online).count();
    let moves = list.members.iter().filter_map(|member| Some((member.moved?, member)));
    let last_move = moves.max_by_key(|(at, _)| *at).map(|(at, member)| {
        let name = member.membership.full_name().unwrap_or_else(|| member.node_id.fmt_short());
        format!("; last move: {name}, {}", time::ago(at))
    });
    let last_move = last_move.unwrap_or_default();
    format!("{}fleet {}: {members}, {online} online{last_move}\n", table.render(), list.fleet)
}

fn row(member: &FleetMember) -> Vec<String> {
    let membership = &member.membership;
    let state = match (member.is_self, member.online) {
        (true, _) => "this agent",
        (_, true) => "online",
        (_, false) => "offline",
    };
    let location = member.path.as_ref().map(words::path).or(member.locations.first().cloned());
    vec![
        membership.name.as_ref().map(ToString::to_string).unwrap_or_default(),
        member.node_id.fmt_short(),
        membership.tags.join(","),
        format!("{state}{}", if membership.ephemeral { ", ephemeral" } else { "" }),
        location.unwrap_or_default(),
        time::ago(membership.since),
        member.moved.map(time::ago).unwrap_or_default(),
        words::version(member.software.as_deref()),
    ]
}
