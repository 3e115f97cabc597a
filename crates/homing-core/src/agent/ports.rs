//! Connects [`crate::ports`] to the agent and selects the peers that port prediction can help.

use std::collections::BTreeMap;
use std::net::IpAddr;

use homing_base::{NodeId, Now};

use super::Agent;
use super::protocols::Protocol;
use crate::io::{LinkId, Output, PortEvent};
use crate::message::{Message, Network};
use crate::ports::wire::PortMessage;
use crate::ports::{Pair, PortsOutput, Role};

pub(super) const PROTOCOL: Protocol = Protocol {
    payload: |message| if let Message::Port(bytes) = message { Some(bytes) } else { None },
    on_message: Agent::on_port_message,
    on_peer: None,
    tick: Agent::tick_ports,
    next_wakeup: |agent| agent.ports.deadline(),
};

impl Agent {
    pub(super) fn on_port_event(&mut self, now: Now, event: PortEvent) {
        self.dirty = true;
        if let PortEvent::Relayed { link, relayed } = event {
            if let Some(link) = self.links.link_mut(link) {
                if link.relayed != relayed {
                    link.path_since = now.mono;
                }
                link.relayed = relayed;
            }
            return;
        }
        self.ports.on_event(now.mono, event);
        self.pump_ports(now);
    }

    fn on_port_message(&mut self, now: Now, id: LinkId, peer: NodeId, bytes: &[u8]) {
        let Ok(message) = PortMessage::decode(bytes) else { return self.on_garbage(now, id) };
        self.tick_ports(now);
        if self.active() && self.is_admitted(now, peer) {
            self.ports.on_message(now.mono, peer, message);
        }
        self.pump_ports(now);
    }

    fn tick_ports(&mut self, now: Now) {
        let pairs = self.port_pairs(now);
        self.ports.maintain(now.mono, pairs);
        self.pump_ports(now);
    }

    /// Lists the trusted peers that are relayed because exactly one NAT is symmetric.
    fn port_pairs(&self, now: Now) -> BTreeMap<NodeId, Pair> {
        if !self.settings.port_prediction || !self.active() {
            return BTreeMap::new();
        }
        let Some(ours) = self.facts.as_ref().map(|facts| facts.network) else {
            return BTreeMap::new();
        };
        let candidates = self.candidates.iter().filter(|(_, door)| door.port_prediction);
        let pair = |(peer, door): (&NodeId, &super::MainDoor)| {
            let link = self.main_link(*peer).filter(|l| l.relayed && l.is_confirmed())?;
            let named = door.direct.iter().filter_map(|addr| match addr.ip() {
                IpAddr::V4(ip) => Some(ip),
                IpAddr::V6(_) => None,
            });
            let pair = Pair {
                role: role(ours, door.network, self.me < *peer)?,
                since: link.proven?.at,
                endpoint: door.endpoint,
                dialled: link.dial.is_some(),
                named: named.collect(),
            };
            self.is_admitted(now, *peer).then_some((*peer, pair))
        };
        candidates.filter_map(pair).collect()
    }

    pub(super) fn pump_ports(&mut self, now: Now) {
        while let Some(output) = self.ports.poll_output() {
            match output {
                PortsOutput::Request(request) => self.outputs.push_back(Output::Ports(request)),
                PortsOutput::Send(peer, message) => {
                    let link = self.main_link(peer).map(|link| link.id);
                    if let Some(link) = link.filter(|_| self.is_admitted(now, peer)) {
                        self.send(link, Message::Port(message.encode()));
                    }
                }
            }
        }
        self.counters.ports = self.ports.counts();
    }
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
