//! The socket address of a server behind a service.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use homing_home::outgoing::{Secret, is_api_socket};
use homing_http::dial;
use homing_os::sockets;
use homing_streams::local::Local;
use homing_types::NodeId;
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::timeout;

use super::limits::CONNECT_TIMEOUT;

/// The socket address behind a service.
#[derive(Clone, Debug)]
pub(super) enum TargetAddress {
    /// A TCP address. `localhost` always means loopback and bypasses the resolver.
    Tcp {
        host: Arc<str>,
        port: u16,
    },
    Unix {
        path: Arc<PathBuf>,
    },
    /// A program that accepts connections through the local API.
    Program(Arc<ProgramAddress>),
}

impl TargetAddress {
    /// Returns whether a TCP server's listen queue is full; `None` unless the kernel can tell.
    pub(super) fn is_backlog_full(&self) -> Option<bool> {
        let TargetAddress::Tcp { host, port } = self else { return None };
        let is_full = |ip: IpAddr| sockets::is_backlog_full(SocketAddr::new(ip, *port));
        if &**host == "localhost" {
            return is_full(Ipv4Addr::LOCALHOST.into())
                .or_else(|| is_full(Ipv6Addr::LOCALHOST.into()));
        }
        is_full(host.parse().ok().filter(IpAddr::is_loopback)?)
    }

    /// Connects within [`CONNECT_TIMEOUT`], not counting the time that DNS takes.
    pub(super) async fn connect(&self) -> io::Result<Local> {
        if let TargetAddress::Tcp { host, .. } = self
            && &**host != "localhost"
        {
            dial::look_up(host).await?;
        }
        let connecting = async {
            match self {
                TargetAddress::Tcp { host, port } => tcp(host, *port).await.map(Local::Tcp),
                TargetAddress::Unix { path } => unix(path).await.map(Local::Unix),
                TargetAddress::Program(program) => program.connect().await,
            }
        };
        timeout(CONNECT_TIMEOUT, connecting).await?
    }
}

/// A connection that the proxy of a stream is waiting for.
#[derive(Debug)]
pub struct ProxyConnection {
    /// The ID of the stream.
    pub id: u64,
    /// The agent that opened the stream.
    pub peer: NodeId,
    /// Takes the socket that leads to the program. It is closed once the proxy has given up.
    pub socket: oneshot::Sender<Local>,
}

/// Asks a program for connections on behalf of one stream.
#[derive(Debug)]
pub(super) struct ProgramAddress {
    id: u64,
    peer: NodeId,
    /// Locked until the program has accepted, because an ID can wait only once at a time.
    program: Mutex<mpsc::Sender<ProxyConnection>>,
}

impl ProgramAddress {
    pub(super) fn new(id: u64, peer: NodeId, program: mpsc::Sender<ProxyConnection>) -> Self {
        Self { id, peer, program: Mutex::new(program) }
    }

    async fn connect(&self) -> io::Result<Local> {
        let (socket, accepted) = oneshot::channel();
        let program = self.program.lock().await;
        let connection = ProxyConnection { id: self.id, peer: self.peer, socket };
        program.send(connection).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(accepted.await.map_err(|_| io::ErrorKind::ConnectionAborted)?)
    }
}

/// Asks the socket for its own path, because a link can have changed since it was exposed.
async fn unix(path: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::connect(path).await?;
    if stream.peer_addr().is_ok_and(|it| it.as_pathname().is_some_and(is_api_socket)) {
        return Err(io::Error::new(
            io::ErrorKind::PermissionDenied,
            format!("it {}", Secret::Socket),
        ));
    }
    Ok(stream)
}

async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    if host != "localhost" {
        return dial::tcp(host, port).await;
    }
    // These do not race: a server with a full queue must not lose to another program on `::1`.
    match dial::tcp("127.0.0.1", port).await {
        Err(error) => dial::tcp("::1", port).await.map_err(|_| error),
        connected => connected,
    }
}
