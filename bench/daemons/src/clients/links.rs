//! A light client's links to the relay's node: QUIC with the front door's settings, without I/O.
//!
//! A link is the first stream of a connection, with each message after its length.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use homing_core::io::{DialError, DialId, Door, LinkId, LinkUp};
use homing_core::{Input, Message};
use homing_types::InstanceId;
use iroh::{EndpointId, SecretKey};
use noq_proto::crypto::rustls::QuicClientConfig;
use noq_proto::{
    ClientConfig, Connection, ConnectionHandle, DatagramEvent, Dir, Endpoint, Event, FourTuple,
    StreamId, TransportConfig,
};

use super::tls;

/// QUIC wants an address for its peer. Nothing is sent there.
const NOWHERE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9);
// These are the daemon's, or iroh's.
const DIAL_TIMEOUT: Duration = Duration::from_millis(9_500);
const ANSWER_CHECK_PERIOD: Duration = Duration::from_millis(250);
const KEEP_ALIVE: Duration = Duration::from_secs(5);
const RTT_FIRST_GUESS: Duration = Duration::from_millis(100);
const PACKET_BYTES: u16 = 1_452;

pub struct Links {
    endpoint: Endpoint,
    config: ClientConfig,
    links: BTreeMap<ConnectionHandle, Link>,
    /// What the core has yet to be told.
    pub inputs: VecDeque<Input>,
}

struct Link {
    /// The link has the number of its dial.
    dial: DialId,
    remote: EndpointId,
    connection: Connection,
    state: State,
    unsent: Vec<u8>,
    unread: Vec<u8>,
    /// When an unanswered question becomes late, and whether a packet has come since it was asked.
    question: Option<(Instant, bool)>,
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Dialling { until: Instant },
    Up(StreamId),
    Ended,
}

impl Links {
    pub fn new(key: &SecretKey) -> Result<Self> {
        let mut transport = TransportConfig::default();
        transport
            .keep_alive_interval(Some(KEEP_ALIVE))
            .default_path_keep_alive_interval(Some(KEEP_ALIVE))
            .max_concurrent_multipath_paths(8)
            .max_remote_nat_traversal_addresses(u8::MAX)
            .max_concurrent_bidi_streams(1_u32.into())
            .max_concurrent_uni_streams(0_u32.into())
            .initial_rtt(RTT_FIRST_GUESS)
            .initial_mtu(PACKET_BYTES)
            .min_mtu(PACKET_BYTES)
            .mtu_discovery_config(None);
        let crypto = QuicClientConfig::try_from(tls::for_link(key)?)?;
        let mut config = ClientConfig::new(Arc::new(crypto));
        config.transport_config(Arc::new(transport));
        let endpoint = Endpoint::new(Arc::default(), None, false);
        Ok(Self { endpoint, config, links: BTreeMap::new(), inputs: VecDeque::new() })
    }

    pub fn dial(&mut self, now: Instant, dial: DialId, remote: EndpointId) {
        let dialled = self.endpoint.connect(now, self.config.clone(), NOWHERE, "127.0.0.1");
        let (handle, connection) = dialled.expect("the address and the name are valid");
        let link = Link {
            dial,
            remote,
            connection,
            state: State::Dialling { until: now + DIAL_TIMEOUT },
            unsent: Vec::new(),
            unread: Vec::new(),
            question: None,
        };
        self.links.insert(handle, link);
    }

    pub fn send(&mut self, now: Instant, id: LinkId, message: &Message) {
        let Some(link) = self.find(id) else { return };
        let bytes = message.encode();
        link.unsent.extend((bytes.len() as u32).to_be_bytes());
        link.unsent.extend(bytes);
        if matches!(message, Message::Hello(_) | Message::Ping(_)) {
            link.question = Some((now + ANSWER_CHECK_PERIOD, false));
        }
    }

    pub fn close(&mut self, now: Instant, id: LinkId) {
        if let Some(link) = self.find(id) {
            link.end(now);
        }
    }

    /// Has the core check its links, because their relay is lost.
    pub fn doubt(&mut self) {
        let open = self.links.values().filter(|link| matches!(link.state, State::Up(_)));
        self.inputs.extend(open.map(|link| Input::LinkInDoubt { link: link.id() }));
    }

    pub fn on_packet(&mut self, now: Instant, packet: &Bytes) {
        let path = FourTuple::new(NOWHERE, None);
        let event = self.endpoint.handle(now, path, None, packet[..].into(), &mut Vec::new());
        if let Some(DatagramEvent::ConnectionEvent(handle, event)) = event
            && let Some(link) = self.links.get_mut(&handle)
        {
            link.connection.handle_event(event);
            link.question = link.question.map(|(due, _)| (due, true));
        }
    }

    pub fn next_wakeup(&self) -> Option<Instant> {
        self.links.values().filter_map(Link::next_wakeup).min()
    }

    /// Does what is due, and returns the packets to send.
    pub fn poll(&mut self, now: Instant) -> Vec<(EndpointId, Vec<u8>)> {
        let mut packets = Vec::new();
        for (handle, link) in &mut self.links {
            link.connection.handle_timeout(now);
            while let Some(event) = link.connection.poll_endpoint_events() {
                if let Some(answer) = self.endpoint.handle_event(*handle, event) {
                    link.connection.handle_event(answer);
                }
            }
            link.advance(now, &mut self.inputs);
            let mut packet = Vec::new();
            while link.connection.poll_transmit(now, NonZeroUsize::MIN, &mut packet).is_some() {
                packets.push((link.remote, std::mem::take(&mut packet)));
            }
        }
        self.links.retain(|_, link| !link.connection.is_drained());
        packets
    }

    fn find(&mut self, id: LinkId) -> Option<&mut Link> {
        self.links.values_mut().find(|link| link.id() == id)
    }
}

impl Link {
    fn id(&self) -> LinkId {
        LinkId(self.dial.0)
    }

    fn next_wakeup(&self) -> Option<Instant> {
        let own = match (self.state, self.question) {
            (State::Dialling { until }, _) => Some(until),
            (State::Up(_), Some((due, true))) => Some(due),
            _ => None,
        };
        own.into_iter().chain(self.connection.poll_timeout()).min()
    }

    fn advance(&mut self, now: Instant, inputs: &mut VecDeque<Input>) {
        let link = self.id();
        while let Some(event) = self.connection.poll() {
            if matches!((event, self.state), (Event::Connected, State::Dialling { .. }))
                && let Some(stream) = self.connection.streams().open(Dir::Bi)
            {
                self.state = State::Up(stream);
                let remote = InstanceId(*self.remote.as_bytes());
                let dial = Some(self.dial);
                inputs.push_back(Input::LinkUp(LinkUp {
                    link,
                    dial,
                    remote,
                    door: Door::Front,
                    address: None,
                }));
            }
        }
        match self.state {
            State::Dialling { until } if now >= until || self.connection.is_closed() => {
                let error = DialError::Unreachable("no answer".into());
                inputs.push_back(Input::DialFailed { dial: self.dial, error });
                self.end(now);
            }
            State::Up(stream) => {
                if !self.read(stream, inputs) || self.connection.is_closed() {
                    inputs.push_back(Input::LinkDown { link, reason: "closed".into() });
                    return self.end(now);
                }
                if self.question.take_if(|(due, is_heard)| *is_heard && *due <= now).is_some() {
                    inputs.push_back(Input::LinkAlive { link });
                }
                if !self.unsent.is_empty() {
                    let written = self.connection.send_stream(stream).write(&self.unsent);
                    self.unsent.drain(..written.unwrap_or(0));
                }
            }
            State::Dialling { .. } | State::Ended => {}
        }
    }

    /// Passes on the messages that have arrived, and returns whether more can follow.
    fn read(&mut self, stream: StreamId, inputs: &mut VecDeque<Input>) -> bool {
        let link = self.id();
        let mut stream = self.connection.recv_stream(stream);
        let Ok(mut chunks) = stream.read(true) else { return false };
        let is_open = loop {
            match chunks.next(usize::MAX) {
                Ok(Some(chunk)) => self.unread.extend_from_slice(&chunk.bytes),
                Err(noq_proto::ReadError::Blocked) => break true,
                Ok(None) | Err(_) => break false,
            }
        };
        // The connection is asked for packets in any case.
        let _ = chunks.finalize();
        while let Some((length, rest)) = self.unread.split_first_chunk()
            && let Some(bytes) = rest.get(..u32::from_be_bytes(*length) as usize)
        {
            inputs.push_back(match Message::decode(bytes) {
                Ok(message) => Input::Message { link, message: Box::new(message) },
                Err(_) => Input::Garbage { link },
            });
            self.unread.drain(..length.len() + bytes.len());
            self.question = None;
        }
        is_open
    }

    fn end(&mut self, now: Instant) {
        self.state = State::Ended;
        self.connection.close(now, 0_u32.into(), Bytes::new());
    }
}
