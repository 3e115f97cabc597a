//! A UDP socket that receives and sends packets in batches (GRO, GSO), with their ECN bits.

use std::io::{self, IoSliceMut};
use std::net::SocketAddr;

use noq::udp::{RecvMeta, Transmit, UdpSocketState};
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::limits::FORWARDER_QUEUE_BYTES;

/// The size of the largest batch.
pub(crate) const BATCH_BYTES: usize = 65_536;

pub(crate) struct BatchSocket {
    pub(crate) socket: UdpSocket,
    state: UdpSocketState,
}

impl BatchSocket {
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        // The system may allow less.
        state.set_recv_buffer_size((&socket).into(), FORWARDER_QUEUE_BYTES).ok();
        state.set_send_buffer_size((&socket).into(), FORWARDER_QUEUE_BYTES).ok();
        Ok(Self { socket, state })
    }

    pub(crate) async fn recv(&self, buffer: &mut [u8]) -> io::Result<RecvMeta> {
        let mut meta = [RecvMeta::default()];
        let read = || {
            let mut buffers = [IoSliceMut::new(buffer)];
            self.state.recv((&self.socket).into(), &mut buffers, &mut meta)
        };
        self.socket.async_io(Interest::READABLE, read).await?;
        Ok(meta[0])
    }

    pub(crate) async fn send(
        &self,
        destination: SocketAddr,
        meta: &RecvMeta,
        bytes: &[u8],
    ) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        let stride = meta.stride.clamp(1, bytes.len());
        for contents in bytes.chunks(stride * self.state.max_gso_segments().get()) {
            let segment_size = (stride < contents.len()).then_some(stride);
            let transmit =
                Transmit { destination, ecn: meta.ecn, contents, segment_size, src_ip: None };
            let write = || match self.state.try_send((&self.socket).into(), &transmit) {
                // Treat other errors as packet loss, which QUIC handles.
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => Ok(()),
                sent => sent,
            };
            self.socket.async_io(Interest::WRITABLE, write).await?;
        }
        Ok(())
    }
}
