//! Asks Linux who owns one TCP socket. That is a hash lookup, however many sockets are open.
//!
//! ```text
//! request   nlmsghdr [16] | family, protocol, 0, 0 | states u32 | ID [48]
//! reply     nlmsghdr [16] | family, state, 2 more  | ID [48] | timer, queued, room, user, inode: u32
//! ID        local port | remote port | local address [16] | remote address [16] | 0u32 | cookie
//! ```
//! Ports and addresses are big-endian, the rest is native. See sock_diag(7).

use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

use parking_lot::Mutex;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;
const REQUEST_BYTES: u32 = 72;
/// A reply without its attributes, which are cut off.
const REPLY_BYTES: usize = 88;

/// A socket to the kernel, and the number of the last request on it.
#[derive(Debug)]
pub struct Query(Mutex<(OwnedFd, u32)>);

/// What the kernel says about a socket.
struct Reply {
    state: u8,
    /// For a listener, the connections that it has not accepted yet.
    queued: u32,
    /// For a listener, its backlog. For a connection, the bytes in its send queue.
    room: u32,
    user: u32,
    inode: u32,
}

impl Query {
    /// Returns `None` unless this kernel reports the `listener`, which is known to exist.
    #[must_use]
    pub fn new(listener: SocketAddr) -> Option<Self> {
        let (family, protocol) = (AddressFamily::NETLINK, Some(netlink::SOCK_DIAG));
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(family, SocketType::DGRAM, flags, protocol).ok()?;
        let query = Self(Mutex::new((socket, 0)));
        query.finds_listener(listener).then_some(query)
    }

    /// Returns whether a socket would accept a connection to `address`.
    pub(super) fn finds_listener(&self, address: SocketAddr) -> bool {
        self.listener_inode(address).is_some()
    }

    /// Returns the inode of that socket.
    pub(super) fn listener_inode(&self, address: SocketAddr) -> Option<u32> {
        let nobody = SocketAddr::new(address.ip(), 0);
        self.ask(address, nobody).map(|reply| reply.inode)
    }

    /// Returns whether the queue of the listener at `address` is full.
    pub(super) fn is_backlog_full(&self, address: SocketAddr) -> Option<bool> {
        // Of several listeners on a port, the client's port selects one. Varying it keeps one stuck
        // worker from standing for all. Real clients have higher ports.
        let port = (self.0.lock().1 % 512) as u16;
        let reply = self.ask(address, SocketAddr::new(address.ip(), port))?;
        // Linux queues one connection more than the backlog.
        (reply.state == TCP_LISTEN).then_some(reply.queued > reply.room)
    }

    /// Returns the user that owns the client's socket.
    pub fn user(&self, client: SocketAddr, server: SocketAddr) -> Option<u32> {
        // Without such a connection, the kernel describes a listener on the client's port.
        let reply = self.ask(client, server).filter(|reply| reply.state != TCP_LISTEN)?;
        (reply.inode != 0).then_some(reply.user)
    }

    /// Returns whether the client's socket exists, but no process has it open.
    pub(super) fn is_orphan(&self, client: SocketAddr, server: SocketAddr) -> bool {
        self.ask(client, server).is_some_and(|reply| reply.state != TCP_LISTEN && reply.inode == 0)
    }

    /// Returns the bytes that a connected socket has taken, and its peer has not acknowledged.
    pub(super) fn unacknowledged(&self, local: SocketAddr, remote: SocketAddr) -> Option<u32> {
        self.ask(local, remote).filter(|reply| reply.state != TCP_LISTEN).map(|reply| reply.room)
    }

    /// Never waits, because the kernel has queued its reply when `send` returns.
    fn ask(&self, local: SocketAddr, remote: SocketAddr) -> Option<Reply> {
        let (socket, sequence) = &mut *self.0.lock();
        *sequence = sequence.wrapping_add(1);
        rustix::net::send(&*socket, &request(*sequence, local, remote), SendFlags::empty()).ok()?;
        loop {
            let mut bytes = [0; REPLY_BYTES];
            let (length, _) = rustix::net::recv(&*socket, &mut bytes, RecvFlags::empty()).ok()?;
            let word = |at: usize| u32::from_ne_bytes(bytes.as_chunks().0[at / 4]);
            if word(8) == *sequence {
                let is_found =
                    length == REPLY_BYTES && bytes[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes();
                return is_found.then(|| Reply {
                    state: bytes[17],
                    queued: word(72),
                    room: word(76),
                    user: word(80),
                    inode: word(84),
                });
            }
        }
    }
}

fn request(sequence: u32, local: SocketAddr, remote: SocketAddr) -> Vec<u8> {
    let family = if local.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let address = |end: SocketAddr| match end.ip() {
        IpAddr::V4(ip) => (u128::from(ip.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(ip) => ip.octets(),
    };
    let (any_sender, any_state, any_interface, no_cookie) = ([0; 4], [0xff; 4], [0; 4], [0xff; 8]);
    [
        &REQUEST_BYTES.to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence.to_ne_bytes(),
        &any_sender,
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &any_state,
        &local.port().to_be_bytes(),
        &remote.port().to_be_bytes(),
        &address(local),
        &address(remote),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}
