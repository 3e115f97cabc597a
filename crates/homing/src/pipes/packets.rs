//! Frames UDP datagrams as `length u16 ‖ bytes` on one stream per client (`spec/11-sessions.md`).
//!
//! Unlike QUIC datagrams, a stream suffers head-of-line blocking. It is used because the local API
//! carries only streams, and QUIC datagrams are limited to about 1,200 bytes.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use homing_api::client::RawStream;
use homing_api::places::Host;
use homing_api::{ApiError, Code};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UdpSocket;
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::dial::{Dialer, Preamble, is_transient};
use crate::output;

/// The preamble of a listener that accepts datagrams.
pub(crate) const PREAMBLE: Preamble = Preamble {
    bytes: *b"HDGM\x01",
    missing: "the other side does not accept datagrams",
    hint: "add --to udp:PORT to `listen` there",
};
/// The queue length per stream. Overflow drops the oldest datagram.
const QUEUE_MAX: usize = 256;
/// The maximum number of concurrent UDP clients. Another takes the place of the longest silent one.
const FLOWS_MAX: usize = 1_024;
/// A stream that is idle for this long is closed.
const IDLE_MAX: Duration = Duration::from_secs(60);
const DATAGRAM_BYTES_MAX: usize = 65_535;

#[derive(Debug, Default)]
struct Queue {
    packets: Mutex<VecDeque<Vec<u8>>>,
    filled: Notify,
}

impl Queue {
    fn push(&self, packet: &[u8]) {
        let mut packets = self.packets.lock();
        if packets.len() >= QUEUE_MAX {
            packets.pop_front();
        }
        packets.push_back(packet.to_vec());
        self.filled.notify_one();
    }

    async fn next(&self) -> Vec<u8> {
        loop {
            let filled = self.filled.notified();
            if let Some(packet) = self.packets.lock().pop_front() {
                return packet;
            }
            filled.await;
        }
    }
}

/// The stream of one client.
struct Flow {
    queue: Arc<Queue>,
    last_sent: Instant,
    task: AbortHandle,
}

/// Makes room for another flow. A resolver sends each query from a new port, and never returns to it.
fn make_room(flows: &mut BTreeMap<SocketAddr, Flow>) {
    if flows.len() < FLOWS_MAX {
        return;
    }
    let rank = |flow: &Flow| (!flow.task.is_finished(), flow.last_sent);
    let oldest = flows.iter().min_by_key(|(_, flow)| rank(flow)).map(|(from, _)| *from);
    if let Some(flow) = oldest.and_then(|from| flows.remove(&from)) {
        flow.task.abort();
    }
}

/// Forwards datagrams from `socket` forever, with one stream per client address. Unless it
/// `is_shared`, only this user and root are served.
pub(crate) async fn forward(
    socket: UdpSocket,
    dialler: Dialer,
    timeout: Duration,
    is_shared: bool,
) -> ! {
    let socket = Arc::new(socket);
    let mut flows = BTreeMap::<SocketAddr, Flow>::new();
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
    loop {
        // Errors here are ICMP reports about earlier datagrams.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        if let Some(flow) = flows.get_mut(&from).filter(|flow| !flow.task.is_finished()) {
            flow.queue.push(&buffer[..length]);
            flow.last_sent = Instant::now();
            continue;
        }

        make_room(&mut flows);
        let queue = Arc::new(Queue::default());
        queue.push(&buffer[..length]);
        let (dialler, socket, packets) = (dialler.clone(), socket.clone(), queue.clone());
        let task = tokio::spawn(async move {
            let opened = async {
                if !is_shared {
                    homing_gateway::check_sender(from).await?;
                }
                dialler.until(Instant::now() + timeout, is_transient).await
            };
            match opened.await {
                Ok(stream) => {
                    pump(stream, &packets, Program { socket: &socket, at: Some(from) }).await
                }
                Err(error) => output::inform_of_failure(&format!("datagrams from {from}"), &error),
            }
        });
        flows.insert(from, Flow { queue, last_sent: Instant::now(), task: task.abort_handle() });
    }
}

/// Relays one stream's datagrams to and from a local UDP server.
pub(crate) async fn serve(mut stream: RawStream, to: &Host) -> Result<(), ApiError> {
    let socket = super::address::connect_udp(to).await.map_err(|e| {
        ApiError::new(Code::StreamBroken, format!("cannot reach udp:{to}")).why(e.to_string())
    })?;
    let written = stream.io.write_all(&PREAMBLE.bytes).await;
    written
        .map_err(|e| ApiError::new(Code::StreamBroken, "the stream broke").why(e.to_string()))?;
    let queue = Queue::default();
    let listening = async {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            // An error means the server is temporarily down.
            match socket.recv(&mut buffer).await {
                Ok(length) => queue.push(&buffer[..length]),
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    tokio::select! {
        () = pump(stream, &queue, Program { socket: &socket, at: None }) => Ok(()),
        () = listening => Ok(()),
    }
}

/// The local UDP program. If `at` is `None`, the socket is already connected to it.
#[derive(Clone, Copy)]
struct Program<'a> {
    socket: &'a UdpSocket,
    at: Option<SocketAddr>,
}

impl Program<'_> {
    async fn send(self, packet: &[u8]) -> io::Result<usize> {
        match self.at {
            Some(at) => self.socket.send_to(packet, at).await,
            None => self.socket.send(packet).await,
        }
    }
}

/// Relays datagrams until the stream ends or is idle for [`IDLE_MAX`].
async fn pump(stream: RawStream, queue: &Queue, program: Program<'_>) {
    let (mut reader, mut writer) = tokio::io::split(stream.io);
    let started = Instant::now();
    // The time of the last datagram, in milliseconds since the start.
    let passed = AtomicU64::new(0);
    let note = || passed.store(started.elapsed().as_millis() as u64, Ordering::Relaxed);

    let outward = async {
        loop {
            let packet = queue.next().await;
            let mut framed = (packet.len() as u16).to_be_bytes().to_vec();
            framed.extend(packet);
            writer.write_all(&framed).await?;
            note();
        }
        #[expect(unreachable_code, reason = "names the type of the error")]
        io::Result::Ok(())
    };

    let inward = async {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let length = usize::from(reader.read_u16().await?);
            reader.read_exact(&mut buffer[..length]).await?;
            note();
            // Ignore errors, because UDP allows loss.
            let _ = program.send(&buffer[..length]).await;
        }
        #[expect(unreachable_code, reason = "names the type of the error")]
        io::Result::Ok(())
    };

    let idle = async {
        loop {
            let until = Duration::from_millis(passed.load(Ordering::Relaxed)) + IDLE_MAX;
            if started.elapsed() >= until {
                return;
            }
            tokio::time::sleep_until(started + until).await;
        }
    };

    tokio::select! { _ = outward => {}, _ = inward => {}, () = idle => {} }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_full_queue_drops_the_oldest() {
        let queue = Queue::default();
        for n in 0..QUEUE_MAX + 2 {
            queue.push(&(n as u32).to_be_bytes());
        }
        assert_eq!(queue.next().await, 2_u32.to_be_bytes());
        assert_eq!(queue.packets.lock().len(), QUEUE_MAX - 1);
    }
}
