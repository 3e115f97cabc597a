//! Creates and reads key files, in the formats of [`homing_types::identity`] and
//! [`crate::key_format`].
//!
//! A new key is written to a temporary file (mode 0600), synced, and hard-linked to its final name.
//! Linking fails if the name exists, so a key is never overwritten, and a crash never leaves a
//! partial file.
//!
//! Reading follows symbolic links, which secret mounts use, and checks their target.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use homing_types::IdentityKey;
use homing_types::identity::{self, IDENTITY_FILE_BYTES_MAX, IdentityError};
use homing_types::text::{self, EncodingError};
use nix::sys::statvfs::{FsFlags, statvfs};
use zeroize::Zeroizing;

use crate::backup::{self, Backup, BackupError};
use crate::health::Health;
use crate::key_format::{self, KeyFormatError};
use crate::pasted;

pub use homing_os::random::random_seed;

/// The group and world permission bits.
const FOREIGN_BITS: u32 = 0o077;

/// Generates a random identity.
#[must_use]
pub fn generate() -> IdentityKey {
    IdentityKey::from_seed(random_seed())
}

/// Writes `key` to a new file at `path`.
///
/// # Errors
/// [`IdentityFileError::Exists`] when anything already exists at `path`;
/// [`IdentityFileError::Write`] when the directory cannot be written.
pub fn create(path: &Path, key: &IdentityKey) -> Result<(), IdentityFileError> {
    if path.symlink_metadata().is_ok() {
        return Err(IdentityFileError::Exists { path: path.into() });
    }
    let failed = |source| IdentityFileError::Write { path: path.into(), source };
    let dir = path.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let text = Zeroizing::new(identity::to_json(key));
    match draft(dir, text.as_bytes()).and_then(|draft| publish(draft.path(), path)) {
        Err(e) if e.kind() == io::ErrorKind::AlreadyExists => {
            Err(IdentityFileError::Exists { path: path.into() })
        }
        other => other.and_then(|()| File::open(dir)?.sync_all()).map_err(failed),
    }
}

/// Writes a private temporary file, which is removed when dropped.
fn draft(dir: &Path, bytes: &[u8]) -> io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix(".identity.").suffix(".tmp").tempfile_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().sync_all()?;
    Ok(file)
}

/// Moves the finished file to its final path, which must not exist.
fn publish(temporary: &Path, path: &Path) -> io::Result<()> {
    match std::fs::hard_link(temporary, path) {
        // FAT and some network mounts lack hard links. The caller has just checked that the name is
        // free.
        Err(e)
            if e.raw_os_error() == Some(nix::libc::EPERM)
                || e.kind() == io::ErrorKind::Unsupported =>
        {
            std::fs::rename(temporary, path)
        }
        other => other,
    }
}

/// Reads the identity at `path`.
///
/// # Errors
/// See [`IdentityFileError`]; errors never include the secret key.
pub fn load(path: &Path) -> Result<IdentityKey, IdentityFileError> {
    let read = |source| IdentityFileError::Read { path: path.into(), source };
    // Opening a FIFO must not block.
    let flags = nix::libc::O_NONBLOCK | nix::libc::O_CLOEXEC;
    let file = match OpenOptions::new().read(true).custom_flags(flags).open(path) {
        Err(e) if e.kind() == io::ErrorKind::NotFound && path.symlink_metadata().is_err() => {
            return Err(IdentityFileError::Missing { path: path.into() });
        }
        opened => opened.map_err(read)?,
    };
    let metadata = file.metadata().map_err(read)?;
    if !metadata.is_file() {
        return Err(IdentityFileError::NotAFile { path: path.into() });
    }
    let key = read_key(path, file);
    let mode = metadata.mode() & 0o777;
    let too_open = mode & FOREIGN_BITS != 0 && !is_mounted_secret(path, &metadata);
    // `chmod` would not make the wrong kind of key usable.
    if too_open && !matches!(key, Err(IdentityFileError::Format { .. })) {
        return Err(IdentityFileError::Permissions { path: path.into(), mode });
    }
    key
}

/// Reads a key that is about to be copied. Unlike [`load`], this accepts pipes and any permissions.
///
/// # Errors
/// See [`IdentityFileError`].
pub fn load_for_import(path: &Path) -> Result<IdentityKey, IdentityFileError> {
    match homing_os::text_file::open(path) {
        Ok(file) => read_key(path, file),
        Err(e) if e.kind() == io::ErrorKind::NotFound => {
            Err(IdentityFileError::Missing { path: path.into() })
        }
        Err(source) => Err(IdentityFileError::Read { path: path.into(), source }),
    }
}

fn read_key(path: &Path, file: File) -> Result<IdentityKey, IdentityFileError> {
    let limit = IDENTITY_FILE_BYTES_MAX + 1;
    // A buffer that grows would leave copies of the secret behind.
    let mut bytes = Zeroizing::new(Vec::with_capacity(limit as usize));
    let read = (&file).take(limit).read_to_end(&mut bytes);
    read.map_err(|source| IdentityFileError::Read { path: path.into(), source })?;
    if bytes.len() as u64 == limit {
        // A backup is larger, and so is a key among notes.
        let read = (&file).take(backup::BYTES_MAX as u64).read_to_end(&mut bytes);
        read.map_err(|source| IdentityFileError::Read { path: path.into(), source })?;
        if let Some(found) = find(&bytes) {
            return found.map_err(|source| IdentityFileError::Backup { path: path.into(), source });
        }
        let bytes = file.metadata().map_or(limit, |metadata| metadata.len().max(limit));
        return Err(IdentityFileError::TooLarge { path: path.into(), bytes });
    }
    parse(path, &bytes)
}

/// Decodes a key file or a backup, also among other text. `path` names it in errors.
///
/// # Errors
/// See [`IdentityFileError`].
pub fn parse(path: &Path, bytes: &[u8]) -> Result<IdentityKey, IdentityFileError> {
    parse_exact(path, bytes).or_else(|error| match find(bytes) {
        Some(found) => {
            found.map_err(|source| IdentityFileError::Backup { path: path.into(), source })
        }
        None => Err(error),
    })
}

/// Looks for the identity of a backup, or for the only key in a text.
fn find(bytes: &[u8]) -> Option<Result<IdentityKey, BackupError>> {
    if let Some(backup) = Backup::decode(bytes) {
        return Some(backup.and_then(|it| it.main_identity().ok_or(BackupError::NoIdentity)));
    }
    let plain = pasted::plain(bytes);
    let text = pasted::compact(&plain);
    // The key in a delegate's file is not an identity.
    if text.contains("\"update\":\"homingupdate") {
        return None;
    }
    let count = text.matches("\"secret_key\"").count() + plain.matches("PRIVATE KEY").count() / 2;
    let in_json = pasted::objects(&text, "secret_key")
        .filter_map(|object| identity::from_json(&Zeroizing::new(object.to_string())).ok());
    let in_pem = [("OPENSSH PRIVATE KEY", 70), ("PRIVATE KEY", 64)]
        .into_iter()
        .filter_map(|(label, width)| pasted::armor(&plain, label, width))
        .filter_map(|pem| key_format::decode(pem.as_bytes())?.ok());
    let keys: Vec<_> = in_json.chain(in_pem).collect();
    let first = keys.first()?;
    // A key that cannot be read may be the one that was meant.
    let is_only =
        keys.len() >= count && keys.iter().all(|it| it.signing_key() == first.signing_key());
    Some(if is_only { Ok(first.clone()) } else { Err(BackupError::Several) })
}

fn parse_exact(path: &Path, bytes: &[u8]) -> Result<IdentityKey, IdentityFileError> {
    if let Some(key) = key_format::decode(bytes) {
        return key.map_err(|source| IdentityFileError::Format { path: path.into(), source });
    }
    let text = text::decode(bytes)
        .map_err(|source| IdentityFileError::Encoding { path: path.into(), source })?;
    identity::from_json(&Zeroizing::new(text.into_owned()))
        .map_err(|source| IdentityFileError::Content { path: path.into(), source })
}

/// Recognises a secret supplied by a container runtime, whose mode the agent cannot change: it is on
/// a read-only mount, or it belongs to root and the agent has no write permission.
fn is_mounted_secret(path: &Path, metadata: &Metadata) -> bool {
    let write_bits = if nix::unistd::geteuid().is_root() { 0o222 } else { 0o022 };
    (metadata.uid() == 0 && metadata.mode() & write_bits == 0)
        || statvfs(path).is_ok_and(|mount| mount.flags().contains(FsFlags::ST_RDONLY))
}

/// Returns a warning, with advice, if `path` is a mounted secret that other users can read.
#[must_use]
pub fn mount_warning(path: &Path) -> Option<String> {
    let metadata = std::fs::metadata(path).ok().filter(|m| is_mounted_secret(path, m))?;
    let mode = metadata.mode() & 0o777;
    let advice = match (mode & 0o007, mode & 0o070) {
        (0, 0) => return None,
        (0, _) if is_credential(path) => return None,
        (0, _) => format!("make sure that only this agent is in group {}", metadata.gid()),
        _ => "restrict it where it is mounted (Kubernetes: defaultMode 0400 with fsGroup; Docker: \
             mode 0400 with the agent's uid)"
            .to_owned(),
    };
    Some(format!("{} is a mounted secret with mode {mode:04o}; {advice}", path.display()))
}

/// Detects a systemd credential, whose ACL shows up as group permissions.
fn is_credential(path: &Path) -> bool {
    path.starts_with("/run/credentials")
}

/// Updates the health items about the key file.
pub fn update_health(health: &Health, path: &Path) {
    let mode = std::fs::metadata(path).map(|metadata| metadata.mode());
    let has = |bits: u32| mode.as_ref().is_ok_and(|mode| mode & bits != 0);
    let warning = mount_warning(path);
    let (mounted, detail) = (warning.is_some(), || warning.clone().unwrap_or_default());
    health.set("key_missing", mode.is_err(), || format!("{} is missing", path.display()));
    health.set("key_permissions", has(FOREIGN_BITS) && !mounted && !is_credential(path), || {
        path.display().to_string()
    });
    health.set("key_world_readable", mounted && has(0o007), detail);
    health.set("key_group_readable", mounted && !has(0o007), detail);
}

/// A failure to read or write an identity file.
#[derive(Debug, thiserror::Error)]
pub enum IdentityFileError {
    /// The file does not exist.
    #[error("there is no identity at {path}")]
    Missing {
        /// The affected path.
        path: PathBuf,
    },
    /// The file already exists and was not overwritten.
    #[error("{path} already exists")]
    Exists {
        /// The affected path.
        path: PathBuf,
    },
    /// Other users can read or write the file.
    #[error("{path} has mode {mode:04o}: others could read or change the key")]
    Permissions {
        /// The affected path.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// A directory, pipe or device.
    #[error("{path} is not a regular file")]
    NotAFile {
        /// The affected path.
        path: PathBuf,
    },
    /// The file exceeds the size limit.
    #[error("{path} is too large for a key file: {bytes} bytes, limit {IDENTITY_FILE_BYTES_MAX}")]
    TooLarge {
        /// The affected path.
        path: PathBuf,
        /// The size of the file.
        bytes: u64,
    },
    /// The operating system refused to read it.
    #[error("cannot read {path}")]
    Read {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The operating system refused to write it.
    #[error("cannot write {path}")]
    Write {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The file has an unsupported text encoding.
    #[error("{path} is not UTF-8 text")]
    Encoding {
        /// The file's path.
        path: PathBuf,
        /// The encoding that was found.
        #[source]
        source: EncodingError,
    },
    /// The file holds an OpenSSH or PKCS#8 key that cannot be used.
    #[error("cannot use the key in {path}")]
    Format {
        /// The file's path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: KeyFormatError,
    },
    /// The file is a backup that cannot be used, or holds several keys.
    #[error("cannot use {path}")]
    Backup {
        /// The file's path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: BackupError,
    },
    /// The contents are not a valid identity.
    #[error("{path} is not a valid identity file")]
    Content {
        /// The affected path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: IdentityError,
    },
}
