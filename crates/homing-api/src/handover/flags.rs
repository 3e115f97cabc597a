//! Avoids `SIGPIPE` when sending, and keeps received sockets from child processes.
//!
//! Linux has a flag of the call for each. macOS needs a second call.

pub(super) use system::{RECEIVING, after_receiving, for_sending};

#[cfg(not(target_os = "macos"))]
mod system {
    use std::io;
    use std::os::fd::{AsFd, OwnedFd};

    use rustix::net::{RecvFlags, SendFlags};

    pub(crate) const RECEIVING: RecvFlags = RecvFlags::CMSG_CLOEXEC;

    pub(crate) fn for_sending(_: impl AsFd) -> io::Result<SendFlags> {
        Ok(SendFlags::NOSIGNAL)
    }

    pub(crate) fn after_receiving(_: &OwnedFd) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(target_os = "macos")]
mod system {
    use std::io;
    use std::os::fd::{AsFd, OwnedFd};

    use rustix::io::{FdFlags, fcntl_setfd};
    use rustix::net::{RecvFlags, SendFlags, sockopt};

    pub(crate) const RECEIVING: RecvFlags = RecvFlags::empty();

    pub(crate) fn for_sending(socket: impl AsFd) -> io::Result<SendFlags> {
        sockopt::set_socket_nosigpipe(socket, true)?;
        Ok(SendFlags::empty())
    }

    pub(crate) fn after_receiving(socket: &OwnedFd) -> io::Result<()> {
        Ok(fcntl_setfd(socket, FdFlags::CLOEXEC)?)
    }
}
