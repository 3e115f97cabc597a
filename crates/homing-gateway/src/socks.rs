//! SOCKS5 (RFC 1928) with `CONNECT`, remote name resolution and optional user names (RFC 1929).
//!
//! ```text
//! greeting  5 | n | methods [n]                      reply  5 | method, or 5 | FF
//! user      1 | n | name [n] | m | password [m]      reply  1 | 0
//! request   5 | 1 | 0 | type | address | port u16    reply  5 | code | 0 | 1 | 0.0.0.0 | 0
//! type      1: IPv4, 3: length u8 and name, 4: IPv6
//! ```

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};

use homing_api::{ApiError, Code};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::http::MESH_ONLY_USER;
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::serve::Gateway;
use crate::target::Destination;
use crate::tunnel;

/// The first byte of every message.
pub(crate) const VERSION: u8 = 5;
/// `NO AUTHENTICATION REQUIRED` (§3).
const NO_AUTHENTICATION: u8 = 0;
/// `USERNAME/PASSWORD` (§3).
const USER_PASSWORD: u8 = 2;
/// The version of the user name exchange (RFC 1929 §2).
const AUTH_VERSION: u8 = 1;
/// `NO ACCEPTABLE METHODS` (§3).
const NO_METHOD: u8 = 0xff;

/// The reply codes (§6).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reply {
    Succeeded = 0,
    Failure = 1,
    NotAllowed = 2,
    NetworkUnreachable = 3,
    HostUnreachable = 4,
    Refused = 5,
    Expired = 6,
    NoSuchCommand = 7,
    NoSuchAddressType = 8,
}

pub(crate) async fn serve(gateway: &Gateway, mut stream: TcpStream) {
    let handshake = async {
        io::Result::Ok((negotiate(&mut stream).await?, request(gateway, &mut stream).await?))
    };
    let Ok(Ok((user, asked))) = timeout(HANDSHAKE_TIMEOUT, handshake).await else { return };
    let mesh_only = gateway.is_mesh_only() || user == MESH_ONLY_USER.as_bytes();
    let opened = match asked {
        Ok(destination) => {
            let opened = tunnel::open(gateway, &destination, mesh_only).await;
            opened.map_err(|error| {
                tracing::debug!(%error, "a SOCKS request failed");
                reply_of(&error)
            })
        }
        Err(reply) => Err(reply),
    };
    let reply = opened.as_ref().map_or_else(|reply| *reply, |_| Reply::Succeeded);
    let answer = [VERSION, reply as u8, 0, 1, 0, 0, 0, 0, 0, 0];
    if stream.write_all(&answer).await.is_ok()
        && let Ok(far) = opened
    {
        far.join(Box::new(stream), Vec::new()).await;
    }
}

/// Selects an authentication method and returns the user name, which is empty if there is none.
/// The name only selects a policy, so any password is accepted.
async fn negotiate(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let (version, offered) = (stream.read_u8().await?, length_prefixed(stream).await?);
    let method = [USER_PASSWORD, NO_AUTHENTICATION]
        .into_iter()
        .find(|method| version == VERSION && offered.contains(method));
    stream.write_all(&[VERSION, method.unwrap_or(NO_METHOD)]).await?;
    if method.ok_or(io::ErrorKind::Unsupported)? == NO_AUTHENTICATION {
        return Ok(Vec::new());
    }
    if stream.read_u8().await? != AUTH_VERSION {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let (user, _password) = (length_prefixed(stream).await?, length_prefixed(stream).await?);
    stream.write_all(&[AUTH_VERSION, 0]).await?;
    Ok(user)
}

async fn length_prefixed(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(bytes)
}

/// Reads the request. The inner error is sent as a reply; the outer one closes the connection.
async fn request(
    gateway: &Gateway,
    stream: &mut TcpStream,
) -> io::Result<Result<Destination, Reply>> {
    let mut head = [0; 4];
    stream.read_exact(&mut head).await?;
    let [version, command, _, kind] = head;
    if version != VERSION {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let Some(host) = address(stream, kind).await? else { return Ok(Err(Reply::NoSuchAddressType)) };
    let port = stream.read_u16().await?;
    match command {
        1 => Ok(Destination::resolve(&host, port, |name| gateway.mesh.is_fleet(name))
            .map_err(|error| reply_of(&error))),
        _ => Ok(Err(Reply::NoSuchCommand)),
    }
}

async fn address(stream: &mut TcpStream, kind: u8) -> io::Result<Option<String>> {
    Ok(match kind {
        1 => Some(Ipv4Addr::from(stream.read_u32().await?).to_string()),
        3 => {
            let name = length_prefixed(stream).await?;
            Some(String::from_utf8(name).map_err(|_| io::ErrorKind::InvalidData)?)
        }
        4 => Some(Ipv6Addr::from(stream.read_u128().await?).to_string()),
        _ => None,
    })
}

fn reply_of(error: &ApiError) -> Reply {
    match error.code {
        code if code.denies_access() || code == Code::PermissionDenied => Reply::NotAllowed,
        Code::NoRoute | Code::RelayUnavailable => Reply::NetworkUnreachable,
        Code::NotFound
        | Code::AmbiguousName
        | Code::NameTaken
        | Code::PeerOffline
        | Code::Usage => Reply::HostUnreachable,
        Code::NoSuchService | Code::TargetDown => Reply::Refused,
        Code::Timeout => Reply::Expired,
        _ => Reply::Failure,
    }
}
