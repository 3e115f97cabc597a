//! Applications to the agent that counts an invitation's uses, and that agent's side of them.

use homing_types::fleet::{FleetError, FleetId, Membership};
use homing_types::{NodeId, Now, PublicKey};

use super::limits::APPLICATION_RETRY;
use super::rows::Row;
use super::wire::Exchange;
use super::{Fleet, Fleets};

impl Fleets {
    /// Lists the counters that this agent needs a link to.
    pub fn counters(&self, now: Now) -> impl Iterator<Item = NodeId> {
        self.fleets.values().flat_map(move |fleet| {
            let open = fleet.application.iter().filter(|open| open.retry.is_some());
            open.map(|open| &open.membership)
                .chain(self.uncounted_proof(now, fleet))
                .filter_map(counter_of)
        })
    }

    /// Sends the application to the counter if it is due.
    pub(super) fn apply(&mut self, now: Now, id: FleetId) {
        let Fleet { application: Some(open), directory, .. } = self.fleet_mut(id) else { return };
        if open.retry.is_none_or(|at| at > now.mono) {
            return;
        }
        let is_hopeless = matches!(
            directory.ledger.check(now.wall, &open.membership),
            Err(FleetError::Removed { .. }
                | FleetError::Revoked { .. }
                | FleetError::Closed { .. }
                | FleetError::Outdated { .. }
                | FleetError::InvitationExpired { .. })
        );
        open.retry = (!is_hopeless).then(|| now.mono.after(APPLICATION_RETRY));
        let membership = open.membership.clone();
        self.ask_counter(now, &membership);
    }

    pub(super) fn ask_counter(&mut self, now: Now, membership: &Membership) {
        let id = membership.fleet();
        match counter_of(membership) {
            Some(counter) if counter == self.me => {
                self.on_application(now, counter, id, membership.bytes())
            }
            Some(counter) if self.follows(counter, id) => {
                self.send(counter, id, Exchange::Apply(membership.bytes().to_vec().into()));
            }
            _ => {}
        }
    }

    pub(super) fn on_application(&mut self, now: Now, from: NodeId, id: FleetId, bytes: &[u8]) {
        let Ok(application) = Membership::parse(bytes) else { return };
        let fleet = &self.fleets[&id];
        // A host that was removed or revoked loses every role.
        let is_barred = fleet.directory.member(self.me).is_some_and(|own| {
            fleet.directory.ledger.check_standing(self.me, own.membership.notice()).is_err()
        });
        let is_proper = fleet.involves(self.me)
            && !is_barred
            && application.node_id() == from
            && counter_of(&application) == Some(self.me)
            && fleet.directory.ledger.check(now.wall, &application) == Err(FleetError::Uncounted);
        if !is_proper {
            return;
        }
        match self.count_use(&application).then(|| application.certify(&self.key)) {
            decision if from == self.me => self.on_decision(now, from, id, decision),
            Some(certificate) => self.send(from, id, Exchange::Certificate(certificate.into())),
            None => self.send(from, id, Exchange::UsedUp),
        }
    }

    /// Records a use if this agent is the counter, and returns whether it is within the limit.
    pub(super) fn count_use(&mut self, membership: &Membership) -> bool {
        let (id, node, invitation) =
            (membership.fleet(), membership.node_id(), membership.invitation());
        let fleet = &self.fleets[&id];
        // A confirmation does not repeat the use limit.
        let listed =
            || fleet.directory.ledger.invitation(&invitation.key)?.invitation()?.use_limit();
        let has_room = invitation.use_limit().or_else(listed).is_some_and(|limit| {
            limit.counter == self.key.public() && self.uses_of(id, invitation.key) < limit.count
        });
        if has_room && fleet.involves(self.me) && self.uses.insert((id, invitation.key, node)) {
            self.write(id, Row::Use(invitation.key, node), Some(&[1]));
        }
        self.uses.contains(&(id, invitation.key, node))
    }

    pub(super) fn uses_of(&self, id: FleetId, invitation: PublicKey) -> u32 {
        let range = (id, invitation, NodeId([0; 32]))..=(id, invitation, NodeId([0xff; 32]));
        self.uses.range(range).count().try_into().unwrap_or(u32::MAX)
    }

    pub(super) fn on_decision(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        certificate: Option<Vec<u8>>,
    ) {
        let open = self.fleets.get_mut(&id).and_then(|fleet| fleet.application.as_mut());
        let Some(open) = open.filter(|open| counter_of(&open.membership) == Some(from)) else {
            return self.on_proof_counted(now, from, id, certificate);
        };
        match certificate.map(|certificate| open.membership.accept(&self.key, certificate)) {
            Some(Ok(membership)) => self.adopt(now, membership),
            Some(Err(error)) => tracing::debug!(%error, "certificate refused"),
            None => open.retry = None,
        }
    }
}

pub(super) fn counter_of(membership: &Membership) -> Option<NodeId> {
    membership.invitation().use_limit().map(|limit| limit.counter.node_id())
}
