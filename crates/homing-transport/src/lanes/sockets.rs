//! Makes a lane's TCP connection.
//!
//! A port is open only while a trusted peer is about to connect. It sends nothing to a caller that
//! lacks the token of such a lane.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use futures_util::future::select_ok;
use homing_os::task::SpawnBoxed;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::limits::{CONNECT_TIMEOUT, STRANGERS_MAX, TICK};
use super::records::Token;

/// The lanes that wait for a connection, by the hash of their token, so that timing reveals none.
type Expected = Mutex<BTreeMap<[u8; 32], oneshot::Sender<TcpStream>>>;

/// The listening sockets, which the lanes that are being opened share.
pub(super) struct Listeners {
    pub(super) bound: Vec<SocketAddr>,
    expected: Arc<Expected>,
    _tasks: JoinSet<()>,
}

/// How one end gets its connection.
pub(super) enum Meeting {
    /// From which IP address, and where to.
    Dial(Vec<(IpAddr, SocketAddr)>),
    Accept(Arc<Listeners>, oneshot::Receiver<TcpStream>),
}

impl Listeners {
    /// Listens on the addresses of the main door, with its port numbers if they are free.
    pub(super) fn open(shared: &mut Weak<Self>, doors: &[SocketAddr]) -> Arc<Self> {
        if let Some(open) = shared.upgrade() {
            return open;
        }
        let (mut bound, expected, mut tasks) = (Vec::new(), Arc::default(), JoinSet::new());
        for door in doors {
            if let Ok(listener) = listen(*door).or_else(|_| listen((door.ip(), 0).into())) {
                bound.extend(listener.local_addr());
                tasks.spawn_boxed(accept(listener, Arc::clone(&expected)));
            }
        }
        let open = Arc::new(Self { bound, expected, _tasks: tasks });
        *shared = Arc::downgrade(&open);
        open
    }

    pub(super) fn expect(self: Arc<Self>, token: Token) -> Meeting {
        let (sender, arrival) = oneshot::channel();
        self.expected.lock().retain(|_, lane| !lane.is_closed());
        self.expected.lock().insert(digest(token), sender);
        Meeting::Accept(self, arrival)
    }
}

impl Meeting {
    /// Returns the one connection on which both tokens have been exchanged.
    pub(super) async fn connect(self, ours: Token, theirs: Token) -> Option<TcpStream> {
        let connecting = async {
            match self {
                Self::Dial(addresses) if addresses.is_empty() => None,
                Self::Dial(addresses) => {
                    let dials = addresses.into_iter().map(|way| dial(way, ours, theirs).boxed());
                    Some(select_ok(dials).await.ok()?.0)
                }
                Self::Accept(_listeners, arrival) => {
                    let mut socket = arrival.await.ok()?;
                    socket.write_all(&ours).await.ok()?;
                    Some(socket)
                }
            }
        };
        let socket = timeout(CONNECT_TIMEOUT, connecting).await.ok()??;
        socket.set_nodelay(true).ok().map(|()| socket)
    }
}

fn socket_for(address: SocketAddr) -> io::Result<TcpSocket> {
    if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket_for(address)?;
    if address.is_ipv6() {
        rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(STRANGERS_MAX as u32)
}

async fn accept(listener: TcpListener, expected: Arc<Expected>) {
    let mut strangers = JoinSet::new();
    loop {
        let Ok((mut socket, _)) = listener.accept().await else {
            sleep(TICK).await;
            continue;
        };
        while strangers.try_join_next().is_some() {}
        if strangers.len() < STRANGERS_MAX {
            let expected = expected.clone();
            strangers.spawn_boxed(async move {
                let token = timeout(CONNECT_TIMEOUT, read_token(&mut socket)).await;
                if let Ok(Ok(token)) = token
                    && let Some(lane) = expected.lock().remove(&digest(token))
                {
                    lane.send(socket).ok();
                }
            });
        }
    }
}

async fn dial(
    (from, to): (IpAddr, SocketAddr),
    ours: Token,
    theirs: Token,
) -> io::Result<TcpStream> {
    let socket = socket_for(to)?;
    if !from.is_unspecified() {
        socket.bind((from, 0).into())?;
    }
    let mut socket = socket.connect(to).await?;
    socket.write_all(&ours).await?;
    let is_peer = digest(read_token(&mut socket).await?) == digest(theirs);
    is_peer.then_some(socket).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

async fn read_token(socket: &mut TcpStream) -> io::Result<Token> {
    let mut token = Token::default();
    socket.read_exact(&mut token).await?;
    Ok(token)
}

fn digest(token: Token) -> [u8; 32] {
    Sha256::digest(token).into()
}
