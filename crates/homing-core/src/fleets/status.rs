//! Decides whether a member is running and takes calls. Names and replicas follow that.
//!
//! | source, best first | used by |
//! |---|---|
//! | the member itself, on a link that answers | every node |
//! | a carrier that has the link | carriers |
//! | a carrier that is a seed | members |
//! | none | a member presumes that it runs, and a carrier that it does not |
//!
//! A host that vanishes closes no link, and an idle link is rarely probed. So a caller that gets no
//! answer asks its relay to probe the member, or gives up on it if no relay can.

use homing_types::fleet::FleetId;
use homing_types::limits::SERVICES_MAX;
use homing_types::{NodeId, Now};

use super::wire::Listing;
use super::{Fleets, FleetsOutput, Peer};
use crate::io::{Availability, Presence};

/// Whether a member is running, and which calls it takes. The default is a member that is not.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether it is known or presumed to run.
    pub running: bool,
    /// What it has said, if it runs.
    pub availability: Availability,
}

impl Status {
    pub(super) fn running(availability: Availability) -> Self {
        Self { running: true, availability }
    }

    pub(super) fn of(presence: &Presence) -> Self {
        if !presence.online {
            return Self::default();
        }
        let down = presence.down.iter().flatten().take(SERVICES_MAX).cloned().collect();
        Self::running(Availability { draining: presence.draining == Some(true), down })
    }

    pub(super) fn write_to(&self, presence: &mut Presence) {
        let Availability { draining, down } = &self.availability;
        presence.online = self.running;
        presence.draining = draining.then_some(true);
        presence.down = (!down.is_empty()).then(|| down.clone());
    }

    /// Orders the claimants of a name; the greatest is best.
    pub(super) fn rank(&self) -> (bool, bool) {
        (self.running, !self.availability.draining)
    }
}

impl Peer {
    /// Returns the peer's own word. That counts from its hello, which follows its availability.
    fn status(&self) -> Option<Status> {
        (self.hello_received && !self.is_silent).then(|| Status::running(self.availability.clone()))
    }
}

impl Fleets {
    /// Takes what this agent or a connected peer says about the calls that it takes.
    pub fn set_availability(&mut self, now: Now, node: NodeId, availability: Availability) {
        let known = if node == self.me {
            &mut self.availability
        } else if let Some(peer) = self.peers.get_mut(&node) {
            &mut peer.availability
        } else {
            return;
        };
        if *known != availability {
            *known = availability;
            self.update_statuses(now, node);
        }
    }

    /// Notes that a connected peer which was in doubt has not answered in time, or answers again.
    pub fn set_silent(&mut self, now: Now, node: NodeId, is_silent: bool) {
        if let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.is_silent != is_silent) {
            peer.is_silent = is_silent;
            self.update_statuses(now, node);
            self.report(node);
        }
    }

    /// Returns whether a member has said that it is draining.
    #[must_use]
    pub fn is_draining(&self, node: NodeId) -> bool {
        let mut known = self.fleets.values().filter_map(|fleet| fleet.directory.member(node));
        known.any(|member| member.status.availability.draining)
    }

    /// Takes a member that cannot be dialled for stopped, in the fleets where no relay can tell.
    pub fn give_up_on(&mut self, now: Now, node: NodeId) {
        for id in self.believed_running_in(node) {
            if self.judges_alone(now, id) {
                self.set_reported(now, id, node, Some(Status::default()));
            }
        }
    }

    pub(super) fn believed_running_in(&self, node: NodeId) -> Vec<FleetId> {
        let fleets = self.involved().filter(|(_, fleet)| {
            fleet.directory.member(node).is_some_and(|member| member.status.running)
        });
        fleets.map(|(id, _)| id).collect()
    }

    /// Returns whether no relay says who runs. While one relay replaces another, a failed dial says
    /// nothing about the member.
    pub(crate) fn judges_alone(&self, now: Now, id: FleetId) -> bool {
        !self.has_informed_seed(id) && (self.has_seed(id) || !self.expects_seed(now, id))
    }

    /// Counts the fleets in which no relay says who runs.
    pub(crate) fn judged_alone(&self, now: Now) -> usize {
        self.ids(None).filter(|id| self.judges_alone(now, *id)).count()
    }

    /// Returns whether a peer is a carrier that this node believes about who runs.
    pub(super) fn is_carrying_seed(&self, id: FleetId, node: NodeId) -> bool {
        self.is_seed(id, node) && self.peers.get(&node).is_some_and(|peer| peer.info.public)
    }

    /// Lists the seeds that announce who starts, drains and stops.
    pub(super) fn informed_seeds(&self, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.seeds_of(id).filter(move |node| self.is_carrying_seed(id, *node))
    }

    pub(super) fn has_informed_seed(&self, id: FleetId) -> bool {
        self.informed_seeds(id).next().is_some()
    }

    pub(super) fn doubt(&mut self, node: NodeId) {
        if self.peers.contains_key(&node) {
            self.outputs.push_back(FleetsOutput::Doubt(node));
        }
    }

    /// Returns what a member says on its link to this node, if it has one that answers.
    pub(super) fn linked_status(&self, node: NodeId) -> Option<Status> {
        if node == self.me {
            return Some(Status::running(self.availability.clone()));
        }
        self.peers.get(&node)?.status()
    }

    /// Works out a member's status from the best source.
    pub(super) fn current_status(
        &self,
        id: FleetId,
        node: NodeId,
        reported: Option<&Status>,
    ) -> Status {
        if let Some(status) = self.linked_status(node).or_else(|| self.peered_status(id, node)) {
            return status;
        }
        if self.peers.get(&node).is_some_and(|peer| peer.is_silent) {
            return Status::default();
        }
        reported.cloned().unwrap_or_else(|| Status { running: !self.public, ..Status::default() })
    }

    pub(super) fn update_statuses(&mut self, now: Now, node: NodeId) {
        for id in self.fleets.keys().copied().collect::<Vec<_>>() {
            self.update_status(now, id, node);
        }
    }

    /// Brings a member's status up to date, and tells those whom a change concerns.
    pub(super) fn update_status(&mut self, now: Now, id: FleetId, node: NodeId) {
        let directory = &self.fleets[&id].directory;
        let Some(member) = directory.member(node) else { return };
        let status = self.current_status(id, node, member.reported.as_ref());
        if status == member.status {
            return;
        }

        let has_started_or_stopped = status.running != member.status.running;
        let may_move_name =
            status.rank() != member.status.rank() && directory.is_shared(&member.membership);
        if let Some(member) = self.fleet_mut(id).directory.member_mut(node) {
            member.status = status;
        }

        self.note_replica(id, node);
        self.queue_for_stand_ins(id, node);
        if self.peers.contains_key(&node) {
            self.report(node);
        }
        if may_move_name {
            self.note_affected(id, node);
        }
        if may_move_name && self.public {
            self.announce_status(now, id, node);
        }
        if has_started_or_stopped {
            self.tell_suspecters(now, id, node);
        }
    }

    pub(super) fn set_reported(
        &mut self,
        now: Now,
        id: FleetId,
        node: NodeId,
        status: Option<Status>,
    ) {
        if let Some(member) = self.fleet_mut(id).directory.member_mut(node) {
            member.reported = status;
            self.update_status(now, id, node);
        }
    }

    /// Decides what holds for a peer without its link. Links between members close when they are
    /// idle, so only a carrier takes that for a stop.
    pub(super) fn on_link_lost(&mut self, now: Now, node: NodeId, peer: &Peer) {
        for id in self.fleets.keys().copied().collect::<Vec<_>>() {
            self.fleet_mut(id).has_lost_seed |= peer.info.seed && peer.follows.contains_key(&id);
            if !peer.hello_received || (!self.public && self.has_informed_seed(id)) {
                self.update_status(now, id, node);
            } else {
                let last = peer.status().filter(|_| !self.public);
                self.set_reported(now, id, node, Some(last.unwrap_or_default()));
            }
        }
    }

    /// Takes the status in a seed's listing, and what it implies for the other claimants of a name.
    pub(super) fn accept_status(&mut self, now: Now, from: NodeId, id: FleetId, listing: &Listing) {
        if !self.is_carrying_seed(id, from) || self.fleets[&id].peerings.contains_key(&from) {
            return;
        }
        let (node, status) = (listing.member, Status::of(&listing.presence));
        let outranked = if listing.holds_name && self.is_carrying_seed(id, from) {
            self.fleets[&id].directory.reported_above(node, &status)
        } else {
            Vec::new()
        };
        if status.running {
            self.set_reported(now, id, node, Some(status));
        } else if self.accept_absence(now, id, node) {
            self.doubt(node);
        }
        for rival in outranked {
            self.accept_absence(now, id, rival);
        }
    }

    /// Believes a seed that a member is not running, unless the member may just not have reached a
    /// relay again. Returns whether it was believed.
    pub(super) fn accept_absence(&mut self, now: Now, id: FleetId, node: NodeId) -> bool {
        let fleet = &self.fleets[&id];
        let reported = fleet.directory.member(node).and_then(|member| member.reported.as_ref());
        if fleet.settles_at.is_some() && reported.is_some_and(|status| status.running) {
            return false;
        }
        self.set_reported(now, id, node, Some(Status::default()));
        true
    }

    /// Asks a seed that has just connected about shared names. If it replaces a lost one, the other
    /// members get time to reach it too.
    pub(super) fn on_new_seed(&mut self, now: Now, seed: NodeId, id: FleetId) {
        let all_back = now.mono.after(self.return_time(id));
        let fleet = self.fleet_mut(id);
        if fleet.has_lost_seed {
            fleet.settles_at = Some(all_back);
        }
        self.ask_about_names(id, &[seed]);
    }

    /// Returns whether a relay is back, but its members spread their return and may not be.
    pub(crate) fn is_crowd_returning(&self, id: FleetId) -> bool {
        self.crowd(id) > 0 && self.fleets[&id].settles_at.is_some()
    }

    /// Asks again for what was not believed while the members were reaching their relays.
    pub(super) fn finish_settling(&mut self, now: Now, id: FleetId) {
        let fleet = self.fleet_mut(id);
        if fleet.settles_at.take_if(|at| *at <= now.mono).is_some() {
            fleet.watched.clear();
            fleet.tags.values_mut().for_each(|watch| watch.forget_source());
            self.ask_about_names(id, &self.seeds_of(id).collect::<Vec<_>>());
        }
    }
}
