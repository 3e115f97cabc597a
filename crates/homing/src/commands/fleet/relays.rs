//! `homing fleet relay`: shows and changes a fleet's list of relays.

use homing_api::fleet_relays::{AddFleetRelay, RemoveFleetRelay};
use homing_api::{ApiError, HOMING};
use homing_home::reminder;
use homing_types::{Name, RelayRef};

use super::Context;
use super::args::RelayCommand;
use super::report::report;
use crate::commands::{OK, Outcome};
use crate::render::{Table, words};

pub(super) async fn run(context: &Context<'_>, command: RelayCommand) -> Outcome {
    let fleet = context.fleet.clone();
    match command {
        RelayCommand::List(_) => return list(context).await,
        RelayCommand::Add { relay, no_check, plan } => {
            let label = relay.authority().to_owned();
            let listed = context.admin.relays(fleet.as_deref()).await?.relays;
            let old = listed.into_iter().find(|old| old.label == label && old.relay != relay);
            let add = async |apply| {
                let (fleet, relay) = (fleet.clone(), relay.clone());
                context.admin.add_relay(&AddFleetRelay { fleet, relay, no_check, apply }).await
            };
            let Some(change) = plan.carry_out(context.session, add).await? else { return Ok(OK) };

            let what = match (change.changed, &old) {
                (false, _) => "already has relay",
                (true, None) => "added relay",
                (true, Some(_)) => "replaced the URL of relay",
            };
            report(context, &change, &format!("{what} {label}"));
            if change.changed {
                advise_after_adding(context, &change.fleet, &label, old.is_some()).await?;
            }
        }
        RelayCommand::Trust { relay, plan } => {
            let (fleet, relay) = (fleet.as_deref(), relay.as_deref());
            let trust = async |apply| context.admin.trust_relays(fleet, relay, &apply).await;
            let Some((change, relays)) = plan.carry_out(context.session, trust).await? else {
                return Ok(OK);
            };
            let names: Vec<_> = relays.iter().map(RelayRef::authority).collect();
            let verb = if names.len() == 1 { "looks" } else { "look" };
            report(
                context,
                &change,
                &format!("relay {} {verb} after the fleet", names.join(" and ")),
            );
        }
        RelayCommand::Complete(plan) => {
            let declare =
                async |apply| context.admin.declare_complete(fleet.as_deref(), &apply).await;
            let Some(change) = plan.carry_out(context.session, declare).await? else {
                return Ok(OK);
            };
            report(context, &change, "the list of members counts as complete");
        }
        RelayCommand::Remove { relay, plan } => {
            let remove = async |apply| {
                let (fleet, relay) = (fleet.clone(), relay.clone());
                context.admin.remove_relay(&RemoveFleetRelay { fleet, relay, apply }).await
            };
            let Some(change) = plan.carry_out(context.session, remove).await? else {
                return Ok(OK);
            };
            report(context, &change, &format!("removed relay {relay}"));
        }
    }
    Ok(OK)
}

async fn advise_after_adding(
    context: &Context<'_>,
    fleet: &Name,
    label: &str,
    is_replacement: bool,
) -> Result<(), ApiError> {
    let ledger = context.admin.ledger(Some(fleet.as_str())).await?;
    if ledger.trusted_relays().next().is_some() {
        let purpose = if is_replacement {
            "If it has a new key too, trust it again"
        } else {
            "To let it confirm members too"
        };
        context.advise(&format!("{purpose}: {HOMING} fleet relay trust {label}"));
    }
    // A restored backup learns a new certificate from the relay, but not a new address.
    if !is_replacement {
        reminder::note_new_relay(&context.session.home, fleet.as_str());
        context.advise(&format!(
            "Earlier backups lack this URL, so update yours: {HOMING} key backup ~/keys.json"
        ));
    }
    Ok(())
}

async fn list(context: &Context<'_>) -> Outcome {
    let list = context.admin.relays(context.fleet.as_deref()).await?;
    if !list.signed && !list.relays.is_empty() {
        context.advise(&format!(
            "note: fleet {} has no signed list, so these are this agent's relays; to sign one: \
             {HOMING} fleet relay add URL",
            list.fleet
        ));
    }
    let urls = || list.relays.iter().map(|relay| relay.relay.to_string()).collect();
    context.session.finish(&list, urls, || {
        Table::of(&list.relays)
            .column("RELAY", |r| &r.label)
            .column("STATE", |r| &r.state)
            .list("RTT", |r| r.latency_ms.map(words::millis))
            .notes(|r| r.error.clone())
            .render_or(&format!("no relays yet; to add one: {HOMING} fleet relay add URL\n"))
    })
}
