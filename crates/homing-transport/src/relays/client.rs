//! The client's side of iroh's relay protocol, versions 1 to 3.
//!
//! iroh's own client opens its socket itself, so it can neither share look-ups nor limit segments.
//! Each frame is a binary WebSocket message:
//!
//! ```text
//! type u8 | endpoint [32] | ECN u8 | segment size u16, in a batch | contents      datagrams
//! type u8 | token [8]                                                             ping, pong
//! ```

use std::num::NonZeroU16;

use bao_tree::blake3;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use futures_util::{SinkExt, StreamExt};
use homing_core::message::MESH_VERSION;
use homing_http::Stream;
use hyper::{HeaderMap, StatusCode, header};
use iroh::{EndpointId, SecretKey};
use iroh_relay::KeyCache;
use iroh_relay::http::CLIENT_AUTH_HEADER;
use iroh_relay::protos::common::FrameType;
use iroh_relay::protos::relay::{
    ClientToRelayMsg, Datagrams, MAX_PACKET_SIZE, RelayToClientMsg, Status,
};
use tokio_websockets::{ClientBuilder, Config, Limits, Message, WebSocketStream};

use super::causes;
use crate::https::{self, Http};
use crate::relay_server::{RelayServer, Socket, TcpHandle, is_about_certificate};

/// The header in which an agent tells a relay its [`MESH_VERSION`].
pub const MESH_VERSION_HEADER: &str = "homing-mesh-version";
const RELAY_PATH: &str = "/relay";
/// The version whose signed challenge covers the relay's URL. Nothing else differs from version 2.
const V3: &str = "iroh-relay-v3";
const PROTOCOLS: [&str; 3] = [V3, "iroh-relay-v2", "iroh-relay-v1"];
const CHALLENGE_CONTEXT: &str = "iroh-relay handshake v1 challenge signature";
const CHALLENGE_CONTEXT_V3: &str = "iroh-relay handshake v3 challenge signature";
/// Only a fixed length keeps a challenge apart from the URL that follows it.
const CHALLENGE_BYTES: usize = 16;
/// A handshake takes two messages. The rest is for WebSocket pings, each of which queues an answer.
const HANDSHAKE_MESSAGES_MAX: usize = 16;

const CHALLENGE: u8 = FrameType::ServerChallenge as u8;
const CONFIRMED: u8 = FrameType::ServerConfirmsAuth as u8;
const DENIED: u8 = FrameType::ServerDeniesAuth as u8;
const DATAGRAM: u8 = FrameType::RelayToClientDatagram as u8;
const BATCH: u8 = FrameType::RelayToClientDatagramBatch as u8;
const GONE: u8 = FrameType::EndpointGone as u8;
const PING: u8 = FrameType::Ping as u8;
const PONG: u8 = FrameType::Pong as u8;
const STATUS: u8 = FrameType::Status as u8;
const RATE_LIMITED: u8 = 2;

pub(super) type Frames = WebSocketStream<Box<dyn Stream>>;

/// An authenticated connection.
pub(super) struct Client {
    pub(super) frames: Frames,
    pub(super) tcp: TcpHandle,
}

/// Why an attempt to connect failed.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Failure {
    /// There is no TCP connection.
    Unreachable(String),
    /// The handshake did not finish.
    Stalled,
    /// TLS or the relay protocol failed.
    Handshake(String),
    /// The WebSocket upgrade did this instead of succeeding.
    Upgrade(String),
    /// A wrong certificate, a web page or another protocol, which overload does not explain.
    Unusable(String),
    Denied(String),
}

impl Failure {
    fn of_tls(error: &std::io::Error) -> Self {
        let cause = causes::of_tls(error);
        if is_about_certificate(error) { Self::Unusable(cause) } else { Self::Handshake(cause) }
    }
}

/// Takes a new connection through TLS, the upgrade and authentication.
pub(super) async fn handshake(
    server: &RelayServer,
    socket: Socket,
    key: &SecretKey,
    pass: Option<&str>,
) -> Result<Box<Client>, Failure> {
    let id = key.public();
    let (socket, secret) =
        server.secure(socket, id.as_bytes()).await.map_err(|error| Failure::of_tls(&error))?;

    let mut request = https::padded(RELAY_PATH)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, BASE64.encode(&SecretKey::generate().to_bytes()[..16]))
        .header(header::SEC_WEBSOCKET_PROTOCOL, PROTOCOLS.join(", "))
        .header(MESH_VERSION_HEADER, MESH_VERSION);
    if let Some(pass) = pass {
        request = request.header(header::AUTHORIZATION, format!("Bearer {pass}"));
    }

    // This saves the challenge's round trip, unless a proxy ends TLS.
    if let Some(secret) = secret {
        let proof = [&signed(key, &secret[..16])[..], &secret[16..]].concat();
        request = request.header(CLIENT_AUTH_HEADER, BASE64URL_NOPAD.encode(&proof));
    }

    let fails = |error: String| Failure::Upgrade(format!("fails ({error})"));
    let mut http = Http::over(server, socket.stream).await.map_err(fails)?;
    let response = http.request(request, Vec::new()).await.map_err(fails)?;
    let protocol = agreed_protocol(response.status(), response.headers())?;

    // From version 3 on, the signed challenge covers the URL, so that no relay can pass on
    // another's challenge and pose as this node.
    let url = (protocol == V3).then(|| server.canonical_url());
    let stream =
        homing_http::client::upgraded(response).await.map_err(|error| fails(error.to_string()))?;
    let mut frames = ClientBuilder::new()
        .limits(Limits::default().max_payload_len(Some(1 + MAX_PACKET_SIZE)))
        .config(Config::default().flush_threshold(usize::MAX))
        .take_over(stream);

    authenticate(&mut frames, key, url.as_deref()).await?;
    Ok(Box::new(Client { frames, tcp: socket.tcp }))
}

fn agreed_protocol(status: StatusCode, headers: &HeaderMap) -> Result<&'static str, Failure> {
    let is_upgraded = status == StatusCode::SWITCHING_PROTOCOLS;
    let chosen = headers.get(header::SEC_WEBSOCKET_PROTOCOL).filter(|_| is_upgraded);
    let known = chosen.and_then(|chosen| PROTOCOLS.into_iter().find(|known| chosen == *known));
    known.ok_or_else(|| match causes::of_upgrade(status, headers) {
        Some(cause) => Failure::Unusable(cause),
        None if is_upgraded => Failure::Upgrade("names no relay protocol".to_owned()),
        None => Failure::Upgrade(format!("is refused with HTTP {status}")),
    })
}

async fn authenticate(
    frames: &mut Frames,
    key: &SecretKey,
    url: Option<&str>,
) -> Result<(), Failure> {
    let broken = || Failure::Handshake("it broke off the relay handshake".to_owned());
    for _ in 0..HANDSHAKE_MESSAGES_MAX {
        let message = frames.next().await.and_then(Result::ok).ok_or_else(broken)?;
        if !message.is_binary() {
            continue;
        }
        match &Bytes::from(message.into_payload())[..] {
            [CONFIRMED, ..] => return Ok(()),
            [CHALLENGE, challenge @ ..] if challenge.len() == CHALLENGE_BYTES => {
                let mut answer = vec![FrameType::ClientAuth as u8];
                answer.extend(signed(key, &to_sign(challenge, url)));
                frames.send(Message::binary(Bytes::from(answer))).await.map_err(|_| broken())?;
            }
            [DENIED, rest @ ..] => {
                // The reason follows its length, whose last byte has the top bit clear.
                let reason = rest.splitn(2, u8::is_ascii).nth(1).unwrap_or_default();
                return Err(Failure::Denied(String::from_utf8_lossy(reason).into_owned()));
            }
            _ => return Err(broken()),
        }
    }
    Err(broken())
}

fn to_sign(challenge: &[u8], url: Option<&str>) -> [u8; 32] {
    match url {
        Some(url) => {
            blake3::derive_key(CHALLENGE_CONTEXT_V3, &[challenge, url.as_bytes()].concat())
        }
        None => blake3::derive_key(CHALLENGE_CONTEXT, challenge),
    }
}

/// Returns the public key, the signature's length and the signature.
fn signed(key: &SecretKey, message: &[u8]) -> Vec<u8> {
    [&key.public().as_bytes()[..], &[64], &key.sign(message).to_bytes()].concat()
}

/// Encodes a frame. Returns `None` for one over which the relay would end the connection.
pub(super) fn encode(frame: ClientToRelayMsg) -> Option<Message> {
    let mut bytes = BytesMut::new();
    match frame {
        ClientToRelayMsg::Datagrams { dst_endpoint_id, datagrams }
            if !datagrams.contents.is_empty() =>
        {
            bytes.reserve(4 + EndpointId::LENGTH + datagrams.contents.len());
            bytes.put_u8(match datagrams.segment_size {
                Some(_) => FrameType::ClientToRelayDatagramBatch as u8,
                None => FrameType::ClientToRelayDatagram as u8,
            });
            bytes.put_slice(dst_endpoint_id.as_bytes());
            bytes.put_u8(datagrams.ecn.map_or(0, |ecn| ecn as u8));
            if let Some(size) = datagrams.segment_size {
                bytes.put_u16(size.get());
            }
            bytes.put_slice(&datagrams.contents);
        }
        ClientToRelayMsg::Ping(token) => bytes.extend([PING].into_iter().chain(token)),
        ClientToRelayMsg::Pong(token) => bytes.extend([PONG].into_iter().chain(token)),
        _ => return None,
    }
    (bytes.len() <= MAX_PACKET_SIZE).then(|| Message::binary(bytes))
}

/// Decodes a frame. Returns `None` for one that is malformed or of no use to an uplink.
pub(super) fn decode(message: Message, keys: &KeyCache) -> Option<RelayToClientMsg> {
    let mut bytes = message.is_binary().then(|| Bytes::from(message.into_payload()))?;
    let endpoint = |bytes: &[u8]| keys.key_from_slice(bytes.get(..EndpointId::LENGTH)?).ok();
    Some(match bytes.try_get_u8().ok()? {
        kind @ (DATAGRAM | BATCH) => {
            let remote_endpoint_id = endpoint(&bytes)?;
            bytes.advance(EndpointId::LENGTH);
            let ecn = noq::EcnCodepoint::from_bits(bytes.try_get_u8().ok()?);
            let size = if kind == BATCH { bytes.try_get_u16().ok()? } else { 0 };
            let datagrams = Datagrams { ecn, segment_size: NonZeroU16::new(size), contents: bytes };
            RelayToClientMsg::Datagrams { remote_endpoint_id, datagrams }
        }
        GONE => RelayToClientMsg::EndpointGone(endpoint(&bytes)?),
        PING => RelayToClientMsg::Ping(*bytes.first_chunk()?),
        PONG => RelayToClientMsg::Pong(*bytes.first_chunk()?),
        STATUS if bytes[..] == [RATE_LIMITED] => RelayToClientMsg::Status(Status::RateLimited),
        _ => return None,
    })
}

/// Reads `bytes` as a frame from a relay, for the fuzz target `relay_frame`.
///
/// # Panics
/// If a datagram's sender or contents are not those in the frame.
pub fn read_relay_frame(bytes: &[u8]) {
    let frame = decode(Message::binary(Bytes::copy_from_slice(bytes)), &KeyCache::new(0));
    if let Some(RelayToClientMsg::Datagrams { remote_endpoint_id, datagrams }) = frame {
        assert!(bytes[1..].starts_with(remote_endpoint_id.as_bytes()));
        assert!(bytes.ends_with(&datagrams.contents));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use data_encoding::HEXLOWER;
    use homing_types::RelayRef;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio_websockets::ServerBuilder;

    use super::*;
    use crate::choice::uplink::Segments;
    use crate::relay_book::RelayBook;

    fn server(url: &str) -> RelayServer {
        let relay = RelayRef { url: url.to_owned(), pin: None, quic_port: None };
        RelayServer::new(&Arc::new(RelayBook::new(&[]).unwrap()), &relay).unwrap()
    }

    /// The digests come from `message_to_sign` in iroh-relay 1.6.0, and the URLs follow the test of
    /// `signature_canonical` in iroh-base 1.6.0.
    #[test]
    fn a_challenge_is_signed_as_iroh_signs_it() {
        let digest = |url| HEXLOWER.encode(&to_sign(&[7; 16], url));
        assert_eq!(
            digest(None),
            "f767323def67a32a46e288838714814aaae784141c769b9ffe53b64ae417bd21"
        );
        assert_eq!(
            digest(Some("https://relay.example.com/")),
            "e3ab8821ef5f3e25be7e97008990bddee71261ce5c296fd6b94c176d3643e058"
        );
        for (url, canonical) in [
            ("https://Relay.Example.COM.:443/", "https://relay.example.com/"),
            ("http://relay.example.com:80", "http://relay.example.com/"),
            ("https://relay.example.com:8443/", "https://relay.example.com:8443/"),
            ("http://[0:0::1]:3340/", "http://[::1]:3340/"),
        ] {
            assert_eq!(server(url).canonical_url(), canonical);
        }
    }

    #[tokio::test]
    async fn a_relay_that_chooses_version_3_gets_a_signature_for_its_url() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let (server, key) = (server(&url), SecretKey::from_bytes(&[1; 32]));
        let relay = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(char::from(stream.read_u8().await.unwrap()));
            }
            assert!(head.contains(V3), "{head}");
            let response = format!("HTTP/1.1 101 x\r\nsec-websocket-protocol: {V3}\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
            let mut frames = ServerBuilder::new().serve(stream);
            frames.send(Message::binary([&[CHALLENGE][..], &[7; 16]].concat())).await.unwrap();
            let answer = Bytes::from(frames.next().await.unwrap().unwrap().into_payload());
            assert_eq!(answer.slice(1..), signed(&key, &to_sign(&[7; 16], Some(url.as_str()))));
            frames.send(Message::binary(vec![CONFIRMED])).await.unwrap();
        };
        let client = async {
            let socket = https::connect(&server, Segments::Full).await.unwrap();
            assert_eq!(handshake(&server, socket, &key, None).await.err(), None);
        };
        tokio::join!(relay, client);
    }

    #[test]
    fn a_forwarded_batch_is_read_back_and_no_cut_or_other_type_panics() {
        let id = SecretKey::from_bytes(&[1; 32]).public();
        let contents = Bytes::from_static(b"abcd");
        let datagrams = Datagrams { ecn: None, segment_size: NonZeroU16::new(2), contents };
        let frame =
            ClientToRelayMsg::Datagrams { dst_endpoint_id: id, datagrams: datagrams.clone() };
        let sent = Bytes::from(encode(frame).unwrap().into_payload());
        assert_eq!(sent, [&[5][..], id.as_bytes(), b"\0\0\x02abcd"].concat());
        let read = |kind: u8, length: usize| {
            let frame = Bytes::from([&[kind][..], &sent[1..length]].concat());
            decode(Message::binary(frame), &KeyCache::new(0))
        };
        let forwarded = RelayToClientMsg::Datagrams { remote_endpoint_id: id, datagrams };
        assert_eq!(read(BATCH, sent.len()), Some(forwarded));
        for kind in 0..16 {
            for length in 1..sent.len() {
                read(kind, length);
            }
        }
    }
}
