//! Chooses the proof of membership for each relay that asks for one.

use std::collections::BTreeMap;

use homing_types::RelayRef;
use homing_types::fleet::FleetId;
use parking_lot::Mutex;
use tokio::sync::watch;

/// This agent's encoded proofs; see `homing_fleet::fleet_pass`.
pub(crate) struct FleetPasses {
    available: watch::Sender<Vec<(FleetId, String)>>,
    chosen: Mutex<BTreeMap<RelayRef, String>>,
}

impl FleetPasses {
    pub(crate) fn new(chosen: BTreeMap<RelayRef, String>) -> Self {
        Self { available: watch::Sender::default(), chosen: Mutex::new(chosen) }
    }

    pub(crate) fn set(&self, passes: Vec<(FleetId, String)>) {
        self.available.send_if_modified(|old| std::mem::replace(old, passes) != *old);
    }

    /// Chooses the proof for a fleet listed in `denial`.
    pub(crate) fn choose(&self, relay: &RelayRef, denial: &str) {
        let available = self.available.borrow();
        let wanted = available.iter().find(|(fleet, _)| denial.contains(&fleet.to_string()));
        let mut chosen = self.chosen.lock();
        match wanted {
            Some((_, pass)) => chosen.insert(relay.clone(), pass.clone()),
            // The relay asks for none of these fleets, so it is shown no proof.
            None => chosen.remove(relay),
        };
    }

    /// Wakes when the proofs have changed.
    pub(crate) fn changes(&self) -> watch::Receiver<Vec<(FleetId, String)>> {
        self.available.subscribe()
    }

    /// Appends the chosen proof, if any, to a door's pass.
    pub(crate) fn extend(&self, relay: &RelayRef, pass: Option<&str>) -> Option<String> {
        let chosen = self.chosen.lock();
        Some(format!("{}{}", pass?, chosen.get(relay).map_or("", String::as_str)))
    }
}
