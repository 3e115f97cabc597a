//! The protocols that share the agent's links.
//!
//! Each module connects one state machine to the agent. To add a protocol, give its state a
//! `new(&mut Setup)`, implement [`Part`] and [`Protocol`] for its [`Context`], and list it here. Its
//! variant of [`Message`], its field of the state, rate limits, ticks and wakeups follow from that.

pub(crate) mod availability;
pub(crate) mod dht;
pub(crate) mod fleets;
pub(crate) mod gossip;
pub(crate) mod introductions;
pub(crate) mod keeper;
pub(crate) mod keys;
pub(crate) mod mail;
pub(crate) mod ports;
pub(crate) mod references;
pub(crate) mod registry;
pub(crate) mod witness;

use homing_types::{Mono, NodeId};

use super::context::{Context, Effects, Part};
use super::state::State;
use crate::io::LinkId;
use crate::links::rate::Bucket;
use crate::message::Message;
use crate::view::Counters;

/// Calls a macro with every protocol, in tick order. A row has the variant of [`Message`], its
/// number on the wire, its name in counters, and the protocol's state.
macro_rules! with_protocols {
    ($callback:ident) => {
        $callback! {
            /// An encoded [`crate::key_checks::KeyMessage`].
            Keys = 22, "keys", keys::KeyState;
            // Fleets come next, because the other protocols depend on who is a member.
            /// An encoded [`crate::fleets::wire`] message.
            Fleet = 19, "fleet", fleets::FleetState;
            /// An encoded [`crate::introductions::IntroductionMessage`].
            Introduction = 23, "introduction", introductions::IntroductionState;
            /// An encoded [`homing_dht::wire`] message.
            Dht = 13, "dht", dht::DhtState;
            /// An encoded [`homing_gossip::wire`] message.
            Gossip = 14, "gossip", gossip::GossipState;
            /// An encoded [`crate::messages::wire`] message.
            Mail = 15, "mail", mail::MailState;
            /// An encoded [`crate::references::wire`] message.
            Reference = 16, "reference", references::ReferenceState;
            /// An encoded message of [`crate::audit::witness`].
            Audit = 17, "audit", witness::WitnessState;
            /// An encoded [`crate::ports::wire`] message.
            Port = 18, "port", ports::PortState;
            /// An encoded [`crate::availability::AvailabilityMessage`].
            Availability = 20, "availability", availability::AvailabilityState;
            /// An encoded [`crate::audit::history::wire`] message.
            Keeper = 21, "keeper", keeper::KeeperState;
            /// A request or reply between two registries, which only they read.
            Registry = 28, "registry", registry::RegistryState;
        }
    };
}
pub(crate) use with_protocols;

/// A part that exchanges messages with authenticated peers.
pub(crate) trait Protocol: Part {
    /// The protocol's own rate per link, which keeps it from starving another. Without one it shares
    /// the control budget, and exceeding that closes the link.
    const BUDGET: Option<Budget> = None;
    /// Whether its messages are so frequent that they must not make every part tick.
    const HIGH_VOLUME: bool = false;

    /// Handles the payload of a message.
    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]);
}

/// The rate of messages that one link may carry for one protocol. The excess is dropped.
pub(crate) struct Budget {
    pub per_second: u64,
    pub burst: u64,
    /// Counts a dropped message.
    pub shed: fn(&mut Counters),
}

impl Budget {
    pub(crate) fn bucket(&self, now: Mono) -> Bucket {
        Bucket::new(now, self.burst, self.per_second * 60)
    }
}

macro_rules! dispatch {
    ($($(#[$doc:meta])* $variant:ident = $number:tt, $kind:tt, $module:ident::$part:ident;)*) => {
        /// Returns the budget of the protocol that a message belongs to.
        pub(super) fn budget(message: &Message) -> Option<Budget> {
            match message {
                $(Message::$variant(_) => Context::<$module::$part>::BUDGET,)*
                _ => None,
            }
        }

        /// Gives a message to its protocol, and returns when the parts must tick because of it.
        pub(super) fn deliver(
            state: &mut State,
            effects: &mut Effects,
            link: LinkId,
            peer: NodeId,
            message: &Message,
        ) -> Option<Mono> {
            let now = state.now.mono;
            match message {
                $(Message::$variant(bytes) => {
                    run(Context::<$module::$part>::new(state, effects), now, link, peer, bytes)
                })*
                _ => None,
            }
        }
    };
}

with_protocols!(dispatch);

fn run<P: Protocol>(
    mut part: P,
    now: Mono,
    link: LinkId,
    peer: NodeId,
    bytes: &[u8],
) -> Option<Mono> {
    part.on_message(link, peer, bytes);
    if P::HIGH_VOLUME { part.next_wakeup() } else { Some(now) }
}
