//! A listening socket on which a command and its daemon take turns to accept.

use std::io;
use std::os::fd::OwnedFd;

use rustix::net::{AddressFamily, getsockname};
use tokio::net::{TcpListener, UnixListener};

use crate::local::Local;

/// A copy of a listening socket. Connections wake this process for as long as it exists.
#[derive(Debug)]
pub enum SharedListener {
    /// A TCP port.
    Tcp(TcpListener),
    /// A Unix domain socket.
    Unix(UnixListener),
}

impl SharedListener {
    /// Adopts a listening socket.
    ///
    /// # Errors
    /// If it is not a socket.
    pub fn of(socket: OwnedFd) -> io::Result<Self> {
        let is_unix = getsockname(&socket)?.address_family() == AddressFamily::UNIX;
        rustix::io::ioctl_fionbio(&socket, true)?;
        if is_unix {
            UnixListener::from_std(socket.into()).map(Self::Unix)
        } else {
            TcpListener::from_std(socket.into()).map(Self::Tcp)
        }
    }

    /// Returns the next connection and a description of its client. Cancel-safe.
    ///
    /// # Errors
    /// Usually because no file descriptor is left.
    pub async fn accept(&self) -> io::Result<(Local, String)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                // Nagle's algorithm delays interactive traffic, and bulk writes are large anyway.
                stream.set_nodelay(true).ok();
                let local = Local::Tcp(stream);
                local.reset_on_close(true);
                Ok((local, from.to_string()))
            }
            Self::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                let pid = stream.peer_cred().ok().and_then(|peer| peer.pid());
                let path =
                    || Some(listener.local_addr().ok()?.as_pathname()?.display().to_string());
                let from = pid.map(|pid| format!("pid {pid}")).or_else(path);
                Ok((Local::Unix(stream), from.unwrap_or_default()))
            }
        }
    }
}
