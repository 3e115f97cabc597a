//! Remembers through which relay each endpoint is reached.
//!
//! Packets go to the relay on which the endpoint was last heard. If there is none, or it has failed,
//! or the endpoint has stopped answering there, they go to every relay at which it may be.
//! A throttled relay is the last resort: small packets pass it quickly, and its backlog keeps arriving.

use std::collections::HashMap;
use std::sync::Arc;

use homing_base::{Mono, RelayRef};
use iroh::EndpointId;
use tracing::debug;

use super::uplink::Uplink;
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

    /// Notes a packet from an endpoint.
    pub(super) fn on_packet(
        &mut self,
        now: Mono,
        endpoint: EndpointId,
        uplink: &Arc<Uplink>,
        packet: &[u8],
    ) -> Arrival {
        let Some(route) = self.entry(now, endpoint) else { return Arrival::New };
        // A QUIC packet ends with its authentication tag.
        let tag = packet.last_chunk().map_or(0, |tail| u64::from_le_bytes(*tail));
        let other = route.via.as_ref().filter(|via| !Arc::ptr_eq(via, uplink));
        if other.is_some() && route.recent.contains(&tag) {
            return Arrival::Copy;
        }
        // Any relay can claim to forward an endpoint's packets, so a stranger's relay cannot take
        // over a route that works.
        let is_expected =
            || uplink.is_kept() || route.listed.iter().any(|r| r.url == uplink.relay.url);
        let stays = other.is_some_and(|via| {
            if uplink.judge().is_avoided(now) {
                return route.can_avoid(now);
            }
            let is_recent =
                now.since(route.heard) < ROUTE_SWITCH_AFTER && !via.judge().is_avoided(now);
            via.is_up() && !route.is_stale(now) && (is_recent || !is_expected())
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
                debug!(
                    endpoint = %endpoint.fmt_short(),
                    relay = uplink.relay.authority(),
                    reason,
                    "switching an endpoint to a relay"
                );
                route.via = Some(uplink.clone());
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
    /// Returns whether the route works well enough to do without a throttled relay.
    fn can_avoid(&self, now: Mono) -> bool {
        self.via.as_ref().is_some_and(|via| via.is_up())
            && self.waiting_since.is_none_or(|since| now.since(since) < ROUTE_PATIENCE_AVOIDING)
    }

    fn is_stale(&self, now: Mono) -> bool {
        self.waiting_since.is_some_and(|since| now.since(since) >= ROUTE_PATIENCE)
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
        let (uplink, _) = Uplink::new(relay, at(0));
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
    fn idle_routes_are_forgotten() {
        let (mut routes, relay) = (Routes::default(), uplink(1, true));
        routes.on_packet(at(0), peer(1), &relay, &[1; 20]);
        routes.on_packet(at(0).after(ROUTE_IDLE), peer(2), &relay, &[1; 20]);
        assert_eq!(routes.through(&relay), [peer(2)]);
    }
}
