//! The reasons that the registry fails to start, and their user-facing errors.

use std::net::SocketAddr;

use homing_api::{ApiError, Code, HOMING};
use homing_home::store::StoreError;
use homing_registry::storage::StorageError;

/// An error while starting the registry role.
#[derive(Debug, thiserror::Error)]
pub enum RegistryStartError {
    /// The database cannot be used.
    #[error("cannot open the registry's database")]
    Storage(#[from] StorageError),
    /// The file of the embedded database is damaged or not writable.
    #[error(transparent)]
    File(StoreError),
    /// The port cannot be bound.
    #[error("the registry cannot listen on {addr}")]
    Listen {
        /// The listen address.
        addr: SocketAddr,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
}

impl RegistryStartError {
    /// Returns the error for an address at which the registry cannot listen.
    pub fn of_bind(addr: SocketAddr, source: std::io::Error) -> Self {
        Self::Listen { addr, source }
    }
}

impl From<&RegistryStartError> for ApiError {
    fn from(error: &RegistryStartError) -> Self {
        match error {
            RegistryStartError::Listen { source, .. } => {
                let busy = source.kind() == std::io::ErrorKind::AddrInUse;
                let code = if busy { Code::PortInUse } else { Code::ConfigInvalid };
                let hint = format!(
                    "choose another: --listen IP:PORT, or {HOMING} config set registry.listen IP:PORT"
                );
                ApiError::new(code, error.to_string()).why(source.to_string()).hint(hint)
            }
            RegistryStartError::Storage(source @ StorageError::Full) => {
                ApiError::new(Code::DiskFull, source.to_string()).hint("free some disk space")
            }
            RegistryStartError::Storage(source @ StorageError::Newer { .. }) => {
                ApiError::new(Code::VersionIncompatible, source.to_string())
                    .why("a newer version of Homing has upgraded it")
                    .hint("install that version, or restore the database from a backup")
            }
            RegistryStartError::File(error) => error.into(),
            RegistryStartError::Storage(source) => {
                let hint = format!(
                    "check registry.database and that the server is running: {HOMING} config list"
                );
                ApiError::new(Code::ConfigInvalid, error.to_string())
                    .why(source.to_string())
                    .hint(hint)
            }
        }
    }
}
