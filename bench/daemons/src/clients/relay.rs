//! A light client's connections to the relay, which cost that the same three handshakes as a member's.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use homing_types::{RelayRef, UnverifiedRecord};
use iroh::dns::DnsResolver;
use iroh::{EndpointId, RelayUrl, SecretKey};
use iroh_relay::client::{Client, ClientBuilder};
use iroh_relay::protos::relay::{ClientToRelayMsg, Datagrams, RelayToClientMsg};
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::tls;

const RECORD_REQUEST: &[u8] = b"GET /.well-known/homing HTTP/1.0\r\n\r\n";

/// Connects to one relay.
pub struct Connector {
    pub relay: RelayRef,
    url: RelayUrl,
    address: SocketAddr,
    tls: Arc<ClientConfig>,
    resolver: DnsResolver,
}

/// The connections of both doors.
pub struct Doors {
    front: Client,
    main: Client,
    /// The endpoint of the relay's node.
    pub node: EndpointId,
}

/// The part of `/.well-known/homing` that a client needs.
#[derive(minicbor::Decode)]
#[cbor(map)]
struct WellKnown {
    #[cbor(n(1), with = "minicbor::bytes")]
    record: Vec<u8>,
}

impl Connector {
    pub fn new(relay: &RelayRef) -> Result<Self> {
        Ok(Self {
            relay: relay.clone(),
            url: relay.url.parse()?,
            address: relay.authority().parse().context("the relay must have an IP address")?,
            tls: Arc::new(tls::for_relay()?),
            resolver: DnsResolver::new(),
        })
    }

    pub async fn connect(&self, front: SecretKey, main: SecretKey) -> Result<Doors> {
        let front = self.open_door(front).await?;
        let main = self.open_door(main).await?;
        Ok(Doors { front, main, node: self.fetch_node().await? })
    }

    async fn open_door(&self, key: SecretKey) -> Result<Client> {
        let builder = ClientBuilder::new(self.url.clone(), key, self.resolver.clone());
        Ok(builder.key_cache_capacity(1).tls_client_config((*self.tls).clone()).connect().await?)
    }

    async fn fetch_node(&self) -> Result<EndpointId> {
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        let tls = TlsConnector::from(self.tls.clone());
        let mut stream = tls.connect(self.address.ip().into(), socket).await?;
        stream.write_all(RECORD_REQUEST).await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        let gap = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
        let answer: WellKnown = minicbor::decode(&response[gap.context("no response")? + 4..])?;
        let record = UnverifiedRecord::parse(&answer.record)?.verify_signature()?;
        Ok(EndpointId::from_bytes(&record.instance.0)?)
    }
}

impl Doors {
    /// Waits for a frame at either door. Nothing is lost if the wait is cancelled.
    pub async fn next(&mut self) -> Result<(bool, RelayToClientMsg)> {
        let (is_front, frame) = tokio::select! {
            frame = self.front.next() => (true, frame),
            frame = self.main.next() => (false, frame),
        };
        let Some(frame) = frame else { bail!("the relay has closed the connection") };
        Ok((is_front, frame?))
    }

    /// Answers a frame that asks for it, and returns the packets in it.
    pub async fn open(&mut self, is_front: bool, frame: RelayToClientMsg) -> Result<Vec<Bytes>> {
        match frame {
            RelayToClientMsg::Datagrams { datagrams, .. } if is_front => {
                let Datagrams { segment_size, contents, .. } = datagrams;
                let size = segment_size.map_or(usize::MAX, |size| size.get().into());
                return Ok(contents.chunks(size).map(|it| contents.slice_ref(it)).collect());
            }
            RelayToClientMsg::Ping(token) => {
                let door = if is_front { &mut self.front } else { &mut self.main };
                door.send(ClientToRelayMsg::Pong(token)).await?;
            }
            _ => {}
        }
        Ok(Vec::new())
    }

    /// Sends packets from the front door.
    pub async fn send(&mut self, packets: Vec<(EndpointId, Vec<u8>)>) -> Result<()> {
        for (dst_endpoint_id, packet) in packets {
            let datagrams = packet.into();
            self.front.feed(ClientToRelayMsg::Datagrams { dst_endpoint_id, datagrams }).await?;
        }
        Ok(self.front.flush().await?)
    }
}
