//! Chooses the fleets for which a trusted relay decides OIDC applications.

use homing_base::RelayRef;
use homing_base::fleet::{FleetId, Ledger};
use homing_home::home::Home;
use homing_streams::dialer::Dialer;

use super::authority::{Authority, KeySource};

/// The directory in a relay's home with a file of used tokens for each fleet.
const USES_DIR: &str = "oidc-tokens";

/// Lists the fleets with an issuer rule that trust this relay. `listed` is `relay.fleets`.
pub(crate) async fn authorities(
    dialer: &Dialer,
    home: &Home,
    listed: &[FleetId],
) -> Vec<Authority> {
    let Some(own) = dialer.transport.own_relay() else { return Vec::new() };
    let listed = listed.to_vec();
    let dir = home.dir().join(USES_DIR);
    let found = dialer.agent.query(move |agent| {
        let state = agent.fleet_state();
        let describe = |fleet: FleetId| {
            agent.fleet_ledger(fleet).filter(|ledger| serves(&own.public, &listed, ledger))?;
            let key = KeySource::Delegate(Box::new(state.confirmer(fleet)?.clone()));
            Some(Authority { fleet, key, uses: dir.join(fleet.to_string()) })
        };
        state.wards().filter_map(describe).collect()
    });
    found.await.unwrap_or_default()
}

/// Anyone can create a fleet that trusts an open relay, and a rule names URLs to fetch. So a relay
/// fetches only for the fleets that its operator has listed, unless only its own host can reach it.
fn serves(relay: &RelayRef, listed: &[FleetId], ledger: &Ledger) -> bool {
    if ledger.issuers().next().is_none() {
        return false;
    }
    if !listed.is_empty() {
        return listed.contains(&ledger.id());
    }
    relay.authority().starts_with("127.0.0.1:") || ledger.issuers().all(|rule| rule.keys.is_some())
}
