//! Says where `--hostname`, or the name of the machine, has not become the agent's name in a fleet.

use std::time::Duration;

use homing_api::documents::FleetQuery;
use homing_api::fleets::Fleet;
use homing_api::{ApiError, HOMING};
use homing_home::machine;
use homing_types::Name;
use tokio::time::Instant;

use crate::session::Session;

/// How long a fleet may take to say whether the name is free.
const PATIENCE: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until every fleet has the name, or says why one does not.
pub(crate) async fn obstacle(session: &Session, wanted: &Name) -> Result<Option<String>, ApiError> {
    let (client, deadline) = (session.client()?, Instant::now() + PATIENCE);
    loop {
        let fleets = client.fleets(&FleetQuery::BRIEF).await?.fleets;
        let health = client.info().await?.health;
        let behind = fleets.into_iter().find(|fleet| match fleet.state.as_str() {
            "member" => {
                fleet.membership.as_ref().is_some_and(|own| own.name.as_ref() != Some(wanted))
            }
            // It shows no name, and may be a standby that claims the wanted one already.
            "replaced" => health
                .iter()
                .any(|item| matches!(item.code.as_str(), "hostname_pending" | "hostname_unused")),
            _ => false,
        });
        let Some(fleet) = behind else { return Ok(None) };

        // More waiting does not help once the daemon has reported why the name is not used.
        if let Some(item) = health.iter().find(|item| item.code == "hostname_unused") {
            return Ok(Some(format!("{}: {}", item.title, item.text)));
        }
        if Instant::now() >= deadline {
            return Ok(Some(format!(
                "fleet {} has not answered; this agent asks for the name {wanted} when it does",
                fleet.name
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Explains a name that consists of the machine's and the start of the node ID.
pub(crate) async fn note_suffix(session: &Session, fleet: &Fleet) -> Result<(), ApiError> {
    let name = fleet.membership.as_ref().and_then(|own| own.name.as_ref());
    if let Some((host, suffix)) = name.and_then(|name| name.as_str().rsplit_once('-'))
        && machine::name().is_some_and(|it| it.as_str() == host)
        && format!("{:.4}", session.client()?.info().await?.node_id.fmt_short()) == suffix
    {
        session.out.advise(&format!(
            "note: another member had the name {host}; to replace it, or to choose another name: \
             {HOMING} restart --hostname NAME"
        ));
    }
    Ok(())
}
