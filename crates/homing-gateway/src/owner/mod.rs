//! Restricts the gateway and the forwards on loopback to the daemon's user and root.
//!
//! Any local user can connect to a loopback port. Linux knows the owner of the client's socket and
//! is asked in one of two ways. A closed socket shows inode 0 and user 0. It is refused, or any
//! user could pass as root by closing right after sending. Other systems are asked through `lsof`.
//! Unknown sockets are refused everywhere.

mod forward;
mod lsof;
mod table;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

use homing_api::{ApiError, Code};
#[cfg(target_os = "linux")]
use homing_os::sockets::Query;

pub use forward::{ForwardOwners, check_sender};
use table::{Source, Table};

/// Finds out who is at the other end of a connection.
pub(crate) enum Owners {
    /// The kernel is asked about one socket.
    #[cfg(target_os = "linux")]
    Query(Query),
    /// A list of sockets is read, for kernels and sandboxes that answer no such question.
    Table(Table),
}

impl Owners {
    /// Chooses the query if it finds the gateway's own listener.
    pub(crate) fn new(listener: SocketAddr) -> Self {
        #[cfg(target_os = "linux")]
        if let Some(query) = Query::new(listener) {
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
            Some(uid) if is_admitted(uid) => Ok(()),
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

fn is_admitted(uid: u32) -> bool {
    uid == 0 || uid == nix::unistd::geteuid().as_raw()
}
