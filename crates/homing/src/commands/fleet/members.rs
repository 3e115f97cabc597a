//! `homing fleet members` and `homing status --fleet`.

use std::iter::once;
use std::time::Duration;

use homing_api::documents::FleetQuery;
use homing_api::documents::{FleetMember, FleetMembers};
use homing_api::fleets::Membership;
use homing_api::peers::Presence;
use homing_api::trust::TrustState;
use homing_api::{ApiError, Code, HOMING};
use homing_fleet::startup;
use homing_home::identity_file;
use homing_types::fleet::ADMIN_TAG;
use homing_types::fleet::limits::NEVER;

use super::Context;
use crate::commands::{OK, Outcome, public, status};
use crate::output;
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
        retain_tagged(&mut list, tags);
        Ok(list)
    };
    let show = |list: &FleetMembers| print(session, list);
    if watch {
        let signature = |list: &FleetMembers| -> Vec<_> {
            list.members.iter().map(|m| (m.node_id, state(m), m.moved, m.confirmed)).collect()
        };
        return status::watch(session, WATCH_INTERVAL, fetch, signature, show).await;
    }
    let list = fetch().await?;
    check_complete(session, list.complete, list.members.is_empty()).await?;
    show(&list);
    Ok(OK)
}

/// Lists the members once. A key holder without a daemon asks the relays.
pub(super) async fn list(context: &Context<'_>, tags: &[String]) -> Outcome {
    let fleet = context.fleet.as_deref();
    let mut list = match context.daemon {
        Some(client) => client.fleet_members(fleet).await?,
        None => context.admin.member_list(fleet).await?,
    };
    let is_missing = context.daemon.is_some() && !list.members.iter().any(|it| it.is_self);
    retain_tagged(&mut list, tags);
    check_complete(context.session, list.complete, list.members.is_empty()).await?;
    print(context.session, &list);
    if is_missing && list.complete && may_have_lost_membership(context).await {
        context.advise(&format!(
            "note: this agent has the fleet key, but is not a member. To join: {HOMING} fleet \
             invite {} --tag {ADMIN_TAG} | {HOMING} fleet join -",
            list.fleet
        ));
    }
    Ok(OK)
}

/// Warns of a list that the fleet has not confirmed. An empty one fails, because it would say "none".
pub(crate) async fn check_complete(
    session: &Session,
    is_complete: bool,
    is_empty: bool,
) -> Result<(), ApiError> {
    // A key holder can list the members without a daemon.
    if is_complete || is_hub(session).await.unwrap_or(false) {
        return Ok(());
    }
    if is_empty {
        return Err(ApiError::new(Code::NoRoute, "cannot tell who is in the fleet")
            .why("no relay or administrator has given the whole list")
            .hint(format!("see why, then retry: {HOMING} status")));
    }
    output::inform(
        "note: no relay or member gave the whole list, so some may be missing, or run although \
         they are shown as offline",
    );
    Ok(())
}

/// Returns whether this agent has nobody to ask, because members join through it and not a relay.
async fn is_hub(session: &Session) -> Result<bool, ApiError> {
    let client = session.client()?;
    let info = client.info().await?;
    let has_relay =
        !info.relays.is_empty() && info.serving_relay.is_none() && public::code(&info).is_none();
    Ok(!has_relay
        && client.fleets(&FleetQuery::BRIEF).await?.fleets.iter().all(|fleet| fleet.can_sign))
}

/// Returns whether this agent may be the fleet's creator, whose membership no backup holds and no
/// token brings back. It could also be another machine with the key, so it does not join by itself.
async fn may_have_lost_membership(context: &Context<'_>) -> bool {
    let Ok(ledger) = context.admin.ledger(context.fleet.as_deref()).await else { return false };
    let key = identity_file::load(&context.admin.keyring().key_file(ledger.name()));
    context.has_own_keys
        && key.is_ok_and(|key| key.public() == ledger.root())
        && ledger.invitations().any(|(_, it)| it.tags.iter().any(|tag| tag.as_str() == ADMIN_TAG))
        && !startup::has_left_fleet(&context.session.home, ledger.id())
}

fn retain_tagged(list: &mut FleetMembers, tags: &[String]) {
    for wanted in tags.iter().map(|tag| tag.trim_start_matches("tag:").to_ascii_lowercase()) {
        list.members.retain(|member| member.membership.tags.contains(&wanted));
    }
}

fn print(session: &Session, list: &FleetMembers) {
    let names = || list.members.iter().map(|member| member.node_id.to_string()).collect();
    session.out.result(list, names, || text(list));
}

fn text(list: &FleetMembers) -> String {
    if list.members.is_empty() && !list.complete {
        return "no members are known here, and no other node has answered\n".to_owned();
    }
    if list.members.is_empty() {
        return format!("no members found; to add one: {HOMING} fleet invite {}\n", list.fleet);
    }

    let table = Table::of(&list.members)
        .list("NAME", |member| &member.membership.name)
        .column("NODE ID", |member| member.node_id.fmt_short())
        .column("TAGS", |member| member.membership.tags.join(","))
        .list("STATE", |member| {
            once(state(member)).chain(member.membership.ephemeral.then_some("ephemeral"))
        })
        .list("WHERE", whereabouts)
        .column("JOINED", |member| words::ago(member.membership.since))
        .list("RESTARTED", |member| member.moved.map(words::ago))
        .column("STAYS", stays)
        .list("VERSION", |member| member.software.as_deref().map(words::version))
        .optional(&["JOINED", "RESTARTED", "WHERE", "STAYS", "VERSION"]);

    let (ended, present): (Vec<_>, Vec<_>) =
        list.members.iter().partition(|member| member.has_dropped_out());
    let members = words::count(present.len(), "member");
    let online = present.iter().filter(|member| member.online).count();
    let moves = list.members.iter().filter_map(|member| Some((member.moved?, member)));
    let last_move = moves.max_by_key(|(at, _)| *at).map(|(at, member)| {
        let name = member.membership.full_name().unwrap_or_else(|| member.node_id.fmt_short());
        format!("; last restart: {name}, {}", words::ago(at))
    });
    let last_move = last_move.unwrap_or_default();
    let unconfirmed = match present.iter().filter(|member| member.confirmed == Some(false)).count()
    {
        0 => String::new(),
        count => format!(", {count} unconfirmed"),
    };
    let ended = match ended.len() {
        0 => String::new(),
        count => format!("; {count} expired"),
    };

    let (table, fleet) = (table.render(), &list.fleet);
    format!("{table}fleet {fleet}: {members}, {online} online{unconfirmed}{ended}{last_move}\n")
}

fn whereabouts(member: &FleetMember) -> Option<String> {
    let seen = member
        .last_seen
        .filter(|_| !member.online)
        .map(|at| format!("last seen {}", words::ago(at)));
    member.path.as_ref().map(words::path).or(seen).or(member.locations.first().cloned())
}

fn stays(member: &FleetMember) -> String {
    if member.has_dropped_out() {
        return format!("ended {}", words::ago(member.membership.renewable_until));
    }
    duration(&member.membership, member.confirmed)
}

/// Says how long a membership lasts, given what [`FleetMember::confirmed`] says of it.
pub(super) fn duration(membership: &Membership, confirmed: Option<bool>) -> String {
    let end = membership.renewable_until;
    match confirmed {
        // An ephemeral member's confirmation ends unless a signer renews it.
        Some(true) if membership.ephemeral => words::left(end),
        _ if end.0 >= NEVER || confirmed == Some(true) => "until removed".to_owned(),
        Some(_) => format!("unconfirmed, {}", words::left(end)),
        None => words::left(end),
    }
}

fn state(member: &FleetMember) -> &'static str {
    if member.has_dropped_out() {
        return "expired";
    }
    if member.retired {
        return "retired";
    }
    if member.draining {
        return "draining";
    }
    let presence = Presence::of(member.path.as_ref(), member.online, TrustState::Mutual);
    if member.is_self { "this agent" } else { words::presence(presence) }
}
