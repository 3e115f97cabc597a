//! Carries this agent's memberships over to a new working key.
//!
//! A thief can enrol the identity in a fleet of his own, whose members would then have access to
//! this agent. A membership of an earlier key is therefore *withheld* until the owner confirms it,
//! unless this home has been given a token of that fleet.

use homing_types::Now;
use homing_types::fleet::{FleetId, Membership};

use super::limits::WITHHELD_MAX;
use super::rows::Row;
use super::{Fleets, FleetsOutput};
use crate::io::Failure;

impl Fleets {
    /// Countersigns the stored memberships of earlier keys. Call it once, after restoring.
    pub fn take_over_stored(&mut self, now: Now) {
        let members = self.fleets.values().filter_map(|fleet| fleet.directory.member(self.me));
        let applications = self.fleets.values().filter_map(|fleet| fleet.application.as_ref());
        let own = members.map(|m| &m.membership).chain(applications.map(|a| &a.membership));
        let earlier = own.filter(|old| old.generation() < self.key.generation());
        for old in earlier.cloned().collect::<Vec<_>>() {
            let id = old.fleet();
            let is_doubtful = old.generation() < self.key.epoch() && self.recovered.contains(&id);
            if is_doubtful && !self.is_chosen(id) {
                self.forget(id);
                self.withhold(&old);
            } else {
                self.countersign(now, &old);
            }
        }
    }

    /// Handles a membership of an earlier key that a peer has returned, and that this agent lacks.
    pub(super) fn take_over_returned(&mut self, now: Now, old: &Membership) {
        self.outputs.push_back(FleetsOutput::EpochReturned(old.epoch()));
        if self.is_chosen(old.fleet()) {
            self.countersign(now, old);
        } else {
            self.withhold(old);
        }
    }

    /// Lists the memberships that wait for the owner's confirmation.
    pub fn withheld(&self) -> impl Iterator<Item = &Membership> {
        self.withheld.values()
    }

    /// Takes back a withheld membership, and returns whether there was one.
    ///
    /// # Errors
    /// Fails if this agent has too many fleets, or another one of that name.
    pub fn reclaim(&mut self, now: Now, id: FleetId) -> Result<bool, Failure> {
        let Some(old) = self.withheld.get(&id).cloned() else { return Ok(false) };
        self.check_room(id, old.fleet_name())?;
        self.countersign(now, &old);
        Ok(self.note_decision(id))
    }

    /// Notes that the owner has joined or left a fleet, and returns whether it was withheld.
    pub(super) fn note_decision(&mut self, id: FleetId) -> bool {
        if self.recovered.remove(&id) {
            self.write(id, Row::Recovered, None);
        }
        let was_withheld = self.withheld.remove(&id).is_some();
        if was_withheld {
            self.write(id, Row::Withheld, None);
        }
        was_withheld
    }

    /// Notes that only a peer's copy says that this agent is in a fleet.
    pub(super) fn note_recovery(&mut self, id: FleetId) {
        if self.key.certificate().is_some() && self.recovered.insert(id) {
            self.write(id, Row::Recovered, Some(&[1]));
        }
    }

    fn is_chosen(&self, id: FleetId) -> bool {
        self.token_relays.contains_key(&id) || self.administers(id)
    }

    fn withhold(&mut self, old: &Membership) {
        if self.withheld.len() < WITHHELD_MAX && !self.withheld.contains_key(&old.fleet()) {
            self.write(old.fleet(), Row::Withheld, Some(old.bytes()));
            self.withheld.insert(old.fleet(), old.clone());
        }
    }

    fn countersign(&mut self, now: Now, old: &Membership) {
        if let Ok(membership) = old.signed_again(&self.key) {
            self.open(old.fleet(), old.fleet_name());
            self.adopt(now, membership);
        }
    }
}
