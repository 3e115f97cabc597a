//! The protocols that share the agent's links, and the interface that they implement.
//!
//! A new protocol adds an adapter module with a [`Protocol`] constant and a row in [`PROTOCOLS`].
//! Dispatch, rate limiting, ticks and wakeups follow from the list.

use homing_base::{Mono, NodeId, Now};

use super::{Agent, dht, fleets, gossip, mail, ports, references, witness};
use crate::io::LinkId;
use crate::links::rate::Bucket;
use crate::message::Message;
use crate::view::Counters;

/// Every protocol with its rate budget per link, in tick order.
///
/// Separate budgets keep one protocol from starving another; excess messages are dropped and
/// counted. A protocol without a budget shares the control budget; exceeding that closes the link.
pub(super) const PROTOCOLS: [(Protocol, Option<Budget>); 7] = [
    // Fleets come first, because the other protocols depend on who is a member.
    (
        fleets::PROTOCOL,
        Some(Budget { per_second: 64, burst: 1_024, shed: |c| c.messages_shed += 1 }),
    ),
    (dht::PROTOCOL, Some(Budget { per_second: 100, burst: 400, shed: |c| c.dht_shed += 1 })),
    (gossip::PROTOCOL, Some(Budget { per_second: 64, burst: 512, shed: |c| c.gossip_shed += 1 })),
    (mail::PROTOCOL, Some(Budget { per_second: 64, burst: 256, shed: |c| c.mail_shed += 1 })),
    // A message costs up to two signature checks; the burst covers all references of one agent.
    (
        references::PROTOCOL,
        Some(Budget { per_second: 16, burst: 512, shed: |c| c.references_shed += 1 }),
    ),
    (witness::PROTOCOL, None),
    (ports::PROTOCOL, None),
];

/// The functions through which the agent drives a protocol.
pub(super) struct Protocol {
    /// Returns the payload of a message that belongs to this protocol.
    pub(super) payload: fn(&Message) -> Option<&[u8]>,
    /// Handles a payload from an authenticated peer.
    pub(super) on_message: fn(&mut Agent, Now, LinkId, NodeId, &[u8]),
    /// Reacts to a change in the peers; `None` if comparing them in `tick` is enough.
    pub(super) on_peer: Option<fn(&mut Agent, Now, PeerEvent)>,
    /// Runs the work that is due.
    pub(super) tick: fn(&mut Agent, Now),
    /// Returns the time at which `tick` is next needed.
    pub(super) next_wakeup: fn(&Agent) -> Option<Mono>,
}

/// A change in the set of peers or in their state.
#[derive(Clone, Copy, Debug)]
pub(super) enum PeerEvent {
    /// A link was authenticated.
    LinkUp { link: LinkId, peer: NodeId },
    /// An authenticated link closed; the peer may have others.
    LinkDown { peer: NodeId },
    /// The trust, instance, main door or preferred link of some peer changed.
    Changed,
}

/// The rate of messages that one link may carry for one protocol.
pub(super) struct Budget {
    per_second: u64,
    burst: u64,
    /// Counts a dropped message.
    pub(super) shed: fn(&mut Counters),
}

impl Budget {
    pub(super) fn bucket(&self, now: Mono) -> Bucket {
        Bucket::new(now, self.burst, self.per_second * 60)
    }
}

impl Agent {
    pub(super) fn on_peer_event(&mut self, now: Now, event: PeerEvent) {
        for on_peer in PROTOCOLS.iter().filter_map(|(protocol, _)| protocol.on_peer) {
            on_peer(self, now, event);
        }
    }
}
