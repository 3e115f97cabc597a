//! Emulates a UDP link in user space, for kernels without `netem`.
//!
//! ```text
//! client ──► [loss] ──► [bottleneck: rate, buffer] ──► [delay] ──► server      and the same way back
//! ```
//! Loss is seeded and the buffer is tail-drop. Each direction has a receiving and a sending thread,
//! which preserves order and avoids coarse async timers.

use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use socket2::{Domain, Protocol, Socket, Type};

/// Buffer size, larger than any QUIC packet.
const PACKET_BYTES_MAX: usize = 65_536;
/// Socket buffer size, which absorbs scheduling delays.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;

/// The link's impairments in each direction.
#[derive(Clone, Copy, Debug)]
pub struct Conditions {
    /// The one-way delay.
    pub delay: Duration,
    pub loss_permille: u64,
    /// Bits per second, or `None` for unlimited.
    pub rate: Option<f64>,
}

/// A rate-limited queue shared by several links.
#[derive(Debug)]
pub struct Bottleneck {
    rate: f64,
    buffer: Duration,
    free_at: Mutex<Instant>,
}

impl Bottleneck {
    /// Creates a bottleneck with a rate in bits per second and a maximum queueing delay.
    pub fn new(rate: f64, buffer: Duration) -> Arc<Self> {
        Arc::new(Self { rate, buffer, free_at: Mutex::new(Instant::now()) })
    }

    /// Returns a packet's departure time, or `None` if the buffer is full.
    fn pass(&self, now: Instant, bytes: usize) -> Option<Instant> {
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        let begins = (*free_at).max(now);
        if begins - now > self.buffer {
            return None;
        }
        *free_at = begins + Duration::from_secs_f64(bytes as f64 * 8.0 / self.rate);
        Some(*free_at)
    }
}

/// A running link; its threads end when it is dropped.
pub struct Link {
    /// The address that the client sends to.
    pub entrance: SocketAddr,
    stop: Arc<AtomicBool>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Link {
    /// Opens a link to `server` for one client.
    pub fn open(
        server: SocketAddr,
        conditions: Conditions,
        bottleneck: Option<Arc<Bottleneck>>,
        seed: u64,
    ) -> Result<Self> {
        let (front, back) = (Arc::new(socket()?), Arc::new(socket()?));
        let entrance = front.local_addr()?;
        let stop = Arc::new(AtomicBool::new(false));
        let client = Arc::new(Mutex::new(None));
        let there = LinkDirection { conditions, bottleneck, seed, stop: stop.clone() };
        // The return path carries only acknowledgements, so it needs no bottleneck.
        let back_again = LinkDirection { bottleneck: None, seed: seed ^ 1, ..there.clone() };
        let (learn, known) = (client.clone(), client);
        there.run(front.clone(), back.clone(), move |from| {
            *learn.lock().unwrap_or_else(PoisonError::into_inner) = Some(from);
            Some(server)
        });
        back_again.run(back, front, move |_| *known.lock().unwrap_or_else(PoisonError::into_inner));
        Ok(Self { entrance, stop })
    }
}

#[derive(Clone)]
struct LinkDirection {
    conditions: Conditions,
    bottleneck: Option<Arc<Bottleneck>>,
    seed: u64,
    stop: Arc<AtomicBool>,
}

struct DelayedPacket {
    due: Instant,
    to: SocketAddr,
    bytes: Vec<u8>,
}

impl LinkDirection {
    fn run(
        self,
        from: Arc<UdpSocket>,
        to: Arc<UdpSocket>,
        target: impl Fn(SocketAddr) -> Option<SocketAddr> + Send + 'static,
    ) {
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || self.take(&from, &target, &sender));
        thread::spawn(move || release(&to, &receiver));
    }

    fn take(
        mut self,
        from: &UdpSocket,
        target: &dyn Fn(SocketAddr) -> Option<SocketAddr>,
        out: &Sender<DelayedPacket>,
    ) {
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        while !self.stop.load(Ordering::Relaxed) {
            let Ok((length, sender)) = from.recv_from(&mut buffer) else { continue };
            let Some(to) = target(sender) else { continue };
            let now = Instant::now();
            let passed = match &self.bottleneck {
                Some(bottleneck) => bottleneck.pass(now, length),
                None => Some(now),
            };
            let Some(passed) = passed else { continue };
            if self.draw() % 1_000 < self.conditions.loss_permille {
                continue;
            }
            let due = passed + self.conditions.delay;
            if out.send(DelayedPacket { due, to, bytes: buffer[..length].to_vec() }).is_err() {
                return;
            }
        }
    }

    /// Returns the next `SplitMix64` value.
    fn draw(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.seed;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}

fn release(to: &UdpSocket, packets: &Receiver<DelayedPacket>) {
    while let Ok(packet) = packets.recv() {
        let left = packet.due.saturating_duration_since(Instant::now());
        if !left.is_zero() {
            thread::sleep(left);
        }
        // Treat a full socket buffer as packet loss.
        let _ = to.send_to(&packet.bytes, packet.to);
    }
}

fn socket() -> Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
    let socket = UdpSocket::from(socket);
    socket.set_read_timeout(Some(Duration::from_millis(100)))?;
    Ok(socket)
}
