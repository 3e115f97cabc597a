//! Connects [`crate::ports`] to the agent and selects the peers that port prediction can help.

use std::net::IpAddr;

use homing_types::{Mono, NodeId};

use super::Protocol;
use crate::agent::change::Change;
use crate::agent::context::{Context, Part};
use crate::agent::state::{Setup, State};
use crate::agent::touched::Partners;
use crate::io::{LinkId, Output, PortEvent};
use crate::message::{Message, Network};
use crate::ports::wire::PortMessage;
use crate::ports::{Pair, Ports, PortsOutput, Role};

/// The state of port prediction.
pub(crate) struct PortState {
    machine: Ports,
    pairs: Partners<Pair>,
    /// The machine's deadline, which takes a pass over its pairs to find.
    wakeup: Option<Mono>,
}

impl PortState {
    pub(crate) fn new(setup: &mut Setup<'_>) -> Self {
        let seed = if setup.settings.port_prediction { setup.rng.bytes() } else { [0; 32] };
        Self { machine: Ports::new(seed), pairs: Partners::new(pair), wakeup: None }
    }
}

impl Part for Context<'_, PortState> {
    fn on_change(&mut self, change: &Change) {
        self.own().pairs.touched.note(change);
        if let (Change::NetworkChanged, now) = (change, self.now.mono) {
            self.own().machine.on_network_changed(now);
            self.pump();
        }
    }

    fn tick(&mut self) {
        self.maintain();
        self.ports.pairs.check(self);
    }

    fn next_wakeup(&self) -> Option<Mono> {
        self.ports.wakeup
    }
}

impl Protocol for Context<'_, PortState> {
    fn on_message(&mut self, link: LinkId, peer: NodeId, bytes: &[u8]) {
        let Ok(message) = PortMessage::decode(bytes) else {
            return self.emit(Change::GarbageReceived(link));
        };
        self.own().pairs.touch(peer);
        self.maintain();
        let now = self.now.mono;
        if self.is_active() && self.is_admitted(peer) {
            self.own().machine.on_message(now, peer, message);
            self.pump();
        }
    }
}

impl Context<'_, PortState> {
    pub(crate) fn on_event(&mut self, event: PortEvent) {
        let now = self.now.mono;
        self.own().machine.on_event(now, event);
        self.pump();
    }

    fn maintain(&mut self) {
        let now = self.now.mono;
        let review = self.review_partners(|ports| &mut ports.pairs);
        let PortState { machine, pairs, wakeup } = self.own();
        if !review.changes.is_empty() || wakeup.is_some_and(|at| at <= now) {
            machine.maintain(now, pairs.all().clone());
            self.pump();
        }
    }

    fn pump(&mut self) {
        while let Some(output) = self.own().machine.poll_output() {
            match output {
                PortsOutput::Request(request) => self.output(Output::Ports(request)),
                PortsOutput::Send(peer, message) => {
                    let link = self.connections.main_link(peer).map(|link| link.id);
                    if let Some(link) = link.filter(|_| self.is_admitted(peer)) {
                        self.send_request(link, Message::Port(message.encode()));
                    }
                }
            }
        }
        self.counters().ports = self.ports.machine.counts();
        self.own().wakeup = self.ports.machine.deadline();
    }
}

/// Describes a trusted peer that is relayed, if prediction can work between the two networks.
fn pair(state: &State, peer: NodeId) -> Option<Pair> {
    let is_enabled = state.settings.port_prediction && state.is_active();
    let facts = state.instance.facts.as_ref().filter(|_| is_enabled)?;
    let door = state.connections.doors.get(&peer).filter(|door| door.port_prediction)?;
    let link = state.connections.main_link(peer).filter(|l| l.relayed && l.is_confirmed())?;
    let named =
        state.connections.addresses.of_run(peer).into_iter().filter_map(|addr| match addr.ip() {
            IpAddr::V4(ip) => Some(ip),
            IpAddr::V6(_) => None,
        });
    let pair = Pair {
        role: role(facts.network, door.network, state.me < peer)?,
        since: link.proven?.at,
        endpoint: door.endpoint,
        dialled: link.dial.is_some(),
        named: named.collect(),
    };
    state.is_admitted(peer).then_some(pair)
}

/// Returns our role, or `None` if prediction cannot work between these networks.
fn role(ours: Network, theirs: Network, lower_id: bool) -> Option<Role> {
    let v4 = |network: Network| network.udp_v4 == Some(true);
    match (ours.mapping_varies?, theirs.mapping_varies?) {
        _ if !v4(ours) || !v4(theirs) => None,
        (false, true) => Some(Role::Easy),
        (true, false) => Some(Role::Hard),
        (false, false) => Some(if lower_id { Role::Initiator } else { Role::Responder }),
        (true, true) => None,
    }
}
