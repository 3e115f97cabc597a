//! Copies stored content to a user's file, and verifies the bytes that it writes.

use std::fs::{File, Metadata, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use bao_tree::blake3;
use homing_types::ContentId;

use super::limits::{HOLE_BYTES_MIN, PIECE_BYTES};
use super::store::shelves::Shelves;

impl Shelves {
    /// Writes a stored file to `path`, in one step unless that file can only be overwritten.
    ///
    /// # Errors
    /// `InvalidData` if the stored copy is damaged, and those of the disk.
    pub fn export(&self, cid: ContentId, path: &Path) -> io::Result<()> {
        // A link stays a link, and its file is replaced.
        let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        // A container's user often cannot write to the directory in which its file is mounted.
        let is_mounted = |e: &io::Error| {
            matches!(
                e.kind(),
                ErrorKind::ResourceBusy
                    | ErrorKind::ReadOnlyFilesystem
                    | ErrorKind::PermissionDenied
            )
        };
        match self.replace(cid, &real) {
            Err(error) if is_mounted(&error) && real.is_file() => {
                check(hash(&self.open(cid)?)?, cid)?;
                let file = File::create(&real)?;
                self.copy(cid, &file)?;
                file.sync_all()
            }
            ended => ended,
        }
    }

    fn replace(&self, cid: ContentId, path: &Path) -> io::Result<()> {
        let dir = path.parent().ok_or(ErrorKind::InvalidInput)?;
        let temporary = tempfile::Builder::new().prefix(".homing-").tempfile_in(dir)?;
        self.copy(cid, temporary.as_file())?;
        if let Ok(replaced) = path.metadata() {
            adopt_access(temporary.as_file(), &replaced, replaced.mode())?;
        }
        temporary.as_file().sync_all()?;
        temporary.persist(path).map(drop).map_err(|e| e.error)
    }

    /// Fills an empty file. It fails with `InvalidData` unless those were the right bytes.
    pub(super) fn copy(&self, cid: ContentId, to: &File) -> io::Result<()> {
        let mut from = self.open(cid)?;
        if share_blocks(&from, to) {
            return check(hash(&from)?, cid);
        }
        let mut hasher = blake3::Hasher::new();
        let mut buffer = vec![0; PIECE_BYTES.min(from.metadata()?.len() as usize + 1)];
        loop {
            let count =
                from.read(&mut buffer).map_err(|e| io::Error::new(ErrorKind::InvalidData, e))?;
            if count == 0 {
                to.set_len(hasher.count())?;
                return check(ContentId(*hasher.finalize().as_bytes()), cid);
            }
            write_sparsely(to, &buffer[..count], hasher.count())?;
            hasher.update(&buffer[..count]);
        }
    }
}

/// Writes to a part of a file that has never been written, and leaves a run of zeros as a hole.
pub(super) fn write_sparsely(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    static ZEROS: [u8; HOLE_BYTES_MIN] = [0; HOLE_BYTES_MIN];
    if bytes.chunks(HOLE_BYTES_MIN).all(|chunk| chunk == ZEROS) {
        return Ok(());
    }
    file.write_all_at(bytes, offset)
}

/// Hashes a file from its current position.
pub fn hash(file: &File) -> io::Result<ContentId> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(file)?;
    Ok(ContentId(*hasher.finalize().as_bytes()))
}

/// Gives a file this mode and the owners of the one that it replaces, so that nobody gains access.
pub(super) fn adopt_access(file: &File, replaced: &Metadata, mode: u32) -> io::Result<()> {
    // Only root may give a file away.
    let _ = fchown(file, Some(replaced.uid()), Some(replaced.gid()))
        .or_else(|_| fchown(file, None, Some(replaced.gid())));
    let has_group = file.metadata()?.gid() == replaced.gid();
    let allowed = if has_group { 0o777 } else { 0o707 | ((mode & 0o007) << 3) };
    file.set_permissions(Permissions::from_mode(mode & allowed))
}

fn check(found: ContentId, wanted: ContentId) -> io::Result<()> {
    if found == wanted {
        return Ok(());
    }
    Err(io::Error::new(ErrorKind::InvalidData, format!("the stored copy of {wanted} is damaged")))
}

/// Makes a copy that takes no space, if the file system can. A link would let an edit reach both.
#[cfg(target_os = "linux")]
fn share_blocks(from: &File, to: &File) -> bool {
    rustix::fs::ioctl_ficlone(to, from).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn share_blocks(_: &File, _: &File) -> bool {
    false
}
