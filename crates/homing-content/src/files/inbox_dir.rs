//! The `inbox/` directory for received files.
//!
//! ```text
//! inbox/            0700
//! ├── .partial/     0700   FROM-ID.part: incomplete downloads
//! └── report.pdf    0600   the sender's file name, sanitised and made unique
//! ```

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use homing_core::io::FileOffer;
use homing_os::disk;
use homing_types::{MessageId, NodeId};
use sha2::{Digest, Sha256};

use super::hash;

const DIRECTORY: &str = "inbox";
/// The maximum file name length, leaving room for a numeric suffix.
const NAME_BYTES_MAX: usize = 200;
/// The maximum number of files that share a name.
const NAME_COLLISIONS_MAX: u32 = 10_000;

#[derive(Clone, Debug)]
pub(super) struct InboxDir(PathBuf);

impl InboxDir {
    /// Opens the directory, creating it if needed.
    pub(super) fn open(home: &Path) -> io::Result<Self> {
        let inbox_dir = Self(home.join(DIRECTORY));
        DirBuilder::new().recursive(true).mode(0o700).create(inbox_dir.0.join(".partial"))?;
        Ok(inbox_dir)
    }

    /// Opens a partial download for appending, and returns it with its hash state and length.
    pub(super) fn partial(
        &self,
        from: NodeId,
        id: MessageId,
        size: u64,
    ) -> io::Result<(File, Sha256, u64)> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let mut file = options.open(self.partial_path(from, id))?;
        if file.metadata()?.len() > size {
            file.set_len(0)?;
        }
        let sha256 = hash(&mut file, u64::MAX)?;
        let length = file.seek(SeekFrom::End(0))?;
        Ok((file, sha256, length))
    }

    pub(super) fn discard(&self, from: NodeId, id: MessageId) {
        let _ = std::fs::remove_file(self.partial_path(from, id));
    }

    /// Moves a complete file to its final name. An identical file is reused, because a crash may
    /// have interrupted an earlier commit.
    pub(super) fn commit(
        &self,
        from: NodeId,
        id: MessageId,
        offer: &FileOffer,
    ) -> io::Result<PathBuf> {
        let partial = self.partial_path(from, id);
        for number in 1..NAME_COLLISIONS_MAX {
            let path = self.0.join(numbered(&sanitize(&offer.name), number));
            match std::fs::hard_link(&partial, &path) {
                Ok(()) => {}
                Err(e) if e.kind() != io::ErrorKind::AlreadyExists => return Err(e),
                Err(_) if is_same(&path, offer) => {}
                Err(_) => continue,
            }
            std::fs::remove_file(&partial)?;
            File::open(&self.0)?.sync_all()?;
            return Ok(path);
        }
        Err(io::Error::other("there are too many files with this name"))
    }

    /// Checks that the rest of a file of `size` bytes fits on the disk.
    pub(super) fn check_space(&self, from: NodeId, id: MessageId, size: u64) -> io::Result<()> {
        let received = self.partial_path(from, id).metadata().map_or(0, |file| file.len());
        disk::check_space(&self.0, size.saturating_sub(received)).map_err(|figures| {
            io::Error::new(io::ErrorKind::StorageFull, format!("not enough disk space ({figures})"))
        })
    }

    fn partial_path(&self, from: NodeId, id: MessageId) -> PathBuf {
        self.0.join(".partial").join(format!("{from}-{id}.part"))
    }
}

/// Returns the path of a received file. The stored path is stale if the home has moved since.
pub fn current_path(home: &Path, stored: &str) -> String {
    let name = Path::new(stored).file_name().unwrap_or_default();
    home.join(DIRECTORY).join(name).to_string_lossy().into_owned()
}

fn is_same(path: &Path, offer: &FileOffer) -> bool {
    let plain = std::fs::symlink_metadata(path).is_ok_and(|m| m.is_file() && m.len() == offer.size);
    let sha256 = || hash(&mut File::open(path).ok()?, u64::MAX).ok();
    plain && sha256().is_some_and(|sha256| *sha256.finalize() == offer.sha256)
}

/// Reduces a peer's file name to its last component, without leading dots or spaces and without
/// control, bidirectional or zero-width characters.
pub(super) fn sanitize(name: &str) -> String {
    let last = name.rsplit(['/', '\\']).next().unwrap_or_default();
    let hides = |c| {
        matches!(
            c, '\u{200B}'..='\u{200F}' | '\u{2028}'..='\u{202E}' | '\u{2060}'..='\u{2069}' | '\u{FEFF}'
        )
    };
    let clean =
        |c: char| if c.is_control() || hides(c) || "<>:\"|?*".contains(c) { '_' } else { c };
    let name: String = last.chars().map(clean).collect();
    let mut name = name.trim_start_matches(['.', ' ', '-']).trim_end_matches([' ', '.']).to_owned();
    while name.len() > NAME_BYTES_MAX {
        name.pop();
    }
    if name.is_empty() { "file".to_owned() } else { name }
}

/// Adds a collision suffix, as in `report (2).pdf`.
fn numbered(name: &str, number: u32) -> String {
    match (number, name.rsplit_once('.')) {
        (1, _) => name.to_owned(),
        (_, Some((stem, end))) if !stem.is_empty() => format!("{stem} ({number}).{end}"),
        _ => format!("{name} ({number})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offer(name: &str, content: &[u8]) -> FileOffer {
        let sha256 = Sha256::digest(content).into();
        FileOffer { name: name.into(), size: content.len() as u64, sha256 }
    }

    fn arrive(inbox_dir: &InboxDir, n: u8, name: &str, content: &[u8]) -> PathBuf {
        let (from, id) = (NodeId([1; 32]), MessageId([n; 16]));
        let (mut file, ..) = inbox_dir.partial(from, id, content.len() as u64).unwrap();
        io::Write::write_all(&mut file, content).unwrap();
        inbox_dir.commit(from, id, &offer(name, content)).unwrap()
    }

    #[test]
    fn a_name_never_leads_out_of_the_folder() {
        for (name, plain) in [
            ("../../etc/passwd", "passwd"),
            ("/etc/shadow", "shadow"),
            ("..\\..\\boot.ini", "boot.ini"),
            ("..", "file"),
            (".bashrc", "bashrc"),
            ("-rf", "rf"),
            ("a\nb\0c", "a_b_c"),
            ("x\u{202E}fdp.exe", "x_fdp.exe"),
            ("\u{2066}a\u{200B}b\u{FEFF}", "_a_b_"),
            ("", "file"),
            ("dir/", "file"),
            ("Bericht März.pdf", "Bericht März.pdf"),
        ] {
            assert_eq!(sanitize(name), plain, "{name:?}");
        }
        assert!(sanitize(&"ä".repeat(250)).len() <= NAME_BYTES_MAX);
    }

    #[test]
    fn senders_with_a_common_id_prefix_have_separate_partial_files() {
        let home = tempfile::tempdir().unwrap();
        let inbox_dir = InboxDir::open(home.path()).unwrap();
        let (mut one, mut other) = ([1; 32], [1; 32]);
        (one[31], other[31]) = (1, 2);
        let id = MessageId([7; 16]);
        let (mut file, ..) = inbox_dir.partial(NodeId(one), id, 4).unwrap();
        io::Write::write_all(&mut file, b"half").unwrap();
        let (_, _, length) = inbox_dir.partial(NodeId(other), id, 4).unwrap();
        assert_eq!(length, 0);
    }

    #[test]
    fn files_are_deduplicated_and_never_overwritten() {
        let home = tempfile::tempdir().unwrap();
        let inbox_dir = InboxDir::open(home.path()).unwrap();
        let first = arrive(&inbox_dir, 1, "../x.txt", b"one");
        assert_eq!(first, home.path().join("inbox/x.txt"));
        assert_eq!(arrive(&inbox_dir, 2, "x.txt", b"two"), home.path().join("inbox/x (2).txt"));
        assert_eq!(arrive(&inbox_dir, 3, "x.txt", b"one"), first);
        assert_eq!(std::fs::read(first).unwrap(), b"one");
        let left = std::fs::read_dir(home.path().join("inbox/.partial")).unwrap().count();
        assert_eq!(left, 0);
    }

    #[test]
    fn a_link_with_the_right_content_behind_it_is_not_the_file() {
        let home = tempfile::tempdir().unwrap();
        let inbox_dir = InboxDir::open(home.path()).unwrap();
        let elsewhere = home.path().join("elsewhere");
        std::fs::write(&elsewhere, b"one").unwrap();
        std::os::unix::fs::symlink(&elsewhere, home.path().join("inbox/x")).unwrap();
        assert_eq!(arrive(&inbox_dir, 1, "x", b"one"), home.path().join("inbox/x (2)"));
    }
}
