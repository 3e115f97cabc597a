//! Converts a failure to start the transport into a user-facing error.

use homing_api::{ApiError, Code, HOMING};

use crate::error::TransportError;

impl From<&TransportError> for ApiError {
    fn from(error: &TransportError) -> Self {
        match error {
            TransportError::PortInUse { .. } => ApiError::new(Code::PortInUse, error.to_string())
                .hint(format!(
                    "choose another port with --listen IP:PORT, or use any free port: {HOMING} \
                     config set listen --unset"
                )),
            TransportError::Bind { .. } => ApiError::new(Code::ConfigInvalid, error.to_string())
                .hint(format!(
                    "give --listen an address of this machine, or use all of them: {HOMING} config \
                     set listen --unset"
                )),
            TransportError::Roots { .. } => ApiError::new(Code::ConfigInvalid, error.to_string())
                .hint(
                    "set SSL_CERT_FILE to a file with PEM certificates, or to an empty value to \
                     stop using it",
                ),
            TransportError::Proxy { .. } => ApiError::new(Code::ConfigInvalid, error.to_string())
                .hint(
                    "set HTTPS_PROXY to http://HOST:PORT, or list the relay in NO_PROXY; \
                    an empty value switches a variable off",
                ),
            TransportError::Relay { .. } => ApiError::new(Code::ConfigInvalid, error.to_string())
                .hint(format!("{HOMING} config list")),
            _ => ApiError::new(Code::Internal, error.to_string()).hint(format!("{HOMING} doctor")),
        }
    }
}
