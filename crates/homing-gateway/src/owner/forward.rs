//! Admits the same users to a forward as to the gateway.

use std::net::SocketAddr;
use std::sync::OnceLock;

use homing_api::{ApiError, Code};
use tokio::net::TcpStream;

use super::{Owners, is_admitted, table};

/// Checks the connections to one TCP port.
#[derive(Default)]
pub struct ForwardOwners(OnceLock<Owners>);

impl ForwardOwners {
    /// Checks a connection that has just been accepted.
    ///
    /// # Errors
    /// `permission_denied` unless it is still open, and comes from this user or root.
    pub async fn check(&self, connection: &TcpStream) -> Result<(), ApiError> {
        let (Ok(client), Ok(server)) = (connection.peer_addr(), connection.local_addr()) else {
            return judge(None);
        };
        judge(self.0.get_or_init(|| Owners::new(server)).user(client, server).await)
    }
}

/// Checks the sender of a datagram to a UDP forward.
///
/// # Errors
/// `permission_denied` unless its socket is still open, and belongs to this user or root.
pub async fn check_sender(client: SocketAddr) -> Result<(), ApiError> {
    let users = tokio::task::spawn_blocking(move || table::udp_users(client)).await;
    let users = users.unwrap_or_default();

    // Sockets with different addresses can share the port, so any stranger among them decides.
    judge(users.iter().copied().find(|user| !is_admitted(*user)).or(users.first().copied()))
}

fn judge(user: Option<u32>) -> Result<(), ApiError> {
    let why = match user {
        Some(user) if is_admitted(user) => return Ok(()),
        Some(user) => format!("the client runs as user {user}"),
        None => "the client had closed its socket, which then shows no user".to_owned(),
    };
    Err(ApiError::new(Code::PermissionDenied, "this forward serves only its owner and root")
        .why(why)
        .hint("to let every program on this machine use it, add --shared to the forward"))
}
