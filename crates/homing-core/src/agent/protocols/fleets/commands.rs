//! Carries out the commands that join, leave, change or list a fleet.

use homing_types::fleet::{Ledger, Notice};

use super::FleetState;
use crate::agent::change::Change;
use crate::agent::context::{Context, Part};
use crate::fleets::Fleets;
use crate::fleets::limits::STARTUP;
use crate::io::{Answer, Failure, FleetCommand, RequestId};

impl Context<'_, FleetState> {
    pub(crate) fn on_command(&mut self, request: RequestId, command: FleetCommand) {
        let (now, active, name) = (self.now, self.check_active(), self.settings.name.clone());
        if matches!(command, FleetCommand::Publish(_) | FleetCommand::PassOn(_)) {
            self.note_news();
        }

        let FleetState { machine, startup_ends, .. } = self.own();
        let changed = match command {
            FleetCommand::Join { token, ephemeral, default_name } => {
                machine.set_default_name(default_name.filter(|_| name.is_none()));
                *startup_ends = now.mono.after(STARTUP);
                active.and_then(|()| machine.join(now, &token, name, ephemeral))
            }
            FleetCommand::Offer(fleet, offer) => {
                active.map(|()| machine.set_offer(now, fleet, offer))
            }
            FleetCommand::Leave(fleet) => active.map(|()| machine.leave(fleet)),
            FleetCommand::Reclaim(fleet) => active.and_then(|()| machine.reclaim(now, fleet)),
            FleetCommand::Publish(notices) => active.and_then(|()| self.publish(notices)),
            FleetCommand::ShowKey(fleet, proof) => {
                machine.show_key(fleet, proof);
                Ok(false)
            }
            FleetCommand::PassOn(notices) => {
                let passed = active.map(|()| machine.pass_on(now, notices));
                self.emit(Change::LedgersCompared);
                passed
            }
            FleetCommand::DeclareComplete(fleet) => {
                active.map(|()| machine.declare_complete(now, fleet))
            }
            FleetCommand::Announcement(fleet, notices) => {
                Ok(machine.hear_announcement(now, fleet, notices))
            }
            FleetCommand::Confirm(notices) => active.map(|()| machine.confirm(now, notices)),
            FleetCommand::Roster { fleet, after } => match machine.list(now, request, fleet, after)
            {
                Ok(()) => return self.pump(),
                Err(failure) => Err(failure),
            },
            FleetCommand::ExposedPorts(ports) => {
                machine.set_exposed_ports(ports);
                Ok(false)
            }
            FleetCommand::InUse { peers, silent } => {
                self.set_in_use(peers.into_iter().collect(), silent.into_iter().collect());
                Ok(false)
            }
        };

        self.tick();
        self.finish(request, changed.map(|changed| Answer::Done { changed }));
    }

    /// Publishes notices, and has the relays that they add told about the fleet.
    fn publish(&mut self, notices: Vec<Notice>) -> Result<bool, Failure> {
        let (now, id) = (self.now, notices.first().map(Notice::fleet));
        let machine = &mut self.own().machine;
        let listed =
            |machine: &Fleets| id.and_then(|id| machine.ledger(id)).map_or_default(Ledger::relays);
        let before = listed(machine);
        let changed = machine.publish(now, notices)?;
        let added = listed(machine).into_iter().filter(|relay| !before.contains(relay));
        for (id, relay) in added.filter_map(|relay| Some((id?, relay))) {
            self.emit(Change::RelayListed(id, relay));
        }
        Ok(changed)
    }
}
