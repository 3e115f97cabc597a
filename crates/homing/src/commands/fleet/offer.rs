//! `homing fleet offer`, and what a join says about this agent's own services.

use std::time::Duration;

use homing_api::documents::{JoinedFleet, OfferRequest, Opening};
use homing_api::{Client, HOMING};
use homing_types::fleet::FleetId;
use homing_types::{Name, Service};

use super::Context;
use crate::commands::plan::{self, PlanFlags};
use crate::commands::{OK, Outcome, trust};
use crate::output;
use crate::session::Session;

pub(super) async fn run(
    context: &Context<'_>,
    services: Vec<Service>,
    flags: &PlanFlags,
) -> Outcome {
    let session = context.session;
    let services = (!services.is_empty()).then_some(services);
    let offer = async |apply| {
        let (fleet, services) = (context.fleet.clone(), services.clone());
        session.client()?.fleet_offer(&OfferRequest { fleet, services, apply }).await
    };
    let Some(offer) = flags.carry_out(session, offer).await? else { return Ok(OK) };

    plan::remark(session, offer.plan.as_ref());
    trust::report_at_join(session, &offer.fleet).await?;
    let open = offer.opens.iter().flatten().flat_map(|opening| &opening.services);
    let names = || open.map(Service::to_string).collect();
    session.finish(&offer, names, || {
        let head = services.as_ref().map(|services| {
            let (mark, services) =
                (session.out.mark(offer.changed), crate::render::listed(services));
            format!("{mark} offered to fleet {}: {services}\n", offer.fleet)
        });
        head.unwrap_or_default() + &describe(&offer.fleet, offer.opens.as_deref())
    })
}

/// Adds what is open to a fleet. The join stands even if the daemon is stopped.
pub(crate) async fn with_openings(session: &Session, joined: JoinedFleet) -> JoinedFleet {
    let request = OfferRequest { fleet: Some(joined.fleet.id.clone()), ..Default::default() };
    let offer = async { session.client()?.fleet_offer(&request).await }.await;
    JoinedFleet { opens: offer.ok().and_then(|offer| offer.opens), ..joined }
}

/// Says what a join has opened, and how to close it.
pub(crate) fn after_join(JoinedFleet { fleet, opens, .. }: &JoinedFleet) -> String {
    let text = describe(&fleet.name, opens.as_deref());
    let is_limited = fleet.membership.as_ref().is_some_and(|own| own.may_offer.is_some());
    if is_limited || opens.as_ref().is_some_and(|all| all.iter().all(|it| it.services.is_empty())) {
        return text;
    }
    format!("{text}to open nothing: {HOMING} fleet offer none --fleet {}\n", fleet.name)
}

/// Says what a daemon in the foreground opens to a fleet, once the policy has arrived.
pub(crate) async fn report_when_known(client: &Client, fleet: FleetId) {
    let request = OfferRequest { fleet: Some(fleet.to_string()), ..Default::default() };
    // The pauses double, so a relay that is down for a day costs a few requests.
    for pause in (0..17).map(|round| Duration::from_secs(1 << round)) {
        tokio::time::sleep(pause).await;
        if let Ok(offer) = client.fleet_offer(&request).await
            && offer.opens.is_some()
        {
            return output::inform(describe(&offer.fleet, offer.opens.as_deref()).trim_end());
        }
    }
}

fn describe(fleet: &Name, opens: Option<&[Opening]>) -> String {
    if opens.is_none() {
        return format!(
            "the policy of fleet {fleet} will decide who can use this agent's services\n"
        );
    }
    Opening::lines(opens, &format!("fleet {fleet}")).join("\n") + "\n"
}
