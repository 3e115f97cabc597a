//! Keeps a short name, such as `worker`, in the fleet where this agent first used it.
//!
//! A script that calls `worker` means one fleet's. If that member is renamed, or this agent leaves the
//! fleet, the same words must not send their data to the `worker` of another owner.

use homing_types::fleet::{FleetId, MemberName};
use homing_types::{Name, NodeId, Now, Wall, cbor};
use minicbor::{Decode, Encode};

use super::Fleets;
use super::limits::SHORT_NAMES_MAX;
use super::rows::Row;

/// The first use of a short name.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(super) struct ShortName {
    #[n(1)]
    pub name: Name,
    /// The fleet under which it is stored.
    #[n(2)]
    id: FleetId,
    /// That fleet's name, which a fleet that is created again has too.
    #[n(3)]
    fleet: Name,
    /// The member that it led to.
    #[n(4)]
    pub holder: NodeId,
    #[n(5)]
    used: Wall,
}

impl Fleets {
    /// Returns the name of the fleet in which a short name was first used.
    pub(crate) fn fleet_of_short_name(&self, name: &Name) -> Option<&Name> {
        self.short_names.get(name).map(|it| &it.fleet)
    }

    pub(crate) fn remember_short_name(&mut self, now: Now, meant: &MemberName, holder: NodeId) {
        let Some(id) = self.ids(Some(&meant.fleet)).next() else { return };
        if self.short_names.contains_key(&meant.member) {
            return;
        }

        if self.short_names.len() >= SHORT_NAMES_MAX
            && let Some(oldest) = self.short_names.values().min_by_key(|it| it.used)
        {
            self.forget_short_name(&oldest.name.clone());
        }

        let MemberName { member: name, fleet } = meant.clone();
        let first_use = ShortName { name: name.clone(), id, fleet, holder, used: now.wall };
        self.write(id, Row::short_name(&name), Some(&cbor::encode(&first_use)));
        self.short_names.insert(name, first_use);
    }

    pub(crate) fn forget_short_name(&mut self, name: &Name) {
        if let Some(first_use) = self.short_names.remove(name) {
            self.write(first_use.id, Row::short_name(name), None);
        }
    }
}
