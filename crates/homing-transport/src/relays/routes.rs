//! Remembers through which relay each endpoint is reached.
//!
//! Packets go to the relay on which the endpoint was last heard. If there is none, or it has failed,
//! or the endpoint has stopped answering there, they go to every relay at which it may be.
//! A throttled relay is the last resort: small packets pass it quickly, and its backlog keeps arriving.
//! A route that a [`Survey`] has moved to a nearer relay stays there for as long as it works.

use std::collections::HashMap;
use std::sync::Arc;

use homing_types::{Mono, RelayRef};
use iroh::EndpointId;
use tracing::debug;

use super::survey::{Question, Survey};
use super::uplink::Uplink;
use crate::choice::nearer::is_comparing;
use crate::choice::uplink::LARGE_PACKET_BYTES;
use crate::detour::wire::{Frame, Signal};
use crate::limits::{
    ROUTE_IDLE, ROUTE_PATIENCE, ROUTE_PATIENCE_AVOIDING, ROUTE_SWITCH_AFTER, ROUTE_UNANSWERED_MAX,
    ROUTES_MAX,
};

/// How many packets of an endpoint are remembered, to recognise their copies on other relays.
const RECENT: usize = 8;

/// The routes of one door.
#[derive(Default)]
pub(super) struct Routes {
    table: HashMap<EndpointId, Route>,
    pruned: Mono,
}

#[derive(Default)]
struct Route {
    /// The relays in the endpoint's record, if we have dialled it.
    listed: Vec<RelayRef>,
    via: Option<Arc<Uplink>>,
    heard: Mono,
    used: Mono,
    /// The packets sent since `heard`. A few acknowledgements go unanswered in any conversation.
    unanswered: u8,
    /// When `unanswered` reached its limit.
    waiting_since: Option<Mono>,
    recent: [u64; RECENT],
    survey: Survey,
}

/// Where a packet goes.
pub(super) enum Way {
    One(Arc<Uplink>),
    /// The relays that the endpoint lists, at the start of a conversation.
    Listed(Vec<RelayRef>),
    /// Those, the uplink that has stopped working, and our own relays.
    Everywhere(Vec<RelayRef>, Option<Arc<Uplink>>),
}

/// What a received packet shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    New,
    /// It has already come by a faster relay.
    Copy,
    /// It is a question whose answer would draw its sender to a throttled relay.
    Unwanted,
    /// Its sender has changed relays after a silence, so our latest packets are probably lost.
    Rerouted,
}

impl Routes {
    /// Notes an endpoint's relays before it is dialled.
    pub(super) fn expect(&mut self, now: Mono, endpoint: EndpointId, listed: Vec<RelayRef>) {
        let Some(route) = self.entry(now, endpoint) else { return };
        route.listed = listed;
        if now.since(route.heard) >= ROUTE_IDLE / 4 {
            (route.via, route.unanswered, route.waiting_since) = (None, 0, None);
        }
    }

    /// Chooses the way for the next packet to an endpoint.
    pub(super) fn way(&mut self, now: Mono, endpoint: EndpointId) -> Way {
        let Some(route) = self.table.get_mut(&endpoint) else {
            return Way::Everywhere(Vec::new(), None);
        };
        route.used = now;
        route.unanswered = route.unanswered.saturating_add(1);
        if route.unanswered == ROUTE_UNANSWERED_MAX {
            route.waiting_since = Some(now);
        }
        match &route.via {
            Some(via) if via.is_up() && !route.is_stale(now) => Way::One(via.clone()),
            None if !route.listed.is_empty() && !route.is_stale(now) => {
                Way::Listed(route.listed.clone())
            }
            via => Way::Everywhere(route.listed.clone(), via.clone()),
        }
    }

    /// Notes the size of a packet to an endpoint, and returns whether to look for a nearer relay.
    pub(super) fn needs_survey(&mut self, now: Mono, endpoint: EndpointId, bytes: usize) -> bool {
        let Some(route) = self.table.get_mut(&endpoint) else { return false };
        route.survey.has_traffic |= bytes >= LARGE_PACKET_BYTES;
        route.via.is_some() && route.survey.is_due(now)
    }

    /// Returns the questions that compare an endpoint's relay with the much nearer of `uplinks`.
    pub(super) fn survey(
        &mut self,
        now: Mono,
        endpoint: EndpointId,
        mut uplinks: Vec<Arc<Uplink>>,
    ) -> Vec<Question> {
        let Some(route) = self.table.get_mut(&endpoint) else { return Vec::new() };
        let Some(via) = &route.via else { return Vec::new() };
        uplinks.retain(|it| it.is_up() && (route.expects(it) || Arc::ptr_eq(it, via)));
        route.survey.look(now, via, &uplinks)
    }

    /// Notes a packet from an endpoint.
    pub(super) fn on_packet(
        &mut self,
        now: Mono,
        endpoint: EndpointId,
        uplink: &Arc<Uplink>,
        packet: &[u8],
    ) -> Arrival {
        let Some(route) = self.entry(now, endpoint) else { return Arrival::New };
        if let Some(arrival) = route.on_comparison(now, endpoint, uplink, packet) {
            return arrival;
        }
        route.survey.has_traffic |= packet.len() >= LARGE_PACKET_BYTES;

        // A QUIC packet ends with its authentication tag.
        let tag = packet.last_chunk().map_or(0, |tail| u64::from_le_bytes(*tail));
        let other = route.via.as_ref().filter(|via| !Arc::ptr_eq(via, uplink));
        if other.is_some() && route.recent.contains(&tag) {
            return Arrival::Copy;
        }

        // Packets that come by two relays must not make a working route flap between them.
        let stays = other.is_some_and(|via| {
            if uplink.judge().is_avoided(now) {
                return route.can_avoid(now);
            }
            let is_recent = now.since(route.heard) < ROUTE_SWITCH_AFTER;
            let is_better =
                (is_recent || route.survey.has_chosen(via)) && !via.judge().is_avoided(now);
            via.is_up() && !route.is_stale(now) && (is_better || !route.expects(uplink))
        });
        let is_rerouted = other.is_some() && !stays && now.since(route.heard) >= ROUTE_PATIENCE;

        route.recent.rotate_right(1);
        route.recent[0] = tag;

        if !stays {
            if route.via.as_ref().is_none_or(|via| !Arc::ptr_eq(via, uplink)) {
                let reason = match &route.via {
                    None => "it had no route",
                    Some(via) if !via.is_up() => "its relay is down",
                    Some(_) => "it is silent on its relay",
                };
                route.switch(endpoint, uplink.clone(), reason);
            }
            (route.heard, route.unanswered, route.waiting_since) = (now, 0, None);
        }

        if is_rerouted { Arrival::Rerouted } else { Arrival::New }
    }

    /// Moves the endpoints of a throttled uplink to another, unless they are known not to be there.
    /// Their answers follow, because they hear from us only that way.
    pub(super) fn divert(&mut self, from: &Arc<Uplink>, to: &Arc<Uplink>) {
        for route in self.table.values_mut() {
            let may_be_there = route.listed.is_empty()
                || route.listed.iter().any(|it| it.is_same_relay(&to.relay));
            if may_be_there && route.via.as_ref().is_some_and(|via| Arc::ptr_eq(via, from)) {
                route.via = Some(to.clone());
                route.unanswered = 0;
                route.waiting_since = None;
            }
        }
    }

    /// Returns whether an endpoint's packets keep off an uplink that was left as throttled.
    pub(super) fn avoids(&self, now: Mono, endpoint: EndpointId, uplink: &Arc<Uplink>) -> bool {
        let Some(route) = self.table.get(&endpoint) else { return false };
        let is_other = route.via.as_ref().is_some_and(|via| !Arc::ptr_eq(via, uplink));
        is_other && route.can_avoid(now) && uplink.judge().is_avoided(now)
    }

    /// Notes that an endpoint has left a relay, and returns whether its packets went that way.
    pub(super) fn on_gone(&mut self, endpoint: EndpointId, uplink: &Arc<Uplink>) -> bool {
        let Some(route) = self.table.get_mut(&endpoint) else { return false };
        route.via.take_if(|via| Arc::ptr_eq(via, uplink)).is_some()
    }

    /// Returns the endpoints whose packets go through an uplink.
    pub(super) fn through(&self, uplink: &Arc<Uplink>) -> Vec<EndpointId> {
        let uses = |route: &Route| route.via.as_ref().is_some_and(|via| Arc::ptr_eq(via, uplink));
        self.table.iter().filter(|(_, route)| uses(route)).map(|(id, _)| *id).collect()
    }

    /// Returns when an endpoint was last heard, if its packets go through this uplink.
    pub(super) fn heard_on(&self, uplink: &Arc<Uplink>, endpoint: EndpointId) -> Option<Mono> {
        let route = self.table.get(&endpoint)?;
        Arc::ptr_eq(route.via.as_ref()?, uplink).then_some(route.heard)
    }

    /// Returns the relay on which an endpoint was last heard, or else the first that it lists.
    pub(super) fn relay(&self, endpoint: EndpointId) -> Option<RelayRef> {
        let route = self.table.get(&endpoint)?;
        route.via.as_ref().map(|via| &via.relay).or(route.listed.first()).cloned()
    }

    /// Returns an endpoint's route, or `None` if it has none and the table is full.
    fn entry(&mut self, now: Mono, endpoint: EndpointId) -> Option<&mut Route> {
        if now.since(self.pruned) >= ROUTE_IDLE {
            self.table.retain(|_, route| now.since(route.used) < ROUTE_IDLE);
            self.pruned = now;
        }
        if self.table.len() >= ROUTES_MAX && !self.table.contains_key(&endpoint) {
            return None;
        }
        let route = self.table.entry(endpoint).or_default();
        route.used = now;
        Some(route)
    }
}

impl Route {
    /// Handles a packet that compares relays. The way that it takes is not its sender's choice.
    fn on_comparison(
        &mut self,
        now: Mono,
        endpoint: EndpointId,
        uplink: &Uplink,
        packet: &[u8],
    ) -> Option<Arrival> {
        match Frame::decode(packet)? {
            Frame::Signal(Signal::Ask(number)) if is_comparing(number) => {
                if uplink.judge().is_avoided(now) {
                    return Some(Arrival::Unwanted);
                }
                // Our answer will get no reply.
                self.unanswered = self.unanswered.saturating_sub(1);
            }
            Frame::Signal(Signal::Answer(number)) if is_comparing(number) => {
                if let Some(nearer) = self.survey.on_answer(now, number, uplink) {
                    self.switch(endpoint, nearer, "it is much nearer");
                }
            }
            _ => return None,
        }
        Some(Arrival::New)
    }

    fn switch(&mut self, endpoint: EndpointId, uplink: Arc<Uplink>, reason: &str) {
        debug!(
            endpoint = %endpoint.fmt_short(),
            relay = uplink.relay.authority(),
            reason,
            "switching an endpoint to a relay"
        );
        (self.via, self.unanswered, self.waiting_since) = (Some(uplink), 0, None);
    }

    /// Returns whether a relay is ours or the endpoint's. Any relay can claim to forward its packets,
    /// so a stranger's cannot take over a route that works.
    fn expects(&self, uplink: &Uplink) -> bool {
        uplink.is_kept() || self.listed.iter().any(|it| it.url == uplink.relay.url)
    }

    /// Returns whether the route works well enough to do without a throttled relay.
    fn can_avoid(&self, now: Mono) -> bool {
        self.via.as_ref().is_some_and(|via| via.is_up())
            && self.waiting_since.is_none_or(|since| now.since(since) < ROUTE_PATIENCE_AVOIDING)
    }

    fn is_stale(&self, now: Mono) -> bool {
        self.waiting_since.is_some_and(|since| now.since(since) >= ROUTE_PATIENCE)
            && !self.survey.is_moving(now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::uplink::State;
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono::default().after(Duration::from_millis(ms))
    }

    fn uplink(port: u16, kept: bool) -> Arc<Uplink> {
        let relay = format!("https://127.0.0.1:{port}/").parse().unwrap();
        let (uplink, _) = Uplink::new(relay, at(0), 1);
        uplink.replace_state(State::Up);
        uplink.set_kept(kept);
        Arc::new(uplink)
    }

    fn peer(seed: u8) -> EndpointId {
        iroh::SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn goes_by(routes: &mut Routes, ms: u64, uplink: &Arc<Uplink>) -> bool {
        matches!(routes.way(at(ms), peer(1)), Way::One(via) if Arc::ptr_eq(&via, uplink))
    }

    #[test]
    fn the_relay_that_answers_first_carries_the_conversation() {
        let (mut routes, near, far) = (Routes::default(), uplink(1, true), uplink(2, true));
        routes.expect(at(0), peer(1), vec![far.relay.clone(), near.relay.clone()]);
        assert!(matches!(routes.way(at(0), peer(1)), Way::Listed(all) if all.len() == 2));
        assert_eq!(routes.on_packet(at(10), peer(1), &near, &[1; 20]), Arrival::New);
        assert_eq!(
            routes.on_packet(at(500), peer(1), &far, &[1; 20]),
            Arrival::Copy,
            "a late copy"
        );
        assert!(goes_by(&mut routes, 500, &near));
        assert_eq!(routes.on_packet(at(600), peer(1), &far, &[2; 20]), Arrival::Rerouted);
        assert!(goes_by(&mut routes, 600, &far), "the peer has changed relays");
    }

    #[test]
    fn unanswered_packets_go_everywhere_but_idle_acknowledgements_do_not() {
        let (mut routes, relay) = (Routes::default(), uplink(1, true));
        routes.on_packet(at(0), peer(1), &relay, &[1; 20]);
        for ms in [25, 5_000, 5_030, 5_100] {
            assert!(goes_by(&mut routes, ms, &relay), "at {ms} ms");
        }
        assert!(matches!(routes.way(at(5_400), peer(1)), Way::Everywhere(_, Some(_))));
        routes.on_packet(at(5_410), peer(1), &relay, &[2; 20]);
        assert!(goes_by(&mut routes, 5_410, &relay));
        relay.replace_state(State::Connecting);
        assert!(matches!(routes.way(at(5_411), peer(1)), Way::Everywhere(..)));
    }

    #[test]
    fn a_strangers_relay_cannot_take_over_a_working_route() {
        let (mut routes, ours, theirs) = (Routes::default(), uplink(1, true), uplink(2, false));
        routes.on_packet(at(0), peer(1), &ours, &[1; 20]);
        routes.on_packet(at(1_000), peer(1), &theirs, &[2; 20]);
        assert!(!routes.on_gone(peer(1), &theirs));
        assert!(goes_by(&mut routes, 1_000, &ours));
        assert!(routes.on_gone(peer(1), &ours));
    }

    #[test]
    fn a_throttled_relay_wins_a_route_back_only_if_the_other_stays_silent() {
        let mut routes = Routes::default();
        let slow = uplink(1, true);
        let fast = uplink(2, true);
        routes.on_packet(at(0), peer(1), &slow, &[1; 20]);
        slow.judge().on_outrun(at(0));
        routes.divert(&slow, &fast);
        assert_eq!(
            routes.on_packet(at(500), peer(1), &slow, &[2; 20]),
            Arrival::New,
            "its backlog"
        );
        for _ in 0..ROUTE_UNANSWERED_MAX {
            assert!(goes_by(&mut routes, 500, &fast));
        }
        assert!(routes.avoids(at(1_000), peer(1), &slow));
        assert!(!routes.avoids(at(1_500), peer(1), &slow));
        routes.on_packet(at(1_500), peer(1), &slow, &[3; 20]);
        assert!(goes_by(&mut routes, 1_500, &slow));
    }

    #[test]
    fn a_route_stays_on_a_nearer_relay_unless_the_peer_does_not_follow() {
        let (mut routes, near, far) = (Routes::default(), uplink(1, true), uplink(2, true));
        for (relay, ms) in [(&near, 1), (&far, 120)] {
            relay.check(at(0));
            relay.verdict(at(0));
            relay.judge().on_pong(at(ms));
        }
        let both = vec![near.clone(), far.clone()];
        routes.on_packet(at(200), peer(1), &far, &[1; 20]);
        let questions = routes.survey(at(200), peer(1), both.clone());
        for (nth, ms) in [(1, 320), (0, 440)] {
            let answer = Frame::Signal(Signal::Answer(questions[nth].0)).encode();
            routes.on_packet(at(ms), peer(1), &far, &answer);
        }
        for nth in 5..10 {
            routes.on_packet(at(nth * 100), peer(1), &far, &[nth as u8; 20]);
            assert!(goes_by(&mut routes, nth * 100, &near));
        }
        assert!(routes.survey(at(2_000), peer(1), both).is_empty());
        routes.on_packet(at(2_000), peer(1), &far, &[2; 20]);
        assert!(goes_by(&mut routes, 2_000, &far));
    }

    #[test]
    fn a_comparison_moves_no_route_and_fails_on_a_throttled_relay() {
        let (mut routes, used, other) = (Routes::default(), uplink(1, true), uplink(2, true));
        let question = Frame::Signal(Signal::Ask(u64::MAX)).encode();
        routes.on_packet(at(0), peer(1), &used, &[1; 20]);
        assert_eq!(routes.on_packet(at(500), peer(1), &other, &question), Arrival::New);
        assert!(goes_by(&mut routes, 500, &used));
        other.judge().on_outrun(at(500));
        assert_eq!(routes.on_packet(at(600), peer(1), &other, &question), Arrival::Unwanted);
    }

    #[test]
    fn idle_routes_are_forgotten() {
        let (mut routes, relay) = (Routes::default(), uplink(1, true));
        routes.on_packet(at(0), peer(1), &relay, &[1; 20]);
        routes.on_packet(at(0).after(ROUTE_IDLE), peer(2), &relay, &[1; 20]);
        assert_eq!(routes.through(&relay), [peer(2)]);
    }
}
