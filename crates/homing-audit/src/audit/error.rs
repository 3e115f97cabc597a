//! User-facing errors of the audit log, shared by the local API and the command line.

use homing_api::{ApiError, Code, HOMING};
use homing_audit_log::ReadError;

/// Converts an error from reading the log.
#[must_use]
pub fn read_error(error: &ReadError) -> ApiError {
    let text = error.to_string();
    match error {
        ReadError::Missing { .. } => ApiError::new(Code::NotFound, text)
            .hint(format!("start the daemon with audit.enabled = true (the default): {HOMING} up")),
        ReadError::NoEntry { .. } => {
            ApiError::new(Code::NotFound, text).hint(format!("{HOMING} audit log"))
        }
        ReadError::Damaged { .. } => broken(text),
        ReadError::Io { source, .. } => ApiError::new(io_code(source, Code::Internal), text),
    }
}

/// Returns the code for a full disk or denied access, or else `otherwise`.
#[must_use]
pub fn io_code(error: &std::io::Error, otherwise: Code) -> Code {
    use std::io::ErrorKind;
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Code::DiskFull,
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Code::PermissionDenied,
        _ => otherwise,
    }
}

/// Creates the error for a log that failed verification.
#[must_use]
pub fn broken(text: String) -> ApiError {
    ApiError::new(Code::AuditChainBroken, text).hint(
        "do not repair the log: keep it as evidence and ask the witnesses for their checkpoints",
    )
}
