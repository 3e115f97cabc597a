//! Routes packets from the TUN device to peers.
//!
//! One task reads the device. Each peer has its own queue, task and `tun` stream, so a slow peer
//! does not delay others. Undeliverable packets are counted and answered with rate-limited ICMPv6
//! errors.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use homing_api::{ApiError, Code};
use homing_core::io::PeerRef;
use homing_os::clock::Clock;
use homing_os::task::SpawnBoxed;
use homing_streams::dialer::Dialer;
use homing_streams::streams::Stream;
use homing_types::{Address, Mono, Service};
use iroh::endpoint::{Connection, SendDatagramError};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{Instrument, debug};

use super::counts::Drop;
use super::device::VIRTIO_NET_HDR_LEN;
use super::packet::{self, Unreachable};
use super::{Interface, frame, limits};

/// The largest read: one packet that the kernel has not segmented.
const READ_BYTES_MAX: usize = VIRTIO_NET_HDR_LEN + 65_535;

/// The outbound state for one peer.
struct Flow {
    queue: Arc<Queue>,
    /// The time until which packets are rejected, and the reason.
    closed: Option<(Mono, Unreachable)>,
}

/// Packets for one peer.
#[derive(Default)]
struct Queue {
    packets: Mutex<VecDeque<Bytes>>,
    ready: Notify,
}

impl Queue {
    /// Queues packets and returns how many were dropped.
    fn push(&self, batch: &mut Vec<Bytes>) -> usize {
        let mut packets = self.packets.lock();
        let room = limits::QUEUE_PACKETS_MAX - packets.len();
        let left_over = batch.len().saturating_sub(room);
        packets.extend(batch.drain(..batch.len() - left_over));
        drop(packets);
        batch.clear();
        self.ready.notify_one();
        left_over
    }

    /// Waits for packets and returns up to `max`.
    async fn pop(&self, max: usize) -> Vec<Bytes> {
        loop {
            {
                let mut packets = self.packets.lock();
                if !packets.is_empty() {
                    let taken = packets.len().min(max);
                    return packets.drain(..taken).collect();
                }
            }
            self.ready.notified().await;
        }
    }

    fn clear(&self) -> Vec<Bytes> {
        self.packets.lock().drain(..).collect()
    }
}

/// How a flow ended.
struct FlowEnd {
    peer: Address,
    /// The reason and duration of a backoff. Without one, the next packet retries.
    because: Option<(Unreachable, Duration)>,
}

/// Reads packets until the device is gone.
pub(super) struct Outgoing {
    interface: Arc<Interface>,
    dialer: Dialer,
    clock: Clock,
    flows: BTreeMap<Address, Flow>,
    flow_tasks: JoinSet<FlowEnd>,
    /// UDP ports of the transport.
    ports: Vec<u16>,
    errors: (u64, u32),
}

impl Outgoing {
    pub(super) fn new(interface: Arc<Interface>, dialer: &Dialer, ports: Vec<u16>) -> Self {
        Self {
            interface,
            dialer: dialer.clone(),
            clock: dialer.agent.clock,
            flows: BTreeMap::new(),
            flow_tasks: JoinSet::new(),
            ports,
            errors: (0, 0),
        }
    }

    pub(super) async fn run(mut self) -> std::io::Error {
        let mut raw = vec![0; READ_BYTES_MAX];
        let mut packets = vec![vec![0; limits::PACKET_BYTES_MAX]; limits::BATCH_PACKETS];
        let mut sizes = vec![0; limits::BATCH_PACKETS];

        loop {
            let interface = self.interface.clone();
            let read = interface.device.recv_multiple(&mut raw, &mut packets, &mut sizes, 0);
            let read = tokio::select! {
                read = read => read,
                Some(ended) = self.flow_tasks.join_next() => {
                    if let Ok(ended) = ended {
                        self.on_end(ended).await;
                    }
                    continue;
                }
            };

            match read {
                Ok(count) => {
                    let batch = packets.iter().zip(&sizes).take(count);
                    let batch: Vec<&[u8]> = batch.map(|(packet, size)| &packet[..*size]).collect();
                    self.route(&batch).await;
                }
                Err(error) if super::is_gone(&error) => return error,
                // The pause keeps an error that persists from making this loop spin.
                Err(error) => {
                    debug!(%error, "a packet could not be read");
                    tokio::time::sleep(limits::DEVICE_ERROR_PAUSE).await;
                }
            }
        }
    }

    /// Routes a batch, grouping consecutive packets for the same peer.
    async fn route(&mut self, batch: &[&[u8]]) {
        let mut run: (Option<Address>, Vec<Bytes>) = (None, Vec::new());
        let mut arena = BytesMut::with_capacity(batch.iter().map(|packet| packet.len() + 1).sum());
        for packet in batch {
            let to = match self.check(packet) {
                Ok(to) => to,
                Err(why) => {
                    self.interface.counts.dropped(why, 1);
                    continue;
                }
            };
            if run.0 != Some(to) {
                self.send(&mut run).await;
                run.0 = Some(to);
            }
            run.1.push(frame::whole(&mut arena, packet));
        }
        self.send(&mut run).await;
    }

    /// Validates a packet and returns its destination.
    fn check(&self, packet: &[u8]) -> Result<Address, Drop> {
        let envelope = packet::envelope(packet).ok_or(Drop::NotOurs)?;
        if envelope.source != self.interface.address.ip() || packet.len() > limits::PACKET_BYTES_MAX
        {
            return Err(Drop::NotOurs);
        }
        // Tunnelling the transport's own packets would create a loop.
        if envelope.udp_ports.is_some_and(|(from, _)| self.ports.contains(&from)) {
            return Err(Drop::Carrier);
        }
        match envelope.destination.octets() {
            [0xfd, prefix @ ..] => Ok(Address::from_prefix(prefix)),
            _ => Err(Drop::NotOurs),
        }
    }

    async fn send(&mut self, (to, batch): &mut (Option<Address>, Vec<Bytes>)) {
        let Some(peer) = to.filter(|_| !batch.is_empty()) else { return };
        let now = self.clock.mono();
        if self.flows.get(&peer).is_some_and(|f| f.closed.is_some_and(|(until, _)| until <= now)) {
            self.flows.remove(&peer);
        }
        if !self.flows.contains_key(&peer) && !self.open(peer) {
            self.interface.counts.dropped(Drop::QueueFull, batch.len());
            return batch.clear();
        }
        let flow = &self.flows[&peer];
        match flow.closed {
            Some((_, why)) => self.refuse(std::mem::take(batch), why).await,
            None => {
                let left_over = flow.queue.push(batch);
                self.interface.counts.dropped(Drop::QueueFull, left_over);
            }
        }
    }

    /// Starts a flow to a peer. Returns `false` at the limit.
    fn open(&mut self, peer: Address) -> bool {
        if self.flows.len() >= limits::FLOWS_MAX {
            let now = self.clock.mono();
            self.flows.retain(|_, flow| flow.closed.is_none_or(|(until, _)| until > now));
        }
        if self.flows.len() >= limits::FLOWS_MAX {
            return false;
        }
        let queue = Arc::new(Queue::default());
        let flow_task = FlowTask {
            interface: self.interface.clone(),
            dialer: self.dialer.clone(),
            peer,
            queue: queue.clone(),
        };
        let (clock, began) = (self.clock, self.clock.mono());
        self.flow_tasks.spawn_boxed(async move {
            let because = flow_task.run().await;
            // Back off after a flow that ends immediately, to avoid a busy loop.
            let brief = clock.mono().since(began) < limits::FAILURE_LASTS;
            let failed = brief.then_some((Unreachable::Address, limits::FAILURE_LASTS));
            FlowEnd { peer, because: because.or(failed) }
        });
        self.flows.insert(peer, Flow { queue, closed: None });
        true
    }

    async fn on_end(&mut self, FlowEnd { peer, because }: FlowEnd) {
        let Some(flow) = self.flows.get_mut(&peer) else { return };
        let waiting = flow.queue.clear();
        match because {
            None => {
                self.flows.remove(&peer);
                // Packets queued during shutdown go to a new flow.
                self.send(&mut (Some(peer), waiting)).await;
            }
            Some((why, lasts)) => {
                flow.closed = Some((self.clock.mono().after(lasts), why));
                self.refuse(waiting, why).await;
            }
        }
    }

    /// Drops packets and sends ICMPv6 errors for them.
    async fn refuse(&mut self, packets: Vec<Bytes>, why: Unreachable) {
        let drop = match why {
            Unreachable::Prohibited => Drop::NotTrusted,
            Unreachable::Address => Drop::Unreachable,
        };
        self.interface.counts.dropped(drop, packets.len());
        for framed in packets {
            let second = self.clock.mono().0 / 1_000_000;
            if self.errors.0 != second {
                self.errors = (second, 0);
            }
            self.errors.1 += 1;
            if self.errors.1 > limits::ERRORS_PER_SECOND_MAX {
                return;
            }
            if let Some(error) = packet::unreachable(&framed[1..], why) {
                self.interface.write_one(&error).await;
            }
        }
    }
}

/// The task that runs one flow.
struct FlowTask {
    interface: Arc<Interface>,
    dialer: Dialer,
    peer: Address,
    queue: Arc<Queue>,
}

impl FlowTask {
    async fn run(self) -> Option<(Unreachable, Duration)> {
        let stream = match self.open().await {
            Ok(stream) => stream,
            Err(error) => {
                debug!(peer = %self.peer.fmt_short(), %error, "no route for packets");
                return Some(icmp_error(&error));
            }
        };
        let connection = stream.connection();
        let severed = stream.severed();
        tokio::select! {
            () = self.carry(&connection, &stream).instrument(stream.span()) => {}
            () = severed => {}
            _ = connection.closed() => {}
            // The peer closed the stream because its interface is gone.
            _ = stream.send.stopped() => {}
        }
        None
    }

    /// Opens the `tun` stream to a trusted peer. Only a fleet's member looks up unknown addresses.
    async fn open(&self) -> Result<Stream, ApiError> {
        let dialer = &self.dialer;
        let reference = PeerRef::Address(self.peer);
        let locally = || {
            let (now, reference) = (dialer.agent.now(), reference.clone());
            dialer.agent.query(move |agent| agent.resolve_locally(now, &reference).ok())
        };
        let mut id = locally().await?;
        if id.is_none() {
            dialer.agent.ask_fleets(&reference).await?;
            id = locally().await?;
        }
        let id = id.ok_or_else(|| {
            ApiError::new(Code::PeerNotTrusted, format!("{} is not a trusted peer", self.peer))
        })?;
        let service: Service = Service::TUN.parse().expect("a label");
        dialer.connect(&id.to_string(), &service, limits::OPEN_MAX).await
    }

    /// Sends queued packets until the flow is idle or the connection closes.
    async fn carry(&self, connection: &Connection, stream: &Stream) {
        let mut id = 0_u16;
        while let Ok(packets) = timeout(limits::IDLE, self.queue.pop(limits::BATCH_PACKETS)).await {
            let (count, bytes) = (packets.len(), packets.iter().map(|p| p.len() - 1).sum());
            let Some(bytes_max) = connection.max_datagram_size() else { return };
            let mut datagrams = Vec::with_capacity(count);
            for framed in packets {
                id = id.wrapping_add(1);
                match frame::datagrams(framed, bytes_max, id) {
                    Some((one, two)) => datagrams.extend([Some(one), two].into_iter().flatten()),
                    None => self.interface.counts.dropped(Drop::TooLarge, 1),
                }
            }
            if !self.hand_over(connection, &datagrams).await {
                return;
            }
            stream.note_sent(bytes);
            self.interface.counts.sent.add(count, bytes);
        }
    }

    /// Sends with backpressure, so that QUIC drops nothing. Returns whether the connection is open.
    async fn hand_over(&self, connection: &Connection, datagrams: &[Bytes]) -> bool {
        let total: usize = datagrams.iter().map(Bytes::len).sum();
        let has_room = connection.datagram_send_buffer_space() >= total;
        let sent =
            if has_room { connection.send_many_datagrams(datagrams).unwrap_or(0) } else { 0 };
        for datagram in &datagrams[sent..] {
            match connection.send_datagram_wait(datagram.clone()).await {
                Ok(()) => {}
                // The path MTU has just dropped.
                Err(SendDatagramError::TooLarge) => {
                    self.interface.counts.dropped(Drop::TooLarge, 1)
                }
                Err(_) => return false,
            }
        }
        true
    }
}

/// Maps an error to an ICMPv6 code and a backoff.
fn icmp_error(error: &ApiError) -> (Unreachable, Duration) {
    match error.code {
        code if code.denies_access() => (Unreachable::Prohibited, limits::REFUSAL_LASTS),
        Code::NoSuchService => (Unreachable::Address, limits::REFUSAL_LASTS),
        _ => (Unreachable::Address, limits::FAILURE_LASTS),
    }
}
