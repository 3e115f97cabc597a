//! Advances the commands that need the peer itself: a ping, and the link for a stream.

use std::collections::BTreeMap;

use homing_types::{Mono, NodeId, Service};

use super::{Need, Requests};
use crate::agent::authorization::Gate;
use crate::agent::context::{Context, Outcome};
use crate::agent::{dialer, overload, routes};
use crate::io::{Answer, DialTarget, Door, Failure, LinkId, RequestId};
use crate::limits::{
    BUSY_MEMORY, COMMAND_RETRY, ECHO_AFTER_REFUSAL, ECHO_REFUSALS_MAX, ECHO_REFUSALS_MIN,
    ECHO_REPEAT,
};
use crate::links::redial::Goal;
use crate::message::{EchoReply, Message, Refusal};

/// A user's ping and its retries.
#[derive(Clone, Debug, Default)]
pub(super) struct Echoes {
    sent: BTreeMap<u64, (LinkId, Mono)>,
    again: Option<Mono>,
    /// How often the peer has answered that it does not trust this agent.
    refusals: u32,
}

impl Context<'_, Requests> {
    pub(super) fn advance_echo(
        &mut self,
        request: RequestId,
        peer: NodeId,
        echoes: Echoes,
        began: Mono,
        ends: Mono,
    ) {
        let now = self.now.mono;
        if self.await_return(request, peer, began, ends <= now) {
            return;
        }
        if let Err(failure) = self.access(self.now, peer).check_ping() {
            return self.reply(request, Err(failure));
        }
        let Some(link) = self.connections.best_link(peer) else {
            return self.advance_unconnected(request, peer, began, ends <= now);
        };

        if ends <= now {
            let what = "an answer over a live link";
            let is_delayed = overload::is_delayed(self, now, link, began);
            let refusal = Refusal::NotTrusted;
            return match echoes.refusals {
                ECHO_REFUSALS_MIN.. => self.reply(request, Err(Failure::Refused { peer, refusal })),
                _ if is_delayed => self.reply_busy(request, peer, what),
                _ => self.time_out(request, what),
            };
        }

        // The last echo may have been lost with its link, so a new link gets one at once.
        let link = link.id;
        let is_new_link = echoes.sent.values().all(|(over, _)| *over != link);
        if let Some(again) = echoes.again.filter(|at| *at > now && !is_new_link) {
            return self.look_again(request, again);
        }

        let token = self.rng().token();
        let again = now.after(ECHO_REPEAT);
        if let Some(echoes) = self.own().pending.echoes_mut(request) {
            echoes.sent.insert(token, (link, now));
            echoes.again = Some(again);
        }
        self.send(link, Message::Echo(token));
        self.look_again(request, again);
    }

    pub(crate) fn on_echo_reply(&mut self, peer: NodeId, reply: EchoReply) {
        let now = self.now.mono;
        let pending = &mut self.own().pending;
        let requests: Vec<_> = pending.needing(peer, Need::Link).collect();
        let found = requests.into_iter().find_map(|request| {
            Some((request, *pending.echoes_mut(request)?.sent.get(&reply.token)?))
        });
        let Some((request, (link, sent))) = found else { return };
        let Some(echoes) = pending.echoes_mut(request) else { return };
        let Some(refusal) = reply.refused else {
            return self.reply(request, Ok(Answer::Pinged { peer, rtt: now.since(sent), link }));
        };
        echoes.refusals += 1;
        echoes.again = Some(now.after(ECHO_AFTER_REFUSAL));
        // The peer does not see mutual trust yet; our statements may still be in flight.
        if refusal != Refusal::NotTrusted || echoes.refusals >= ECHO_REFUSALS_MAX {
            self.reply(request, Err(Failure::Refused { peer, refusal }));
        } else {
            self.look_again(request, now.after(ECHO_AFTER_REFUSAL));
        }
    }

    pub(super) fn advance_path(
        &mut self,
        request: RequestId,
        peer: NodeId,
        service: &Service,
        began: Mono,
        is_over: bool,
    ) {
        if self.await_return(request, peer, began, is_over) {
            return;
        }

        let ready = self.connections.link_for_streams(peer);
        let access = self.access(self.now, peer);
        let access = ready.map_or(access, |(_, door)| access.at(door.endpoint));
        let evidence = match access.outgoing(service).check() {
            Ok(evidence) => evidence,
            Err(failure) => return self.reply(request, Err(failure)),
        };

        if let Some((link, door)) = ready {
            let target = self.connections.target_of(peer, door);
            let connected = Answer::Connected { peer, link: Some(link.id), target };
            match self.gate(peer, None, &evidence) {
                Gate::Open => self.reply(request, Ok(connected)),
                Gate::Wait if is_over => self.time_out(request, "attestation evidence"),
                // The gate closes when a challenge has hung for a while.
                Gate::Wait => self.look_again(request, self.now.mono.after(COMMAND_RETRY)),
                Gate::Closed(reason) => {
                    self.reply(request, Err(Failure::Unattested { peer, reason }))
                }
            }
        } else if !self.connections.links.is_connected(peer) {
            self.advance_unconnected(request, peer, began, is_over);
        } else if is_over && overload::is_busy(self, self.now.mono, peer, began) {
            self.reply_busy(request, peer, "a link with the peer that can carry calls");
        } else if is_over {
            self.time_out(request, "a link with the peer that can carry calls");
        }
    }

    /// Answers a call to one of this agent's own services, which needs no link.
    pub(super) fn own_path(&self, service: &Service) -> Outcome {
        self.check_active()?;
        self.access(self.now, self.me).outgoing(service).check()?;
        let target = DialTarget::Endpoint {
            endpoint: self.settings.main,
            from: Door::Main,
            relays: Vec::new(),
            direct: Vec::new(),
        };
        Ok(Answer::Connected { peer: self.me, link: None, target })
    }

    /// Ends a command, but keeps its dials and its place in the queue for its repetition.
    fn reply_busy(&mut self, request: RequestId, peer: NodeId, what: &str) {
        let until = self.now.mono.after(BUSY_MEMORY);
        self.own().held.set(peer, Some(until));
        self.reply(request, Err(Failure::Busy { what: what.to_owned() }));
    }

    /// Treats a member that is away as offline, and returns whether that has dealt with the command.
    fn await_return(
        &mut self,
        request: RequestId,
        peer: NodeId,
        began: Mono,
        is_over: bool,
    ) -> bool {
        if !self.access(self.now, peer).is_away() {
            return false;
        }
        if !self.connections.links.is_connected(peer) {
            self.advance_unconnected(request, peer, began, is_over);
            return true;
        }
        // Its renewal follows the link. If none comes, the denial says what is wrong.
        if !is_over {
            self.look_again(request, self.now.mono.after(COMMAND_RETRY));
        }
        !is_over
    }

    /// Returns whether a peer is a member that stays. It lacks a record only because it is not running.
    pub(super) fn is_expected_back(&self, peer: NodeId) -> bool {
        peer != self.me
            && !self.directory.known.is_retired(peer)
            && self.fleets.machine.place_of(self.now, peer).is_some_and(|it| !it.is_ephemeral())
    }

    pub(super) fn offline(&self, peer: NodeId, tried: Vec<String>) -> Failure {
        Failure::Offline { peer, last_seen: self.connections.last_seen.get(&peer).copied(), tried }
    }

    /// Keeps waiting for a link, or fails if no route or time is left.
    pub(super) fn advance_unconnected(
        &mut self,
        request: RequestId,
        peer: NodeId,
        began: Mono,
        is_over: bool,
    ) {
        if self.directory.known.is_retired(peer) {
            return self.reply(request, Err(Failure::Retired { peer }));
        }

        // Without any route, the rest of the command's time would not help.
        let goal = self.dialer.goals.get(&Goal::Peer(peer));
        let is_hopeless =
            goal.is_some_and(|goal| goal.attempted) && dialer::is_unroutable(self, peer);
        if !is_hopeless && !is_over {
            return;
        }
        if !is_hopeless && overload::is_busy(self, self.now.mono, peer, began) {
            return self.reply_busy(request, peer, "a link with the peer");
        }

        let mut tried: Vec<String> = goal.iter().flat_map(|goal| &goal.tried).cloned().collect();
        if tried.is_empty() {
            // A link that came up has cleared the list, and has been closed again.
            tried.extend(routes::to_peer(self, peer).into_iter().map(|(_, route)| route));
        }

        // A member that stays lacks a record only while it does not run, so it is reported as
        // offline rather than as having no route.
        let is_absent =
            self.is_expected_back(peer) && self.directory.known.valid(self.now, peer).is_none();
        let failure = if self.instance.own.record().is_none() {
            Failure::NoRoute { peer, missing: "this node has no endpoint yet".to_owned() }
        } else if (is_hopeless || tried.is_empty()) && !is_absent {
            Failure::NoRoute { peer, missing: routes::missing(self, peer) }
        } else {
            self.offline(peer, tried)
        };
        self.reply(request, Err(failure));
    }
}
