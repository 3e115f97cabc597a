//! An optional TUN interface that carries any IPv6 traffic to trusted peers.
//!
//! ```text
//! program ──► homing0 (fd00::/8) ──► outgoing ──QUIC datagrams──► peer's incoming ──► homing0 ──► program
//! ```
//! Each direction is authorised through a stream to the `tun` service, and packets travel as
//! datagrams on its connection ([`frame`], `spec/13-tun.md`). The device disappears with the
//! process. See `docs/guides/tun.md`, and `homing_discovery::dns` for names.

mod counts;
mod device;
mod frame;
mod incoming;
mod limits;
mod outgoing;
mod packet;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use homing_api::agent::TunFacts;
use homing_home::config::TunConfig;
use homing_streams::dialer::Dialer;
use homing_types::{Address, Service};

use counts::{Counts, Drop};
use device::{AsyncDevice, VIRTIO_NET_HDR_LEN, is_gone};
use outgoing::Outgoing;

/// The prefix of all agent addresses (RFC 4193 §3.1). More specific routes take precedence.
const PREFIX_BITS: u8 = 8;

/// The interface of this daemon.
pub struct Interface {
    device: AsyncDevice,
    address: Address,
    name: String,
    mtu: u16,
    counts: Counts,
}

impl std::fmt::Debug for Interface {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Interface({})", self.name)
    }
}

impl Interface {
    /// Creates the device with this agent's address and a route to all others.
    ///
    /// # Errors
    /// If `CAP_NET_ADMIN` or `/dev/net/tun` is missing, IPv6 is disabled, or the name is taken.
    /// Always outside Linux.
    pub fn open(wanted: &TunConfig, address: Address) -> io::Result<Arc<Self>> {
        let device = device::open(wanted, address.ip(), PREFIX_BITS)?;
        let (name, mtu) = (wanted.name.clone(), wanted.mtu);
        Ok(Arc::new(Self { device, address, name, mtu, counts: Counts::default() }))
    }

    /// Forwards packets until the node stops.
    pub fn serve(self: &Arc<Self>, dialer: &Dialer) {
        let ports: Vec<_> = dialer.transport.bound().iter().map(SocketAddr::port).collect();
        let (listener, health) =
            (dialer.streams.listen_built_in(Service::TUN), dialer.health.clone());
        let outgoing = Outgoing::new(self.clone(), dialer, ports.clone());
        let incoming = incoming::run(self.clone(), listener, ports.into());
        let name = self.name.clone();
        dialer.agent.spawn(async move {
            tokio::select! {
                error = outgoing.run() => health.raise("tun_off", format!("{name} is gone: {error}")),
                () = incoming => {}
            }
        });
    }

    /// Describes the interface for `homing status`.
    pub fn facts(&self) -> TunFacts {
        let (sent_packets, sent_bytes) = self.counts.sent.read();
        let (received_packets, received_bytes) = self.counts.received.read();
        let drops = self.counts.drops().into_iter().filter(|(_, count)| *count > 0);
        TunFacts {
            name: self.name.clone(),
            mtu: self.mtu,
            sent_packets,
            sent_bytes,
            received_packets,
            received_bytes,
            dropped: drops.map(|(why, count)| (why.to_owned(), count)).collect(),
        }
    }

    /// Returns all counters, for metrics.
    pub fn counts(&self) -> &Counts {
        &self.counts
    }

    /// Writes a locally generated packet to the device.
    async fn write_one(&self, packet: &[u8]) {
        let framed = [&[0; VIRTIO_NET_HDR_LEN][..], packet].concat();
        if self.device.send(&framed).await.is_err() {
            self.counts.dropped(Drop::Device, 1);
        }
    }
}
