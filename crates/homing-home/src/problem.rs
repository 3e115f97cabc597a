//! Converts failures of the home, its key file and its settings into user-facing errors.

use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_os::text_file::SAVE_AS_UTF_8;
use homing_types::with_causes;

use crate::backup::BackupError;
use crate::config::{ConfigError, Origin};
use crate::home::{HomeError, SOCKET_PATH_BYTES_MAX};
use crate::identity_file::IdentityFileError;
use crate::key_format::KeyFormatError;

fn chained(code: Code, error: &dyn std::error::Error, hint: &str) -> ApiError {
    let problem = ApiError::new(code, error.to_string()).hint(hint);
    match error.source() {
        Some(cause) => problem.why(with_causes(cause)),
        None => problem,
    }
}

impl From<&IdentityFileError> for ApiError {
    fn from(error: &IdentityFileError) -> Self {
        use IdentityFileError as E;
        match error {
            E::Missing { path } => ApiError::new(Code::NotFound, error.to_string()).hint(format!(
                "restore {} from your backup, or: {HOMING} key init",
                path.display()
            )),
            E::Exists { path } => ApiError::new(Code::AlreadyExists, error.to_string())
                .why("an identity is never overwritten: its address would be lost")
                .hint(format!("to start over, move {} away first", path.display())),
            E::Permissions { path, .. } => ApiError::new(Code::KeyPermissions, error.to_string())
                .why("anyone who reads the key can impersonate this agent")
                .hint(format!("chmod 600 {}", shell_path(path))),
            E::NotAFile { .. } | E::TooLarge { .. } => {
                ApiError::new(Code::IdentityInvalid, error.to_string())
                    .hint("specify an identity.json file or an Ed25519 private key")
            }
            E::Read { source, .. } if source.kind() == std::io::ErrorKind::PermissionDenied => {
                chained(
                    Code::PermissionDenied,
                    error,
                    "run as its owner, or give this user read access (Kubernetes: fsGroup; Docker: the secret's uid)",
                )
            }
            E::Read { .. } => chained(Code::IdentityInvalid, error, "check the file and its disk"),
            E::Write { source, .. } => write_problem(error, source),
            E::Encoding { .. } => chained(Code::IdentityInvalid, error, SAVE_AS_UTF_8),
            E::Format { path, source } => {
                chained(Code::IdentityInvalid, error, &key_format_hint(path, *source))
            }
            E::Backup { path, source } => {
                chained(Code::IdentityInvalid, error, &backup_hint(path, *source))
            }
            E::Content { .. } => {
                chained(Code::IdentityInvalid, error, "restore identity.json from your backup")
            }
        }
    }
}

fn backup_hint(path: &std::path::Path, error: BackupError) -> String {
    match error {
        BackupError::Damaged => "copy all of it again, or use another copy".to_owned(),
        BackupError::Version => "upgrade Homing".to_owned(),
        BackupError::Several => "put the one that you mean into a file of its own".to_owned(),
        BackupError::NoIdentity => {
            format!("restore its other keys: {HOMING} key restore {}", shell_path(path))
        }
    }
}

fn key_format_hint(path: &std::path::Path, error: KeyFormatError) -> String {
    let path = shell_path(path);
    match error {
        KeyFormatError::EncryptedOpenSsh => {
            format!(
                "decrypt a copy of the file: cp {path} {path}.plain && ssh-keygen -p -N '' -f \
                 {path}.plain, then: {HOMING} key import {path}.plain, and delete the copy"
            )
        }
        KeyFormatError::EncryptedPkcs8 => {
            format!("openssl pkey -in {path} | {HOMING} key import -")
        }
        KeyFormatError::Public => {
            "use the private key file, which usually has the same name without .pub".to_owned()
        }
        KeyFormatError::Algorithm => {
            format!("use an Ed25519 key, or create one: {HOMING} key init")
        }
        KeyFormatError::Damaged => "copy the file again, including its line breaks".to_owned(),
    }
}

/// Explains a failed write, choosing the code and hint from the kind of `source`.
pub fn write_problem(error: &dyn std::error::Error, source: &std::io::Error) -> ApiError {
    use std::io::ErrorKind as K;
    let (code, hint) = match source.kind() {
        K::StorageFull | K::QuotaExceeded => (Code::DiskFull, "free some space, then retry"),
        K::PermissionDenied | K::ReadOnlyFilesystem => (
            Code::PermissionDenied,
            "make the directory writable, or choose another with --home DIR",
        ),
        K::NotFound | K::AlreadyExists | K::NotADirectory | K::IsADirectory => {
            (Code::ConfigInvalid, "check the path, or choose a writable directory with --home DIR")
        }
        _ => (Code::Internal, "check the directory, or choose another with --home DIR"),
    };
    chained(code, error, hint)
}

impl From<&HomeError> for ApiError {
    fn from(error: &HomeError) -> Self {
        match error {
            HomeError::Unknown => ApiError::new(Code::ConfigInvalid, error.to_string())
                .hint("choose a directory for this agent's files with --home DIR or HOMING_HOME"),
            HomeError::Directory { source, .. } => write_problem(error, source),
            HomeError::Running { pid, .. } => {
                let problem = ApiError::new(Code::AlreadyExists, error.to_string())
                    .hint(format!("{HOMING} daemon status; to run a second agent, add --home DIR"));
                match pid {
                    Some(pid) => problem.why(format!("process {pid} holds the lock")),
                    None => problem.why("another process holds the lock"),
                }
            }
            HomeError::SocketPath { .. } => ApiError::new(Code::ConfigInvalid, error.to_string())
                .why(format!(
                    "the kernel limits Unix socket paths to {SOCKET_PATH_BYTES_MAX} bytes"
                ))
                .hint("choose a shorter path with --home DIR or HOMING_SOCKET"),
        }
    }
}

impl From<&ConfigError> for ApiError {
    fn from(error: &ConfigError) -> Self {
        let code = Code::ConfigInvalid;
        match error {
            ConfigError::Read { .. } => chained(code, error, "check the file's permissions"),
            ConfigError::Encoding { .. } => chained(code, error, SAVE_AS_UTF_8),
            ConfigError::Write { source, .. } => write_problem(error, source),
            ConfigError::Syntax { .. } => ApiError::new(code, error.to_string())
                .hint(format!("correct it, then: {HOMING} config validate")),
            ConfigError::TooLarge { .. } => ApiError::new(code, error.to_string())
                .hint(format!("check which file is used: {HOMING} config path")),
            ConfigError::UnknownKey { nearest, place, .. } => {
                let problem = ApiError::new(code, error.to_string()).hint(match nearest {
                    Some(nearest) => format!("did you mean {nearest}?"),
                    None => format!("{HOMING} config list"),
                });
                match place {
                    Some(place) => problem.why(format!("it appears in {place}")),
                    None => problem,
                }
            }
            ConfigError::Value { key, expected, origin, .. } => {
                let (source, hint) = match origin {
                    Origin::Environment(variable) => {
                        (variable.as_str(), format!("correct or unset {variable}"))
                    }
                    Origin::File => (
                        "the configuration file",
                        format!(
                            "correct it, or use the default: {HOMING} config set {key} --unset"
                        ),
                    ),
                    // The file can go after the flag was saved.
                    Origin::Flag if *key == "card" => (
                        "a flag, given now or saved by an earlier start",
                        format!("correct it, or drop the saved one: {HOMING} restart --card ''"),
                    ),
                    Origin::Flag if *key == "expose" => {
                        ("the command line", "correct that --expose, or omit it".to_owned())
                    }
                    Origin::Flag => (
                        "the command line",
                        format!(
                            "use a valid value; to see the current settings: {HOMING} config list"
                        ),
                    ),
                    Origin::Default => ("the defaults", format!("{HOMING} config set {key} VALUE")),
                };
                ApiError::new(code, error.to_string())
                    .why(format!("the value comes from {source} ({key}: {expected})"))
                    .hint(hint)
            }
        }
    }
}
