//! `homing key confirm`: lists and restores what an earlier key has signed.

use clap::Args;
use homing_api::HOMING;
use homing_api::keys::{ConfirmKey, UnconfirmedStatement, WithheldMembership};
use homing_api::trust::ServiceLimits;
use homing_types::permit::describe_limits;

use crate::commands::Outcome;
use crate::output;
use crate::render::{Table, words};
use crate::session::Session;

#[derive(Debug, Args)]
pub(crate) struct ConfirmArgs {
    /// The peers and fleets to confirm, by name or ID [default: only list them]
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// Confirm everything that is waiting, including anything that a thief has signed
    #[arg(long, conflicts_with = "names")]
    all: bool,
}

pub(super) async fn run(session: &Session, args: ConfirmArgs) -> Outcome {
    session.check_identity().await?;
    warn_of_old_key(session).await;
    if args.names.is_empty() && !args.all {
        return list(session).await;
    }
    let mut request = ConfirmKey::default();
    (request.names, request.all) = (args.names, args.all);
    let done = session.client()?.confirm_key(&request).await?;
    let head = if done.changed { "reinstated:" } else { "nothing is waiting to be reinstated" };
    let text = || {
        format!(
            "{} {head}\n{}",
            session.out.mark(done.changed),
            tables(&done.statements, &done.fleets)
        )
    };
    session.finish(&done, || ids(&done.statements, &done.fleets), text)
}

/// Warns while the daemon has the earlier key, whose grants are in force and therefore not listed.
async fn warn_of_old_key(session: &Session) {
    if let (Ok(key), Ok(path)) = (super::own(session).await, session.identity_file().await)
        && super::needs_restart(session, &key, &path).await
    {
        output::inform(&format!(
            "warning: the daemon still uses the old key and its grants; run: {HOMING} restart"
        ));
    }
}

async fn list(session: &Session) -> Outcome {
    let status = session.client()?.key_status().await?;
    let (statements, fleets) = (&status.statements, &status.fleets);
    session.finish(
        &status,
        || ids(statements, fleets),
        || {
            if statements.is_empty() && fleets.is_empty() {
                return "nothing is waiting to be reinstated\n".to_owned();
            }
            let mut text = tables(statements, fleets)
                + "\nA thief can choose names and dates, so compare the IDs.\n";
            for (applies, aim, command) in [
                (true, "keep an entry", "key confirm ID"),
                (statements.iter().any(is_consent), "drop a grant", "trust revoke ID"),
                (!statements.iter().all(is_consent), "drop a refusal", "trust reset ID"),
                (!fleets.is_empty(), "drop a fleet", "fleet leave ID"),
            ] {
                text.extend(applies.then(|| format!("To {aim}: {HOMING} {command}\n")));
            }
            text
        },
    )
}

fn ids(statements: &[UnconfirmedStatement], fleets: &[WithheldMembership]) -> Vec<String> {
    let peers = statements.iter().map(|it| it.peer.node_id.to_string());
    peers.chain(fleets.iter().map(|fleet| fleet.id.clone())).collect()
}

fn is_consent(entry: &UnconfirmedStatement) -> bool {
    matches!(entry.statement.kind.as_str(), "request" | "grant")
}

fn tables(statements: &[UnconfirmedStatement], fleets: &[WithheldMembership]) -> String {
    let peers = Table::of(statements)
        .column("PEER", |it| it.peer.label())
        .column("ID", |it| it.peer.node_id.fmt_short())
        .column("KIND", |it| if is_consent(it) { "grant" } else { "refusal" })
        .list("ALLOWS", |it| is_consent(it).then(|| words::scope(it.statement.services.as_deref())))
        .column("SIGNED", |it| it.statement.issued)
        .column("EXPIRES", |it| it.statement.expires.map_or("never".to_owned(), words::left))
        .notes(|it| {
            (!it.limits.is_empty()).then(|| {
                format!("limited: {}", describe_limits(&ServiceLimits::by_service(&it.limits)))
            })
        })
        .notes(|it| it.require.as_ref().map(|evidence| format!("requires: {evidence}")))
        .notes(|it| it.within_policy.then(|| "only within a fleet's policy".to_owned()));
    let fleets = Table::of(fleets)
        .column("FLEET", |it| &it.fleet)
        .column("ID", |it| it.id.chars().take(10).collect::<String>())
        .list("TAGS", |it| &it.tags)
        .column("SINCE", |it| it.since);
    peers.render_or("") + &fleets.render_or("")
}
