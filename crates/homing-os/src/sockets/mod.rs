//! Asks the kernel about the TCP sockets on this machine.

#[cfg(target_os = "linux")]
mod query;

use std::net::SocketAddr;

#[cfg(target_os = "linux")]
pub use query::Query;

/// Returns whether a TCP socket of this machine listens at `address`, without connecting to it.
/// Returns `None` if the kernel does not say.
#[must_use]
#[cfg(target_os = "linux")]
pub fn is_listening(address: SocketAddr) -> Option<bool> {
    Some(shared_query()?.finds_listener(address))
}

/// Returns the inode of the listener at `address`, which is a new one when its server restarts.
#[must_use]
#[cfg(target_os = "linux")]
pub fn listener_inode(address: SocketAddr) -> Option<u32> {
    shared_query()?.listener_inode(address)
}

/// Returns whether the listener at `address` would drop a new connection, or `None` if the kernel
/// reports no such listener.
#[must_use]
#[cfg(target_os = "linux")]
pub fn is_backlog_full(address: SocketAddr) -> Option<bool> {
    shared_query()?.is_backlog_full(address)
}

/// Returns whether a client has closed its socket, and not only ended its output. Returns `false`
/// if the kernel does not say, as for a client on another machine.
#[must_use]
#[cfg(target_os = "linux")]
pub fn has_closed(client: SocketAddr, server: SocketAddr) -> bool {
    shared_query().is_some_and(|query| query.is_orphan(plain(client), plain(server)))
}

/// Returns the bytes in a socket's send queue, or `None` if the kernel does not say.
#[cfg(target_os = "linux")]
pub(crate) fn unacknowledged(local: SocketAddr, remote: SocketAddr) -> Option<u32> {
    shared_query()?.unacknowledged(plain(local), plain(remote))
}

/// Unmaps an address, because a socket of the IPv6 family can have an IPv4 connection.
#[cfg(target_os = "linux")]
fn plain(end: SocketAddr) -> SocketAddr {
    SocketAddr::new(end.ip().to_canonical(), end.port())
}

#[cfg(target_os = "linux")]
fn shared_query() -> Option<&'static Query> {
    static QUERY: std::sync::OnceLock<Option<Query>> = std::sync::OnceLock::new();
    let query = QUERY.get_or_init(|| {
        let sample = std::net::TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0)).ok()?;
        Query::new(sample.local_addr().ok()?)
    });
    query.as_ref()
}

/// Returns `None`, because only Linux says whether a socket listens at an address.
#[must_use]
#[cfg(not(target_os = "linux"))]
pub fn is_listening(_: SocketAddr) -> Option<bool> {
    None
}

/// Returns `None`, because only Linux says which socket listens at an address.
#[must_use]
#[cfg(not(target_os = "linux"))]
pub fn listener_inode(_: SocketAddr) -> Option<u32> {
    None
}

/// Returns `None`, because only Linux says how many connections wait at a listener.
#[must_use]
#[cfg(not(target_os = "linux"))]
pub fn is_backlog_full(_: SocketAddr) -> Option<bool> {
    None
}

/// Returns `false`, because only Linux says whether a client has closed its socket.
#[must_use]
#[cfg(not(target_os = "linux"))]
pub fn has_closed(_: SocketAddr, _: SocketAddr) -> bool {
    false
}

/// Returns `None`, because only Linux says how much a socket has yet to deliver.
#[cfg(not(target_os = "linux"))]
pub(crate) fn unacknowledged(_: SocketAddr, _: SocketAddr) -> Option<u32> {
    None
}
