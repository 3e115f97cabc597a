//! The one relay that iroh knows: a port on the loopback interface that leads to the switches.
//!
//! iroh uses the port as an HTTP proxy, with a random password and the door as the user name. That
//! leaves the relay's host name free to resolve to a real relay, for address discovery by UDP.

use std::collections::VecDeque;
use std::future::{poll_fn, ready};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use data_encoding::{BASE64, HEXLOWER};
use futures_util::future::BoxFuture;
use futures_util::{SinkExt, StreamExt};
use homing_core::io::Door;
use homing_os::task::SpawnBoxed;
use hyper::header::{HeaderValue, SEC_WEBSOCKET_PROTOCOL};
use iroh::{RelayUrl, SecretKey};
use iroh_relay::KeyCache;
use iroh_relay::http::ProtocolVersion;
use iroh_relay::protos::common::FrameType;
use iroh_relay::protos::relay::{ClientToRelayMsg, RelayToClientMsg};
use iroh_relay::protos::streams::StreamError;
use iroh_relay::server::streams::RelayedStream;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_websockets::{Config, Message, ServerBuilder};

use super::Relays;
use super::switch::Switch;
use crate::error::TransportError;
use crate::limits;
use crate::relay_book::LOCAL_RELAY_HOST;

const OK: &[u8] = b"HTTP/1.1 200 OK\r\n\r\n";
const PONG: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// A connection that has not sent its request yet.
type Stranger = BoxFuture<'static, Option<(TcpStream, String)>>;

/// Returns the relay's URL, which is the same on every node.
pub(crate) fn url() -> RelayUrl {
    format!("http://{LOCAL_RELAY_HOST}/").parse().expect("the host name is valid")
}

/// The address and password of the port.
#[derive(Clone)]
pub(crate) struct Loopback {
    addr: SocketAddr,
    password: String,
}

impl Loopback {
    pub(crate) async fn bind() -> Result<(Self, TcpListener), TransportError> {
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let refused = |source| TransportError::Bind { addr, source };
        let listener = TcpListener::bind(addr).await.map_err(refused)?;
        let password = HEXLOWER.encode(&SecretKey::generate().to_bytes()[..16]);
        Ok((Self { addr: listener.local_addr().map_err(refused)?, password }, listener))
    }

    /// Returns the proxy URL for a door's endpoint.
    pub(crate) fn proxy(&self, door: Door) -> url::Url {
        let url = format!("http://{}@{}", self.credentials(door), self.addr);
        url.parse().expect("an IP, a port and hexadecimal digits")
    }

    fn credentials(&self, door: Door) -> String {
        format!("{door:?}:{}", self.password)
    }

    /// Serves the port until it is dropped.
    pub(crate) async fn serve(self, listener: TcpListener, relays: Arc<Relays>) {
        let mut strangers = VecDeque::new();
        let mut tasks = JoinSet::new();
        loop {
            let (client, door, head) = self.next_caller(&listener, &mut strangers).await;
            while tasks.try_join_next().is_some() {}
            if tasks.len() >= limits::PROXY_CONNECTIONS_MAX {
                tasks.join_next().await;
            }
            let relays = relays.clone();
            tasks.spawn_boxed(async move {
                if let Err(error) = Self::handle(client, door, &head, &relays).await {
                    tracing::debug!(error, "a connection to the local relay failed");
                }
            });
        }
    }

    /// Returns the next connection that has the password, with its door and its request.
    ///
    /// Any local user can connect, so `strangers` never make a new connection wait. The oldest of
    /// them gives way instead, and this node's own connections send their request at once.
    async fn next_caller(
        &self,
        listener: &TcpListener,
        strangers: &mut VecDeque<Stranger>,
    ) -> (TcpStream, Door, String) {
        loop {
            tokio::select! {
                biased;
                request = poll_fn(|cx| poll_strangers(strangers, cx)) => {
                    if let Some((client, head)) = request
                        && let Some(door) = self.door_of(&head)
                    {
                        return (client, door, head);
                    }
                }
                accepted = listener.accept() => {
                    let Ok((client, _)) = accepted else {
                        sleep(limits::PROXY_ACCEPT_BACKOFF).await;
                        continue;
                    };
                    if strangers.len() == limits::PROXY_STRANGERS_MAX {
                        strangers.pop_front();
                    }
                    strangers.push_back(Box::pin(first_request(client)));
                    // The runtime must notice a request before a flood displaces its connection.
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    async fn handle(
        mut client: TcpStream,
        door: Door,
        head: &str,
        relays: &Relays,
    ) -> Result<(), String> {
        client.set_nodelay(true).ok();
        let Some((host, port)) = connect_target(head) else {
            // iroh measures its relay now and then.
            return client.write_all(PONG).await.map_err(|e| e.to_string());
        };
        if host != LOCAL_RELAY_HOST {
            return Err(format!("{host}:{port} is not the local relay"));
        }
        client.write_all(OK).await.map_err(|e| e.to_string())?;
        carry(client, relays.switch(door)).await.map_err(|e| e.to_string())
    }

    /// Returns the door whose password a request carries.
    fn door_of(&self, head: &str) -> Option<Door> {
        let mut headers = head.split("\r\n").filter_map(|line| line.split_once(": "));
        let (_, given) =
            headers.find(|(name, _)| name.eq_ignore_ascii_case("proxy-authorization"))?;
        let given = BASE64.decode(given.strip_prefix("Basic ")?.as_bytes()).ok()?;
        [Door::Main, Door::Front]
            .into_iter()
            .find(|door| self.credentials(*door).as_bytes() == given)
    }
}

/// Removes a stranger that has sent its request or has failed to.
fn poll_strangers(
    strangers: &mut VecDeque<Stranger>,
    cx: &mut Context<'_>,
) -> Poll<Option<(TcpStream, String)>> {
    for (at, stranger) in strangers.iter_mut().enumerate() {
        if let Poll::Ready(request) = stranger.as_mut().poll(cx) {
            strangers.remove(at);
            return Poll::Ready(request);
        }
    }
    Poll::Pending
}

async fn first_request(mut client: TcpStream) -> Option<(TcpStream, String)> {
    let head = timeout(limits::PROXY_TIMEOUT, head(&mut client)).await.ok()??;
    Some((client, head))
}

/// Reads the request header. A client sends nothing more until it gets a response.
async fn head(client: &mut TcpStream) -> Option<String> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"\r\n\r\n") {
        if bytes.len() >= limits::PROXY_HEAD_BYTES_MAX
            || client.read_buf(&mut bytes).await.ok()? == 0
        {
            return None;
        }
    }
    String::from_utf8(bytes).ok()
}

/// Returns the host and port of a `CONNECT`.
fn connect_target(head: &str) -> Option<(&str, u16)> {
    let (host, port) = head.strip_prefix("CONNECT ")?.split(' ').next()?.rsplit_once(':')?;
    Some((host.trim_matches(['[', ']']), port.parse().ok()?))
}

/// Speaks the relay protocol with a door's endpoint, until it closes or connects again.
async fn carry(client: TcpStream, switch: &Switch) -> Result<(), StreamError> {
    let protocol = HeaderValue::from_static(ProtocolVersion::V3.to_str());
    let server = ServerBuilder::new().config(Config::default().flush_threshold(usize::MAX));
    let server =
        server.add_header(SEC_WEBSOCKET_PROTOCOL, protocol).map_err(StreamError::from_std)?;
    let (_, socket) = server.accept(client).await.map_err(StreamError::from_std)?;
    let mut socket = socket
        .map(|message| {
            message
                .map(|message| Bytes::from(message.into_payload()))
                .map_err(StreamError::from_std)
        })
        .sink_map_err(StreamError::from_std)
        .with(|frame: Bytes| ready(Ok::<_, StreamError>(Message::binary(frame))));

    // The password has authenticated the door.
    socket.send(Bytes::from_static(&[FrameType::ServerConfirmsAuth as u8])).await?;
    let (mut sink, mut frames) =
        RelayedStream::new(socket, KeyCache::new(limits::KEYS_CACHED)).split();

    // A new connection ends the one before, which holds the queue towards iroh. Subscribing after
    // the change keeps this one from ending itself.
    switch.attached.send_modify(|count| *count += 1);
    let mut replaced = switch.attached.subscribe();

    let outbound = async {
        while let Some(Ok(frame)) = frames.next().await {
            match frame {
                // These packets only serve to make iroh connect.
                ClientToRelayMsg::Datagrams { dst_endpoint_id, .. }
                    if dst_endpoint_id == switch.key.nobody => {}
                ClientToRelayMsg::Datagrams { dst_endpoint_id, datagrams } => {
                    switch.send(dst_endpoint_id, datagrams);
                    tokio::task::consume_budget().await;
                }
                ClientToRelayMsg::Ping(token) => {
                    switch.inbound.send(RelayToClientMsg::Pong(token)).await.ok();
                }
                _ => {}
            }
        }
    };

    let inbound = async {
        let (mut queue, mut batch) = (switch.to_iroh.lock().await, Vec::new());
        while queue.recv_many(&mut batch, limits::UPLINK_BATCH_MAX).await > 0 {
            let mut frames = futures_util::stream::iter(batch.drain(..).map(Ok));
            if sink.send_all(&mut frames).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        () = outbound => {}
        () = inbound => {}
        _ = replaced.changed() => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn strangers_that_never_leave_do_not_keep_this_node_out() {
        let (port, listener) = Loopback::bind().await.unwrap();
        let silent = |_| -> Stranger { Box::pin(std::future::pending()) };
        let mut strangers: VecDeque<_> = (0..limits::PROXY_STRANGERS_MAX).map(silent).collect();
        let mut clients = Vec::new();
        for user in ["Main:guess".to_owned(), port.credentials(Door::Front)] {
            let given = BASE64.encode(user.as_bytes());
            let head = format!("GET / HTTP/1.1\r\nProxy-Authorization: Basic {given}\r\n\r\n");
            let mut client = TcpStream::connect(port.addr).await.unwrap();
            client.write_all(head.as_bytes()).await.unwrap();
            clients.push(client);
        }
        assert_eq!(port.next_caller(&listener, &mut strangers).await.1, Door::Front);
        assert!(strangers.len() < limits::PROXY_STRANGERS_MAX);
    }

    #[test]
    fn the_port_requires_its_password() {
        let port = Loopback { addr: ([127, 0, 0, 1], 1).into(), password: "secret".into() };
        let head = |user: &str| {
            let given = BASE64.encode(user.as_bytes());
            format!(
                "CONNECT p1.homing.invalid:443 HTTP/1.1\r\nProxy-Authorization: Basic {given}\r\n\r\n"
            )
        };
        assert_eq!(port.door_of(&head("Front:secret")), Some(Door::Front));
        assert_eq!(port.door_of(&head("Front:guess")), None);
        assert_eq!(port.door_of("GET / HTTP/1.1\r\n\r\n"), None);
        assert_eq!(connect_target(&head("")), Some(("p1.homing.invalid", 443)));
    }
}
