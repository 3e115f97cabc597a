//! The interface between the simulated world and a DHT implementation.

use homing_dht::{
    Class, CommandId, Dht, DhtCommand, DhtInput, DhtOutput, Message, Mode, Outcome, Report, Slot,
};
use homing_types::{Mono, NodeId, Now};

use super::adversary::Liar;
use super::oracle::Oracle;
use super::settings::Settings;
use super::value::{Contact, SimLocator, SimValue};

/// The daemon's DHT, in any of its modes.
pub(crate) type Kademlia<V> = Dht<SimLocator, V>;
/// The signing key for a machine's values.
pub(crate) type Key<M> = <<M as Machine>::Value as SimValue>::Key;

pub(crate) enum Output<M: Machine> {
    Send { to: u32, class: Class, message: M::Message },
    Done { id: CommandId, outcome: Outcome<SimLocator, M::Value>, report: Report },
}

/// A DHT node that does no I/O and reads no clock.
pub(crate) trait Machine: Sized {
    type Value: SimValue;
    type Message;

    /// How long a link stays open after maintenance has used it.
    const UPKEEP_LINK_IDLE: std::time::Duration = homing_core::limits::DHT_UPKEEP_LINK_IDLE;

    fn start(of: &Settings, me: Contact, server: bool, seed: [u8; 32], now: Now) -> Self;
    fn command(&mut self, now: Now, id: CommandId, command: DhtCommand<SimLocator, Self::Value>);
    fn receive(&mut self, now: Now, from: Contact, message: Self::Message);
    fn wake(&mut self, now: Now);
    fn poll(&mut self) -> Option<Output<Self>>;
    fn next_wakeup(&self) -> Option<Mono>;
    /// Returns the handles of the closest nodes in this node's routing state.
    fn neighbours(&self) -> Vec<u32>;
    /// Returns the neighbours that a node with perfect knowledge would have.
    fn true_neighbours(servers: &Oracle, me: &Contact, k: usize) -> Vec<u32>;
    /// Returns whether this node stores the agent's record.
    fn holds(&self, now: Now, agent: &NodeId) -> bool;
    fn is_answer(message: &Self::Message) -> bool;
    fn wire_len(message: &Self::Message) -> usize;
    /// Returns a malicious node's reply, or `None` if it answers this request honestly.
    fn lie(request: &Self::Message, liar: &Liar<'_, Self::Value>) -> Option<Self::Message>;

    /// Returns the message's index in [`homing_dht::Body::KINDS`], if it has one.
    fn kind(_: &Self::Message) -> Option<usize> {
        None
    }

    fn cluster_depth(&self) -> Option<u8> {
        None
    }

    fn switch_mode(&mut self, _: Now, _: Mode) {}
}

impl<V: SimValue> Machine for Kademlia<V> {
    type Value = V;
    type Message = Box<Message<SimLocator, V::Wire>>;

    fn start(of: &Settings, me: Contact, server: bool, seed: [u8; 32], now: Now) -> Self {
        Dht::new(of.config.clone(), me, server, seed, now)
    }

    fn command(&mut self, now: Now, id: CommandId, command: DhtCommand<SimLocator, V>) {
        self.handle(now, DhtInput::Command { id, command });
    }

    fn receive(&mut self, now: Now, from: Contact, message: Self::Message) {
        self.handle(now, DhtInput::Message { from, message: *message });
    }

    fn wake(&mut self, now: Now) {
        self.handle(now, DhtInput::Wakeup);
    }

    fn poll(&mut self) -> Option<Output<Self>> {
        std::iter::from_fn(|| self.poll_output()).find_map(|output| match output {
            DhtOutput::Send { to, message, class } => {
                Some(Output::Send { to: to.place.handle, class, message: Box::new(message) })
            }
            DhtOutput::Done { id, outcome, report } => Some(Output::Done { id, outcome, report }),
            DhtOutput::Newer { .. } | DhtOutput::Persist { .. } => None,
        })
    }

    fn next_wakeup(&self) -> Option<Mono> {
        Dht::next_wakeup(self)
    }

    fn neighbours(&self) -> Vec<u32> {
        self.table().siblings().map(|e| e.contact.place.handle).collect()
    }

    fn true_neighbours(servers: &Oracle, me: &Contact, k: usize) -> Vec<u32> {
        servers.closest(&me.id, k, Some(me.place.handle))
    }

    fn holds(&self, now: Now, agent: &NodeId) -> bool {
        self.values().find(&Slot::agent(*agent), now).next().is_some()
    }

    fn is_answer(message: &Self::Message) -> bool {
        message.body.is_answer()
    }

    fn wire_len(message: &Self::Message) -> usize {
        message.wire_len::<V>()
    }

    fn lie(request: &Self::Message, liar: &Liar<'_, V>) -> Option<Self::Message> {
        let body = liar.answer(&request.body)?;
        Some(Box::new(Message { id: request.id, server: true, body }))
    }

    fn kind(message: &Self::Message) -> Option<usize> {
        Some(message.body.kind())
    }

    fn cluster_depth(&self) -> Option<u8> {
        self.leaf().map(|leaf| leaf.depth)
    }

    fn switch_mode(&mut self, now: Now, mode: Mode) {
        self.set_mode(mode, now);
    }
}
