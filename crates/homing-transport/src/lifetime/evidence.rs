//! The signs that a peer's process has ended.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};

use homing_types::{Mono, NodeId};
use iroh::EndpointId;
use parking_lot::Mutex;

use crate::limits::{DEPARTURE_MEMORY, DEPARTURES_MAX};

/// Until when each peer had only silent streams. That is [`Mono::MAX`] while it lasts.
#[derive(Debug, Default)]
pub(crate) struct SilentPeers(Mutex<HashMap<NodeId, Mono>>);

impl SilentPeers {
    pub(crate) fn set(&self, now: Mono, peers: &[NodeId]) {
        let mut table = self.0.lock();
        table.retain(|_, until| {
            *until = now.min(*until);
            now.since(*until) < DEPARTURE_MEMORY
        });
        table.extend(peers.iter().map(|peer| (*peer, Mono::MAX)));
    }

    pub(crate) fn until(&self, peer: NodeId) -> Option<Mono> {
        self.0.lock().get(&peer).copied()
    }
}

/// When endpoints have left a relay, as one connection to that relay was told.
#[derive(Debug, Default)]
pub(crate) struct Departures(Mutex<HashMap<EndpointId, Mono>>);

impl Departures {
    pub(crate) fn note(&self, now: Mono, endpoint: EndpointId) {
        let mut table = self.0.lock();
        if table.len() >= table.capacity().min(DEPARTURES_MAX) {
            table.retain(|_, at| now.since(*at) < DEPARTURE_MEMORY);
        }
        if table.len() < DEPARTURES_MAX {
            table.insert(endpoint, now);
        }
    }

    pub(crate) fn of(&self, endpoint: EndpointId) -> Option<Mono> {
        self.0.lock().get(&endpoint).copied()
    }

    /// Forgets them all when the connection ends, because a relay that stops drops everybody.
    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}

/// Returns whether an address belongs to this host, and no UDP socket has its port.
///
/// From another host the same ICMP error proves nothing, since firewalls and NATs send it too.
pub(super) fn is_closed_here(address: SocketAddr) -> bool {
    let knock = || {
        // This fails for the address of another host.
        let socket = UdpSocket::bind((address.ip(), 0))?;
        socket.set_nonblocking(true)?;
        socket.connect(address)?;
        socket.send(&[0])?;
        socket.recv(&mut [0])
    };
    knock().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}
