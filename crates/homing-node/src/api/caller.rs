//! The credentials of the process at the other end of the socket.

use tokio::net::UnixStream;

/// The user at the other end of a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    /// The user ID, if the kernel reports one.
    pub(super) uid: Option<u32>,
}

impl Caller {
    pub(super) fn of(stream: &UnixStream) -> Self {
        Self { uid: stream.peer_cred().ok().map(|cred| cred.uid()) }
    }

    /// Returns whether the caller is the daemon's own user or root.
    pub(super) fn is_authorized(self) -> bool {
        let own = nix::unistd::geteuid().as_raw();
        self.uid.is_some_and(|uid| uid == own || uid == 0)
    }
}
