//! Hellos and answers that are lost when a duplicate link is closed.

use std::collections::VecDeque;

use homing_types::Now;

use super::*;
use crate::fleets::wire::{Exchange, FleetMessage};
use crate::fleets::{Fleets, FleetsOutput, Need, PeerInfo};
use crate::message::LookupKey;

const RELAY: usize = 0;
const MEMBER: usize = 1;
const NODES: [u8; 2] = [9, WORKER];

/// A relay and a member, which notice a change of link at different times.
struct Pair {
    now: Now,
    sides: [Fleets; 2],
    /// Whether each side is sending on a link that works.
    connected: [bool; 2],
    in_flight: VecDeque<(usize, FleetMessage)>,
}

impl Pair {
    /// Joins the member, then restarts it with nothing but its key.
    fn after_move(now: Now, token: &Token) -> Self {
        let start = |side: usize| Fleets::new(now, key(NODES[side]), side == RELAY, "test".into());
        let sides = [RELAY, MEMBER].map(start);
        let mut pair = Self { now, sides, connected: [false; 2], in_flight: VecDeque::new() };
        pair.sides[MEMBER].join(now, token, None, false).unwrap();
        pair.connect(RELAY);
        pair.connect(MEMBER);
        pair.settle();
        pair.sides[MEMBER] = start(MEMBER);
        pair.sides[RELAY].handle_move(now, id(WORKER));
        pair.connect(RELAY);
        pair.connect(MEMBER);
        pair
    }

    fn connect(&mut self, side: usize) {
        let info = PeerInfo { seed: side == MEMBER, public: side == MEMBER, software: None };
        self.connected[side] = true;
        self.sides[side].handle_peer_up(id(NODES[1 - side]), info);
        self.send_from(side);
    }

    fn send_from(&mut self, side: usize) {
        while let Some(output) = self.sides[side].poll_output() {
            if let (FleetsOutput::Send(_, message), true) = (output, self.connected[side]) {
                self.in_flight.push_back((side, message));
            }
        }
    }

    fn deliver(&mut self, count: usize) {
        for _ in 0..count {
            let Some((from, message)) = self.in_flight.pop_front() else { return };
            self.sides[1 - from].handle_message(self.now, id(NODES[from]), message);
            self.send_from(1 - from);
        }
    }

    fn settle(&mut self) {
        self.deliver(50);
        assert!(self.in_flight.is_empty(), "the exchange does not end");
    }
}

#[test]
fn a_moved_member_recovers_whenever_its_first_link_closes() {
    let mut fleet = Fleet::empty(member);
    let token = fleet.invite("worker", |_| {});
    for delivered in 0..10 {
        for order in [[RELAY, MEMBER], [MEMBER, RELAY]] {
            let mut pair = Pair::after_move(fleet.world.clock(ADMIN), &token);
            pair.deliver(delivered);
            pair.in_flight.clear();
            pair.connected = [false; 2];
            for side in order {
                pair.connect(side);
                pair.settle();
            }
            let validity = pair.sides[MEMBER].views(pair.now).pop().and_then(|view| view.validity);
            assert_eq!(validity, Some(Ok(())), "after {delivered} messages, in order {order:?}");
        }
    }
}

#[test]
fn a_lookup_is_repeated_at_once_if_the_relay_answered_on_the_old_link() {
    let mut fleet = Fleet::empty(member);
    let token = fleet.invite("worker", |_| {});
    let mut pair = Pair::after_move(fleet.world.clock(ADMIN), &token);
    pair.settle();
    pair.connected[RELAY] = false;
    pair.sides[MEMBER].find(pair.now, RequestId(1), None, &LookupKey::NodeId(id(DB)), Need::Answer);
    pair.send_from(MEMBER);
    pair.settle();
    pair.connect(RELAY);
    pair.settle();
    pair.sides[MEMBER].handle_wakeup(pair.now);
    pair.send_from(MEMBER);
    let mut sent = pair.in_flight.iter();
    assert!(sent.any(|(_, message)| matches!(message, FleetMessage::About(_, Exchange::Find(..)))));
}
