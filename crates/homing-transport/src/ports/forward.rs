//! Forwards packets between iroh's socket and a socket that has traversed the NATs.
//!
//! ```text
//! iroh 0.0.0.0:P ◄──► 127.a.b.c:E entry ┃ forwarder ┃ punched socket ◄── NATs ──► the peer's forwarder
//! ```
//! iroh cannot adopt another socket, so it treats the loopback *entry* as the peer's address.
//! Encrypted QUIC packets are copied in batches (GRO, GSO) with their ECN bits, and only from
//! iroh's socket or the peer's port. An active path is probed every few seconds, so the forwarder
//! stops after [`IDLE`] of silence.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use homing_os::random::random_seed;
use noq::udp::RecvMeta;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use super::probe::{Kind, Probes};
use crate::batch_socket::{BATCH_BYTES, BatchSocket};
use crate::limits::FORWARDER_IDLE as IDLE;

/// The forwarder for one port pair.
pub(super) struct Forwarder {
    punched: BatchSocket,
    peer: SocketAddr,
    entry: BatchSocket,
    at: SocketAddrV4,
    door: SocketAddr,
    probes: Probes,
}

impl Forwarder {
    /// Binds the entry socket. `door` is iroh's local address.
    pub(super) async fn bind(
        (punched, peer): super::attempt::SocketPath,
        door: SocketAddr,
        probes: Probes,
    ) -> io::Result<Self> {
        // Other peers see this address, so it must be harmless on their machines.
        let [a, b, c, ..] = random_seed();
        let entry = match UdpSocket::bind((Ipv4Addr::new(127, a, b, c.clamp(2, 253)), 0)).await {
            Ok(socket) => socket,
            // Some systems only configure 127.0.0.1.
            Err(_) => UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?,
        };
        let SocketAddr::V4(at) = entry.local_addr()? else {
            return Err(io::ErrorKind::Other.into());
        };
        Ok(Self {
            punched: BatchSocket::new(punched)?,
            peer,
            entry: BatchSocket::new(entry)?,
            at,
            door,
            probes,
        })
    }

    /// Returns the entry address.
    pub(super) fn at(&self) -> SocketAddrV4 {
        self.at
    }

    /// Carries packets until the peer falls silent or a socket fails.
    pub(super) async fn run(self) {
        let ended = tokio::select! {
            ended = self.inward() => ended,
            ended = self.outward() => ended,
        };
        tracing::debug!(entry = %self.at, peer = %self.peer, ?ended, "a predicted path ended");
    }

    async fn inward(&self) -> io::Result<()> {
        let mut buffer = vec![0; BATCH_BYTES];
        loop {
            let Ok(meta) = timeout(IDLE, self.receive(&mut buffer)).await else { return Ok(()) };
            let meta = meta?;
            match self.probes.read(&buffer[..meta.len]) {
                // Our answer was lost.
                Some(Kind::Settle) => {
                    let answer = self.probes.write(Kind::Agreed);
                    self.punched.socket.send_to(answer, self.peer).await?;
                }
                Some(_) => {}
                None => self.entry.send(self.door, &meta, &buffer[..meta.len]).await?,
            }
        }
    }

    /// Receives the next batch from the peer.
    async fn receive(&self, buffer: &mut [u8]) -> io::Result<RecvMeta> {
        loop {
            let meta = self.punched.recv(buffer).await?;
            if meta.addr == self.peer {
                return Ok(meta);
            }
        }
    }

    async fn outward(&self) -> io::Result<()> {
        let mut buffer = vec![0; BATCH_BYTES];
        loop {
            let meta = self.entry.recv(&mut buffer).await?;
            if meta.addr == self.door {
                self.punched.send(self.peer, &meta, &buffer[..meta.len]).await?;
            }
        }
    }
}
