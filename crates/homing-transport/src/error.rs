//! The reasons the transport fails to start.

use std::net::SocketAddr;
use std::path::PathBuf;

use homing_http::{AuthorityError, UnusableProxy};

/// An error that prevents the transport from starting.
#[derive(Debug, thiserror::Error)]
pub enum TransportError {
    /// Another program is using the UDP port.
    #[error("UDP {addr} is in use by another program")]
    PortInUse {
        /// The address asked for.
        addr: SocketAddr,
    },
    /// The address cannot be bound: it is not this machine's, or needs a privilege.
    #[error("UDP {addr} cannot be bound: {source}")]
    Bind {
        /// The address asked for.
        addr: SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// `SSL_CERT_FILE` names a file that holds no certificates.
    #[error("the certificates in {} cannot be read: {reason}", path.display())]
    Roots {
        /// The path of the certificate file.
        path: PathBuf,
        /// A description of the problem.
        reason: String,
    },
    /// The proxy set in the environment cannot be used.
    #[error("the proxy in {variable} cannot be used: {reason}")]
    Proxy {
        /// The variable, such as `HTTPS_PROXY`; its value may hold a password and is not shown.
        variable: String,
        /// A description of the problem.
        reason: String,
    },
    /// A configured relay's URL cannot be used.
    #[error("{relay} is not a valid relay URL")]
    Relay {
        /// The configured URL.
        relay: String,
    },
    /// The QUIC endpoint did not start for another reason.
    #[error("the QUIC endpoint did not start: {0}")]
    Endpoint(String),
}

impl TransportError {
    /// Describes a UDP address that cannot be bound.
    pub fn of_bind(addr: SocketAddr, source: std::io::Error) -> Self {
        match source.kind() {
            std::io::ErrorKind::AddrInUse => Self::PortInUse { addr },
            _ => Self::Bind { addr, source },
        }
    }
}

impl From<UnusableProxy> for TransportError {
    fn from(error: UnusableProxy) -> Self {
        Self::Proxy { variable: error.variable, reason: error.reason.to_string() }
    }
}

impl From<AuthorityError> for TransportError {
    fn from(error: AuthorityError) -> Self {
        Self::Roots { reason: error.to_string(), path: error.path }
    }
}
