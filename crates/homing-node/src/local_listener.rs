//! Listens on the local end of a forward.

use std::fs::Permissions;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use homing_api::places::LocalAddress;
use homing_api::{ApiError, Code, unix_socket};
use homing_os::own_file::OwnFile;
use tokio::net::UnixSocket;

/// The connections that may wait at a Unix socket.
const BACKLOG: u32 = 4_096;

/// A listening TCP or Unix socket. It is not registered with the runtime, so connections that another
/// process accepts do not wake this one.
#[derive(Debug)]
pub struct LocalListener {
    /// The socket.
    pub socket: OwnedFd,
    /// The bound address, including an automatically chosen port.
    pub place: String,
    file: Option<OwnFile>,
}

impl LocalListener {
    /// Starts listening. A Unix socket is private to this user and replaces a stale one.
    ///
    /// # Errors
    /// `port_in_use`, `permission_denied` or `usage`.
    pub async fn bind(address: &LocalAddress) -> Result<Self, ApiError> {
        let cannot = |error: io::Error| cannot_bind(address, &error);
        match address {
            LocalAddress::Tcp(host) => {
                let bound = homing_gateway::listen((host.host.as_str(), host.port)).await;
                let bound = bound.map_err(cannot)?;
                let place = bound.local_addr().map_err(cannot)?.to_string();
                Ok(Self { socket: bound.into_std().map_err(cannot)?.into(), place, file: None })
            }
            LocalAddress::Unix(path) => {
                let socket = bind_private(path).map_err(cannot)?;
                let file = Some(OwnFile::at(path).map_err(cannot)?);
                Ok(Self { socket, place: address.to_string(), file })
            }
            LocalAddress::Udp(_) => {
                Err(ApiError::new(Code::Usage, format!("{address} does not accept connections")))
            }
        }
    }
}

/// Returns whether a forward that is bound at `place` leaves the choice of its callers to the network.
/// Nobody can tell which user is behind a connection from another machine.
#[must_use]
pub fn is_public(place: &str) -> bool {
    let address = place.trim_start_matches("udp:").parse::<std::net::SocketAddr>();
    address.is_ok_and(|it| !it.ip().to_canonical().is_loopback())
}

fn bind_private(path: &Path) -> io::Result<OwnedFd> {
    let is_socket = path.symlink_metadata().is_ok_and(|found| found.file_type().is_socket());
    if is_socket && unix_socket::is_bound(path) == Some(false) {
        std::fs::remove_file(path)?;
    }

    // Nobody can connect before the socket listens, so its first mode does not matter.
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(0o600))?;
    Ok(socket.listen(BACKLOG)?.into_std()?.into())
}

/// Describes a failure to listen.
#[must_use]
pub fn cannot_bind(address: &LocalAddress, error: &io::Error) -> ApiError {
    let code = match error.kind() {
        io::ErrorKind::AddrInUse => Code::PortInUse,
        io::ErrorKind::PermissionDenied => Code::PermissionDenied,
        _ => Code::Usage,
    };
    ApiError::new(code, format!("cannot listen on {address}"))
        .why(error.to_string())
        .hint("choose another port")
}

impl Drop for LocalListener {
    /// Frees the address at once, although the daemon may still have a copy of the socket.
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            file.remove();
        } else {
            let _ = rustix::net::shutdown(&self.socket, rustix::net::Shutdown::Read);
        }
    }
}
