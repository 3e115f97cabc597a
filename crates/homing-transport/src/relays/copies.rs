//! Keeps copies of the latest packets that iroh has sent to an endpoint through the relays.

use std::collections::BTreeMap;
use std::sync::Arc;

use iroh::EndpointId;
use iroh_relay::protos::relay::Datagrams;
use parking_lot::Mutex;

/// QUIC declares a packet lost once one that is three later has arrived (RFC 9002 §6.1.1).
const PACKETS_PER_CONNECTION_MAX: usize = 4;
const PACKETS_MAX: usize = 32;
/// The bit that marks the packets of a handshake (RFC 9000 §17.2).
const LONG_HEADER: u8 = 0x80;

/// An endpoint, and the connection that has asked for the copies, or 0 for its detour.
type Key = (EndpointId, usize);

/// All running recordings. Normally there are none.
#[derive(Default)]
pub(super) struct Copies(Mutex<BTreeMap<Key, Latest>>);

/// Copies the packets to one endpoint until it is dropped.
pub(crate) struct Recording {
    copies: Arc<Copies>,
    key: Key,
}

/// The latest packets of each connection, oldest first.
#[derive(Default)]
struct Latest(Vec<Vec<u8>>);

impl Copies {
    pub(super) fn start(self: &Arc<Self>, endpoint: EndpointId, connection: usize) -> Recording {
        let key = (endpoint, connection);
        self.0.lock().insert(key, Latest::default());
        Recording { copies: self.clone(), key }
    }

    pub(super) fn note(&self, to: EndpointId, datagrams: &Datagrams) {
        let stride = datagrams.segment_size.map_or(usize::MAX, |size| size.get().into());
        for (_, latest) in self.0.lock().range_mut((to, 0)..=(to, usize::MAX)) {
            for packet in datagrams.contents.chunks(stride).filter(|it| it[0] & LONG_HEADER == 0) {
                latest.push(packet);
            }
        }
    }
}

impl Recording {
    /// Returns the packets since the last call.
    pub(crate) fn take(&self) -> Vec<Vec<u8>> {
        self.copies.0.lock().get_mut(&self.key).map(std::mem::take).unwrap_or_default().0
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.copies.0.lock().remove(&self.key);
    }
}

impl Latest {
    fn push(&mut self, packet: &[u8]) {
        // The connection's ID follows the first byte.
        let mut siblings = (0..self.0.len()).filter(|at| self.0[*at].get(1..4) == packet.get(1..4));
        if let Some(oldest) = siblings.nth_back(PACKETS_PER_CONNECTION_MAX - 1) {
            self.0.remove(oldest);
        } else if self.0.len() == PACKETS_MAX {
            self.0.remove(0);
        }
        self.0.push(packet.to_vec());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_connection_does_not_displace_the_packets_of_a_quiet_one() {
        let endpoint = iroh::SecretKey::from_bytes(&[1; 32]).public();
        let copies = Arc::new(Copies::default());
        let recording = copies.start(endpoint, 7);
        for number in 0..100_u8 {
            copies.note(endpoint, &Datagrams::from([0x40, number.min(1), 0, 0, number]));
            copies.note(endpoint, &Datagrams::from([LONG_HEADER, number, 0, 0, number]));
        }
        let numbers: Vec<_> = recording.take().iter().map(|it| it[4]).collect();
        assert_eq!(numbers, [0, 96, 97, 98, 99]);
        drop(recording);
        assert!(copies.0.lock().is_empty());
    }
}
