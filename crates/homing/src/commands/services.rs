//! `homing services`: the fleet's services, with their replicas and health.

use std::collections::BTreeMap;

use clap::Args;
use homing_api::documents::Share;
use homing_api::fleet_services::{FleetService, FleetServices};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_types::Service;
use serde::Serialize;

use super::Outcome;
use crate::render::words::abridged;
use crate::render::{Table, listed};
use crate::session::{Session, outdated_daemon};

/// The members that a row names. `services SERVICE` lists them all.
const MEMBERS_SHOWN_MAX: usize = 2;

/// List the fleet's services with their replicas and health, and the borrowed ones
#[derive(Debug, Args)]
#[command(after_help = help_text!("services"))]
pub(crate) struct ServicesArgs {
    /// List the replicas of this service
    service: Option<Service>,
    /// List only this fleet [default: all of this agent's fleets]
    #[arg(long, value_name = "FLEET")]
    fleet: Option<String>,
}

#[derive(Serialize)]
struct Listing<'a> {
    #[serde(flatten)]
    fleets: &'a FleetServices,
    #[serde(skip_serializing_if = "<[Share]>::is_empty")]
    borrowed: &'a [Share],
}

pub(crate) async fn run(session: &Session, args: &ServicesArgs) -> Outcome {
    let borrowed = borrowed(session, args).await?;
    let mut list = match session.client()?.fleet_services(args.fleet.as_deref()).await {
        // A borrower needs no fleet.
        Err(error) if error.code == Code::NotFound && !borrowed.is_empty() => {
            FleetServices { schema: Schema::new(), services: Vec::new(), complete: true }
        }
        Err(error) if error.code == Code::NotFound && args.fleet.is_none() => {
            return Err(ApiError { message: "no other agent's service is open here".into(), ..error }
                .why("this agent is in no fleet, and has borrowed no such service, or the share has ended"));
        }
        list => list?,
    };

    if list.services.is_empty() {
        super::info::warn_if_no_member(session).await;
    }
    list.services.retain(|row| args.service.as_ref().is_none_or(|it| *it == row.service));
    let is_empty = list.services.is_empty() && borrowed.is_empty();
    super::fleet::members::check_complete(session, list.complete, is_empty).await?;

    let text = match &args.service {
        Some(wanted) if is_empty => {
            return Err(ApiError::new(Code::NoSuchService, format!("no member lists {wanted}"))
                .hint(format!("{HOMING} services")));
        }
        _ if list.services.is_empty() && !is_empty => String::new(),
        Some(_) => replicas(&list),
        None => overview(&list),
    };

    let all = Listing { fleets: &list, borrowed: &borrowed };
    let names = || if args.service.is_some() { all.hosts() } else { all.services() };
    session.finish(&all, names, || super::share::with_borrowed(text, &borrowed))
}

async fn borrowed(session: &Session, args: &ServicesArgs) -> Result<Vec<Share>, ApiError> {
    let mut all = match session.client()?.shares().await {
        Err(error) if outdated_daemon(&error).is_some() => Vec::new(),
        shares => shares?.borrowed,
    };
    all.retain(|it| args.fleet.is_none() && args.service.as_ref().is_none_or(|s| *s == it.service));
    Ok(all)
}

impl Listing<'_> {
    fn services(&self) -> Vec<String> {
        let own = self.fleets.services.iter().map(|row| &row.service);
        let all = own.chain(self.borrowed.iter().map(|share| &share.service));
        let mut names: Vec<_> = all.map(ToString::to_string).collect();
        names.dedup();
        names
    }

    fn hosts(&self) -> Vec<String> {
        let members = self.fleets.services.iter().flat_map(|row| &row.replicas);
        let lenders = self.borrowed.iter().filter_map(|share| Some(share.peer.as_ref()?.node_id));
        members.map(|replica| replica.node_id).chain(lenders).map(|id| id.to_string()).collect()
    }
}

fn overview(list: &FleetServices) -> String {
    let none =
        format!("no member lists a service; to offer one: {HOMING} expose 8080 --name web\n");
    Table::of(&list.services)
        .column("SERVICE", |row| &row.service)
        .column("FLEET", |row| &row.fleet)
        .list("MEMBERS", members)
        .column("TAGS", |row| row.tags.join(","))
        .column("READY", |row| format!("{}/{}", row.ready, row.replicas.len()))
        .column("NOT READY", not_ready)
        .optional(&["FLEET"])
        .render_or(&none)
}

fn members(row: &FleetService) -> Vec<String> {
    let names =
        row.replicas.iter().map(|it| it.name.clone().unwrap_or_else(|| it.node_id.fmt_short()));
    abridged(names, MEMBERS_SHOWN_MAX)
}

/// Counts the replicas that take no calls, as in `1 draining, 2 offline`.
fn not_ready(row: &FleetService) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for replica in row.replicas.iter().filter(|replica| replica.health != "ready") {
        *counts.entry(&replica.health).or_default() += 1;
    }
    listed(counts.into_iter().map(|(health, count)| format!("{count} {}", words(health))))
}

fn replicas(list: &FleetServices) -> String {
    let rows = list.services.iter().flat_map(|row| row.replicas.iter().map(|r| (&row.fleet, r)));
    let rows: Vec<_> = rows.collect();
    Table::of(&rows)
        .list("NAME", |(_, replica)| &replica.name)
        .column("NODE ID", |(_, replica)| replica.node_id.fmt_short())
        .column("FLEET", |(fleet, _)| fleet)
        .column("TAGS", |(_, replica)| replica.tags.join(","))
        .column("HEALTH", |(_, replica)| {
            words(&replica.health) + if replica.is_self { " (this agent)" } else { "" }
        })
        .optional(&["FLEET", "TAGS"])
        .render()
}

fn words(health: &str) -> String {
    health.replace('_', " ")
}
