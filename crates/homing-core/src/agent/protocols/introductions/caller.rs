//! Asks for a member's welcome. To the dialer, that is a dial which takes the front door's place.

use std::collections::BTreeMap;

use homing_types::fleet::NoticeId;
use homing_types::{Mono, NodeId, RelayRef};

use super::{IntroductionState, link_to};
use crate::agent::change::Change;
use crate::agent::context::Context;
use crate::agent::overload;
use crate::agent::protocols::{fleets, keys};
use crate::agent::state::State;
use crate::deadlines::Deadlines;
use crate::introductions::{IntroductionMessage, Request, Step, Welcome};
use crate::io::{DialId, LinkId};
use crate::limits::{BUSY_MAX, INTRODUCTION_RENEWAL, INTRODUCTION_TIMEOUT, LAG_GRACE};
use crate::links::Link;
use crate::links::redial::Goal;
use crate::message::{Hello, Message};

/// The hosts that this agent is trying to reach.
#[derive(Default)]
pub(super) struct Outgoing {
    stages: BTreeMap<NodeId, Stage>,
    /// When to repeat or give up each request.
    pub deadlines: Deadlines<NodeId>,
}

pub(super) enum Stage {
    /// The request was sent on these links with relays, perhaps for a host that they call stopped.
    Requested {
        dial: DialId,
        links: Vec<LinkId>,
        /// When it was first sent, or the host last said that it is queued.
        at: Mono,
        was_stopped: bool,
        digest: Option<NoticeId>,
    },
    /// The host's main door is being dialled.
    Welcomed(Box<Welcome>),
    /// The front door is dialled until the host is reached or moves.
    Failed,
}

impl IntroductionState {
    /// Returns whether a host has been asked, and that may still lead to a link.
    pub(crate) fn is_under_way(&self, host: NodeId) -> bool {
        !matches!(self.outgoing.stages.get(&host), None | Some(Stage::Failed))
    }

    /// Returns whether a host that had stopped may be back, because its relay has not declined.
    pub(crate) fn may_be_back(&self, host: NodeId) -> bool {
        matches!(self.outgoing.stages.get(&host), Some(Stage::Requested { was_stopped: true, .. }))
    }
}

/// Returns whether the next attempt to reach a peer should be an introduction.
pub(crate) fn may_request(state: &State, peer: NodeId) -> bool {
    !state.introductions.outgoing.stages.contains_key(&peer) && prepare(state, peer).is_some()
}

/// Returns whether to leave a known main door alone until the welcome. A crowd that came back would
/// otherwise pass the host's queue, and its handshakes would time out together.
pub(crate) fn awaits_turn(state: &State, host: NodeId) -> bool {
    if !state.connections.doors.get(&host).is_some_and(|door| door.had_crowd) {
        return false;
    }
    let Some(Stage::Requested { links, at, .. }) = state.introductions.outgoing.stages.get(&host)
    else {
        return may_request(state, host);
    };
    // A relay that hangs must not keep apart two members that can do without it.
    let mut relays = links.iter().filter_map(|id| state.connections.links.link(*id));
    state.now.mono.since(*at) < LAG_GRACE || relays.any(|link| link.liveness.heard >= *at)
}

/// Returns the request for a peer and the links to send it on, if an introduction is possible.
fn prepare(state: &State, peer: NodeId) -> Option<(Request, Vec<LinkId>)> {
    let machine = &state.fleets.machine;
    let fleet = machine.ids(None).find(|id| machine.claims_of(peer).any(|it| it.fleet() == *id))?;
    let record = state.directory.known.valid(state.now, peer)?;

    let is_direct = !state.has_two_doors() && !record.direct.is_empty();
    // Statements are compared on a front link first, because one of them may be a revocation.
    if is_direct
        || state.statements.trust.pair(peer).is_some()
        || state.connections.links.is_connected(peer)
        || !state.access(state.now, peer).is_member()
    {
        return None;
    }

    // Only a relay that both sides use can pass the request on.
    let is_common = |own: &&RelayRef| record.relays.iter().any(|theirs| theirs.is_same_relay(own));
    let relays = state.instance.relays().iter().filter(is_common);
    let links: Vec<LinkId> =
        relays.filter_map(|relay| link_to(state, state.dialer.seed_at(relay)?.peer?)).collect();

    let request = Request {
        fleet,
        digest: machine.ledger(fleet)?.digest(),
        endpoint: state.settings.main,
        proof: state.instance.main_proof.clone(),
        known: record.sequence,
        record: None,
    };
    (!links.is_empty()).then_some((request, links))
}

/// Returns the `Hello` from the welcome that has led to a link.
pub(crate) fn hello_for(state: &State, link: &Link) -> Option<Hello> {
    let host = state.dialer.peer_of(link.dial?)?;
    let Stage::Welcomed(welcome) = state.introductions.outgoing.stages.get(&host)? else {
        return None;
    };
    let record = state.directory.known.valid(state.now, host)?.bytes().to_vec();
    (link.local_main && link.remote == welcome.candidates.endpoint)
        .then(|| Hello { record, ..welcome.hello.clone() })
}

impl Context<'_, IntroductionState> {
    pub(super) fn request(&mut self, dial: DialId, host: NodeId) {
        let at = self.now.mono;
        let was_stopped = self.fleets.machine.is_reported_stopped(host);
        let prepared = prepare(self, host);
        let links = prepared.as_ref().map_or_default(|(_, links)| links.clone());
        let digest = prepared.as_ref().map(|(request, _)| request.digest);
        let Outgoing { stages, deadlines } = &mut self.own().outgoing;
        stages.insert(host, Stage::Requested { dial, links, at, was_stopped, digest });
        deadlines.set(host, Some(at.after(INTRODUCTION_TIMEOUT)));
        let Some((request, links)) = prepared else { return self.give_up(host) };
        self.send_to_relays(host, request, &links);
        if keys::needs_check(self, host) {
            self.emit(Change::CheckKey(host));
        }
    }

    fn send_to_relays(&mut self, host: NodeId, request: Request, links: &[LinkId]) {
        let bytes = IntroductionMessage::To(host, Step::Request(request)).encode();
        for link in links {
            self.send_request(*link, Message::Introduction(bytes.clone()));
        }
    }

    pub(super) fn on_answer(&mut self, link: LinkId, host: NodeId, step: &Step) {
        let now = self.now.mono;
        match self.own().outgoing.stages.get_mut(&host) {
            Some(Stage::Requested { links, at, .. }) if links.contains(&link) => *at = now,
            _ => return,
        }
        match step {
            Step::Queued => {
                self.own().outgoing.deadlines.set(host, Some(now.after(INTRODUCTION_RENEWAL)))
            }
            Step::Welcome(bytes) => self.on_welcome(host, bytes),
            Step::Request(_) | Step::Declined | Step::Withdrawn => self.on_declined(host),
        }
    }

    /// Asks again if the ledger has grown meanwhile, as it does during a new member's first call.
    fn on_declined(&mut self, host: NodeId) {
        let current = prepare(self, host).map(|(request, _)| request.digest);
        match self.introductions.outgoing.stages.get(&host) {
            Some(&Stage::Requested { dial, digest, .. }) if digest != current => {
                self.request(dial, host)
            }
            _ => self.give_up(host),
        }
    }

    fn on_welcome(&mut self, host: NodeId, bytes: &[u8]) {
        // The dial shows our addresses, which neither a removed member nor a stolen key may see.
        let may_dial = self.is_admitted(host) && !keys::needs_check(self, host);
        let record = self.directory.known.valid(self.now, host).filter(|_| may_dial);
        let welcome = record.and_then(|it| Welcome::verify(bytes, it, self.settings.main));
        let Some(welcome) = welcome.filter(|it| it.candidates.is_within_limits()) else {
            return self.give_up(host);
        };
        let candidates = Box::new(welcome.candidates.clone());
        self.emit(Change::HostIntroduced { peer: host, candidates });
        self.set_stage(host, Some(Stage::Welcomed(Box::new(welcome))));
    }

    fn give_up(&mut self, host: NodeId) {
        self.set_stage(host, Some(Stage::Failed));
    }

    /// Moves on or forgets a host, which ends a request that is open.
    pub(super) fn set_stage(&mut self, host: NodeId, next: Option<Stage>) {
        let Outgoing { stages, deadlines } = &mut self.own().outgoing;
        deadlines.set(host, None);
        let last = stages.remove(&host);
        stages.extend(next.map(|stage| (host, stage)));
        if let Some(Stage::Requested { dial, .. }) = last {
            self.emit(Change::IntroductionEnded(dial));
        }
    }

    pub(super) fn follow_goal(&mut self, host: NodeId) {
        let stage = self.introductions.outgoing.stages.get(&host);
        match (self.dialer.goals.get(&Goal::Peer(host)), stage) {
            (None, Some(_)) => self.set_stage(host, None),
            (Some(redial), Some(Stage::Welcomed(_))) if redial.is_idle() => self.give_up(host),
            _ => {}
        }
    }

    pub(super) fn on_relay_lost(&mut self, lost: LinkId) {
        let now = self.now.mono;
        let Outgoing { stages, deadlines } = &mut self.own().outgoing;
        for (host, stage) in stages {
            if let Stage::Requested { links, .. } = stage {
                links.retain(|link| *link != lost);
                if links.is_empty() {
                    deadlines.set(*host, Some(now));
                }
            }
        }
    }

    pub(super) fn review_requests(&mut self) {
        let now = self.now.mono;
        for host in self.own().outgoing.deadlines.take_due(now) {
            self.repeat_or_give_up(host);
        }
    }

    /// Keeps asking a host that runs. Its front door is behind the same queues, and a crowd that
    /// dialled it would make them longer. The relay declines once the host has stopped.
    fn repeat_or_give_up(&mut self, host: NodeId) {
        let now = self.now.mono;
        let Some(Stage::Requested { links, at, .. }) =
            self.introductions.outgoing.stages.get(&host)
        else {
            return;
        };
        let links = links.clone();

        let waited = now.since(*at);
        let is_held_up = overload::is_congested(self, now, *at);
        let is_crowded = overload::spares_relay(self, now, *at);
        // The news that a hub is back waits behind its callers' requests.
        let may_be_back = is_crowded && self.introductions.may_be_back(host);
        let is_running = may_be_back
            || fleets::is_vouched_for(self, host)
            || fleets::has_just_restarted(self, now, host);
        // While both hold, only the call's own deadline ends the wait.
        let has_time = waited < BUSY_MAX || (is_running && is_crowded);
        let is_hopeful = !links.is_empty() && has_time && (is_held_up || is_running);
        let Some((request, _)) = prepare(self, host).filter(|_| is_hopeful) else {
            return self.give_up(host);
        };

        let pause = waited.clamp(INTRODUCTION_TIMEOUT, INTRODUCTION_RENEWAL);
        self.own().outgoing.deadlines.set(host, Some(now.after(pause)));
        // A request that is only held up will still arrive, and its copy would hold up others.
        if !is_crowded || waited >= INTRODUCTION_RENEWAL {
            self.send_to_relays(host, request, &links);
        }
    }
}
