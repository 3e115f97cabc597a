//! The reasons a node fails to start, and their user-facing errors.

use std::net::SocketAddr;
use std::path::PathBuf;

use homing_api::{ApiError, Code, HOMING};
use homing_control::problem::keys;
use homing_discovery::registry::RegistryStartError;
use homing_home::config::{ConfigError, GatewayConfig};
use homing_home::home::HomeError;
use homing_home::identity_file::IdentityFileError;
use homing_home::problem::write_problem;
use homing_home::store::StoreError;
use homing_relay::RelayError;
use homing_transport::TransportError;
use homing_types::{Certificate, NodeId, Wall};

/// The reason a node failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The home cannot be used, or another daemon uses it.
    #[error(transparent)]
    Home(#[from] HomeError),
    /// The configuration is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The identity cannot be read or created.
    #[error(transparent)]
    Identity(#[from] IdentityFileError),
    /// The home belongs to an identity whose key file is missing.
    #[error("{path} is missing, but this home belongs to {owner}")]
    IdentityLost {
        /// Where the file should be.
        path: PathBuf,
        /// The identity that owns the home.
        owner: NodeId,
    },
    /// The store shows this later certificate of the identity, or its retirement.
    #[error("the key has been replaced, or its address retired")]
    KeyReplaced(Certificate),
    /// The working key was issued at this time, which has not come.
    #[error("the key is dated {0}")]
    KeyFromFuture(Wall),
    /// The store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The UDP sockets cannot be bound.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The relay cannot be started.
    #[error(transparent)]
    Relay(#[from] RelayError),
    /// The registry cannot be started.
    #[error(transparent)]
    Registry(#[from] RegistryStartError),
    /// The agent cannot join the fleet of its invitation token.
    #[error(transparent)]
    Join(#[from] ApiError),
    /// The network interface cannot be created.
    #[error("cannot create the network interface {name}")]
    Tun {
        /// Its name.
        name: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The socket of the local API cannot be bound.
    #[error("cannot listen on {path}")]
    Socket {
        /// The socket.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The gateway of a sandbox cannot be bound.
    #[error("the gateway cannot listen on {addr}")]
    Gateway {
        /// Its address.
        addr: SocketAddr,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
}

impl StartError {
    pub(crate) fn of_gateway(wanted: &GatewayConfig, source: std::io::Error) -> Self {
        Self::Gateway { addr: wanted.listen.unwrap_or(GatewayConfig::LISTEN), source }
    }
}

impl From<&StartError> for homing_api::ApiError {
    fn from(error: &StartError) -> Self {
        match error {
            StartError::Home(error) => error.into(),
            StartError::Config(error) => error.into(),
            StartError::Identity(error) => error.into(),
            StartError::Store(error) => error.into(),
            StartError::Transport(error) => error.into(),
            StartError::Relay(error) => error.into(),
            StartError::Registry(error) => error.into(),
            StartError::Join(error) => error.clone(),
            StartError::KeyReplaced(later) => keys::replaced(later),
            StartError::KeyFromFuture(_) => keys::from_future(error.to_string()),
            StartError::IdentityLost { path, .. } => ApiError::new(
                Code::IdentityInvalid,
                error.to_string(),
            )
            .why("a new key would give the agent a different address, which no peer trusts")
            .hint(format!(
                "restore {} from your backup, or pass its location with --identity; to give up the \
                 address, move homing.db away; if it was protected: {HOMING} key issue --root FILE",
                path.display()
            )),
            StartError::Socket { source, .. }
                if matches!(
                    source.raw_os_error(),
                    Some(nix::libc::EPERM | nix::libc::EAFNOSUPPORT)
                ) =>
            {
                ApiError::new(Code::PermissionDenied, error.to_string())
                    .why(format!("a sandbox or the file system refuses Unix sockets: {source}"))
                    .hint("run the daemon outside the sandbox, or choose another --home DIR")
            }
            StartError::Socket { source, .. } => write_problem(error, source),
            StartError::Gateway { source, .. } => no_gateway(error, source),
            StartError::Tun { name, source } => no_interface(error, name, source),
        }
    }
}

fn no_gateway(error: &StartError, source: &std::io::Error) -> ApiError {
    let problem = if source.kind() == std::io::ErrorKind::AddrInUse {
        ApiError::new(Code::PortInUse, error.to_string()).why(
            "gateway.mesh_only is set, and a sandbox would reach the program that has this port",
        )
    } else {
        ApiError::new(Code::ConfigInvalid, error.to_string()).why(source.to_string())
    };
    problem.hint(format!(
        "give the sandbox a port of its own: {HOMING} config set gateway.listen 127.0.0.1:PORT"
    ))
}

/// Explains which prerequisite for a network interface is missing.
fn no_interface(error: &StartError, name: &str, source: &std::io::Error) -> ApiError {
    use std::io::ErrorKind::{AlreadyExists, NotFound, PermissionDenied, ResourceBusy};
    // EPERM: the capability is missing. EACCES: the device is not writable, or IPv6 is off.
    let not_capable = source.raw_os_error() != Some(nix::libc::EACCES);

    let (code, hint) = match source.kind() {
        _ if !cfg!(target_os = "linux") => (
            Code::ConfigInvalid,
            format!("use the gateway or `forward` instead: {HOMING} up --set tun.enabled=false"),
        ),
        PermissionDenied if not_capable && homing_os::systemd::is_service() => (
            Code::PermissionDenied,
            format!("give the service CAP_NET_ADMIN: sudo {HOMING} service install --tun"),
        ),
        PermissionDenied if not_capable => (
            Code::PermissionDenied,
            format!(
                "it needs CAP_NET_ADMIN: sudo setcap cap_net_admin+ep \"$(command -v homing)\", or \
                 --cap-add NET_ADMIN in a container; without it: {HOMING} up --set \
                 tun.enabled=false, then use the gateway"),
        ),
        NotFound => (
            Code::ConfigInvalid,
            "this system has no /dev/net/tun: sudo modprobe tun, or --device /dev/net/tun in a container".to_owned(),
        ),
        ResourceBusy | AlreadyExists => (
            Code::AlreadyExists,
            format!("the interface name {name} is taken: {HOMING} up --tun --set tun.name=homing1"),
        ),
        _ => (
            Code::ConfigInvalid,
            "check that this user can write to /dev/net/tun (usually mode 0666) and that IPv6 is \
             enabled: sysctl net.ipv6.conf.all.disable_ipv6 net.ipv6.conf.default.disable_ipv6".to_owned(),
        ),
    };

    ApiError::new(code, error.to_string()).why(source.to_string()).hint(hint)
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;

    #[test]
    fn interface_errors_name_the_missing_prerequisite() {
        let hint = |number: i32| {
            let source = std::io::Error::from_raw_os_error(number);
            let error = StartError::Tun { name: "homing0".into(), source };
            ApiError::from(&error).hint.unwrap()
        };
        assert!(hint(nix::libc::EPERM).contains("CAP_NET_ADMIN"));
        assert!(hint(nix::libc::EACCES).contains("disable_ipv6"));
        assert!(hint(nix::libc::EACCES).contains("write to /dev/net/tun"));
        assert!(hint(nix::libc::ENOENT).contains("modprobe tun"));
    }
}
