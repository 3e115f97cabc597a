//! Chooses the fleets for which a trusted relay decides OIDC applications.

use homing_home::home::Home;
use homing_streams::dialer::Dialer;
use homing_types::RelayRef;
use homing_types::fleet::{FleetId, Ledger};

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
    relay.is_loopback() || ledger.issuers().all(|rule| rule.keys.is_some())
}

#[cfg(test)]
mod tests {
    use homing_types::fleet::limits::NEVER;
    use homing_types::fleet::{Invitation, Issuer};
    use homing_types::{IdentityKey, Wall};

    use super::*;

    fn fleet_with_rule(keys: Option<&str>) -> Ledger {
        let root = IdentityKey::from_seed([1; 32]);
        let mut ledger = Ledger::new(FleetId(root.public()), "research".parse().unwrap());
        let mut invitation = Invitation::new(IdentityKey::from_seed([2; 32]).public(), NEVER);
        invitation.lasting = Some(true);
        let claims = vec![("sub".to_owned(), "job".to_owned())];
        let mut rule = Issuer::new(invitation.key, "https://issuer.test".to_owned(), claims);
        rule.keys = keys.map(str::to_owned);
        ledger.trust_issuer(Wall(1_800_000_000_000), &root, invitation, rule).unwrap();
        ledger
    }

    #[test]
    fn a_public_relay_fetches_keys_only_for_a_listed_fleet() {
        let public: RelayRef = "https://relay.example:3340/".parse().unwrap();
        let local: RelayRef = "https://127.0.0.1:3340/".parse().unwrap();
        let fetched = fleet_with_rule(None);
        let pinned = fleet_with_rule(Some("{}"));
        let other = FleetId(IdentityKey::from_seed([3; 32]).public());
        assert!(!serves(&public, &[], &fetched));
        assert!(serves(&public, &[fetched.id()], &fetched));
        assert!(serves(&public, &[], &pinned));
        assert!(!serves(&public, &[other], &pinned));
        assert!(serves(&local, &[], &fetched));
    }
}
