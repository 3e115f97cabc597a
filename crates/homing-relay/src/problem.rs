//! Converts a failure to start the relay into a user-facing error.

use homing_api::{ApiError, Code, HOMING};

use crate::RelayError;

impl From<&RelayError> for ApiError {
    fn from(error: &RelayError) -> Self {
        match error {
            RelayError::PortInUse { .. } => ApiError::new(Code::PortInUse, error.to_string()).hint(
                "choose other ports with --listen IP:PORT and --quic-port PORT (which also uses \
                 PORT+1), or set relay.listen and relay.quic_port",
            ),
            RelayError::Bind { .. } => ApiError::new(Code::ConfigInvalid, error.to_string()).hint(
                format!("use an address of this machine: {HOMING} config set relay.listen IP:PORT"),
            ),
            RelayError::Pin => ApiError::new(Code::ConfigInvalid, error.to_string()).hint(
                "restore the certificate that agents have pinned; if a proxy ends TLS, add \
                 --plain-http; to have the relay pin a new self-signed certificate instead, remove \
                 sha256=… from --public-url (relay.public_url)",
            ),
            RelayError::Url { .. } => ApiError::new(Code::ConfigInvalid, error.to_string())
                .hint("check --hostname (relay.hostname) and --public-url (relay.public_url)"),
            _ => ApiError::new(Code::ConfigInvalid, error.to_string())
                .hint(format!("check relay.cert and relay.key: {HOMING} config list")),
        }
    }
}
