//! Disconnects the clients that are no longer members of a fleet that the relay admits.
//!
//! Removals and revocations change a ledger, so all clients are checked when one has changed.
//! Expiry changes nothing, so they are also checked regularly, less often the more there are.

use std::time::Duration;

use homing_api::ApiError;
use homing_types::NodeId;
use homing_types::fleet::{Ledger, NoticeId};
use iroh_relay::server::clients::Clients;

use crate::access::Gate;
use crate::fleet_access::FleetAccess;

/// How often the ledgers are compared.
const LEDGER_PERIOD: Duration = Duration::from_secs(2);
/// The time between regular checks, for each client and at most.
const PAUSE_PER_CLIENT: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The clients that one query checks, so that the agent can do other work in between.
const BATCH: usize = 128;

/// Runs until the agent stops.
pub(crate) async fn disconnect(gate: Gate, clients: Clients, access: FleetAccess) {
    let (mut known, mut checked) = (Vec::new(), access.agent.now().mono);
    while let Ok(digests) = digests(&access).await {
        let (now, pause) = (access.agent.now().mono, PAUSE_PER_CLIENT * gate.count() as u32);
        if digests != known || now.since(checked) >= pause.min(PAUSE_MAX) {
            (known, checked) = (digests, now);
            for holders in gate.holders().chunks(BATCH) {
                for holder in unknown(&access, holders.to_vec()).await.unwrap_or_default() {
                    for endpoint in gate.denied_endpoints(holder).await {
                        clients.disconnect(endpoint, None);
                    }
                }
            }
        }
        tokio::time::sleep(LEDGER_PERIOD).await;
    }
}

async fn digests(access: &FleetAccess) -> Result<Vec<Option<NoticeId>>, ApiError> {
    let fleets = access.fleets.clone();
    let digests = access.agent.query(move |agent| {
        fleets.iter().map(|fleet| agent.fleet_ledger(*fleet).map(Ledger::digest)).collect()
    });
    digests.await
}

/// Returns those that the agent does not know as members. Only their proofs need another look.
async fn unknown(access: &FleetAccess, mut holders: Vec<NodeId>) -> Result<Vec<NodeId>, ApiError> {
    let (now, fleets) = (access.agent.now(), access.fleets.clone());
    let unknown = access.agent.query(move |agent| {
        holders.retain(|holder| !fleets.iter().any(|fleet| agent.can_return(now, *fleet, *holder)));
        holders
    });
    unknown.await
}
