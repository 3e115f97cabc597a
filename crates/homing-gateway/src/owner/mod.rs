//! Restricts the gateway to the daemon's user and root.
//!
//! Any local user can connect to a loopback port. Linux knows the owner of the client's socket and
//! is asked in one of two ways. A closed socket shows inode 0 and user 0. It is refused, or any
//! user could pass as root by closing right after sending. Other systems are asked through `lsof`.
//! Unknown sockets are refused everywhere.

mod lsof;
#[cfg(target_os = "linux")]
mod query;
mod table;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use homing_api::{ApiError, Code};

use table::{Source, Table};

/// Returns whether a TCP socket of this machine listens at `address`, without connecting to it.
/// Returns `None` if the kernel does not say.
#[must_use]
#[cfg(target_os = "linux")]
pub fn is_listening(address: SocketAddr) -> Option<bool> {
    Some(shared_query()?.finds_listener(address))
}

/// Returns whether the listener at `address` would drop a new connection, or `None` if the kernel
/// reports no such listener.
#[must_use]
#[cfg(target_os = "linux")]
pub fn is_backlog_full(address: SocketAddr) -> Option<bool> {
    shared_query()?.is_backlog_full(address)
}

#[cfg(target_os = "linux")]
fn shared_query() -> Option<&'static query::Query> {
    static QUERY: std::sync::OnceLock<Option<query::Query>> = std::sync::OnceLock::new();
    let query = QUERY.get_or_init(|| {
        let sample = std::net::TcpListener::bind((std::net::Ipv4Addr::LOCALHOST, 0)).ok()?;
        query::Query::new(sample.local_addr().ok()?)
    });
    query.as_ref()
}

/// Returns `None`, because only Linux says whether a socket listens at an address.
#[must_use]
#[cfg(not(target_os = "linux"))]
pub fn is_listening(_: SocketAddr) -> Option<bool> {
    None
}

/// Returns `None`, because only Linux says how many connections wait at a listener.
#[must_use]
#[cfg(not(target_os = "linux"))]
pub fn is_backlog_full(_: SocketAddr) -> Option<bool> {
    None
}

/// Finds out who is at the other end of a connection.
pub(crate) enum Owners {
    /// The kernel is asked about one socket.
    #[cfg(target_os = "linux")]
    Query(query::Query),
    /// A list of sockets is read, for kernels and sandboxes that answer no such question.
    Table(Table),
}

impl Owners {
    /// Chooses the query if it finds the gateway's own listener.
    pub(crate) fn new(listener: SocketAddr) -> Self {
        #[cfg(target_os = "linux")]
        if let Some(query) = query::Query::new(listener) {
            return Self::Query(query);
        }
        let lsof = Source::Lsof { port: listener.port() };
        Self::Table(Table::new(if cfg!(target_os = "linux") { Source::Proc } else { lsof }))
    }

    /// Refuses connections from other users.
    pub(crate) async fn check(
        &self,
        client: SocketAddr,
        server: SocketAddr,
    ) -> Result<(), ApiError> {
        let refusal = |message: &str| ApiError::new(Code::PermissionDenied, message);
        match self.user(client, server).await {
            Some(uid) if uid == 0 || uid == nix::unistd::geteuid().as_raw() => Ok(()),
            Some(uid) => {
                let why = format!("the connection comes from user {uid}");
                let error = refusal("this gateway serves another user of this machine");
                tracing::warn!(%error, why, "a connection to the gateway was refused");
                Err(error.why(why).hint("start your own daemon: homing up"))
            }
            // This is routine under load, when clients give up in the listen queue.
            None => {
                tracing::debug!("a connection to the gateway is closed or has no visible owner");
                Err(refusal("this gateway cannot tell which user has connected")
                    .why("the connection's owner was not found among this machine's sockets")
                    .hint("connect as the daemon's user, or start your own daemon: homing up"))
            }
        }
    }

    /// Returns the user that owns the client's socket, if that is still open.
    async fn user(&self, client: SocketAddr, server: SocketAddr) -> Option<u32> {
        // A socket of the IPv6 family can have an IPv4 connection.
        let plain = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
        let (client, server) = (plain(client), plain(server));
        match self {
            #[cfg(target_os = "linux")]
            Self::Query(query) => query.user(client, server),
            Self::Table(table) => table.user(client, server).await,
        }
    }
}
