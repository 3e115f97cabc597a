//! Reads as much of a file as the check looks at.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use homing_types::text;

/// How much of a binary file is read, so that models and images cost little.
const BINARY_BYTES_MAX: u64 = 16 * 1_024;
/// How much of a text is read.
const TEXT_BYTES_MAX: u64 = 1_024 * 1_024;

/// Opens a file, and does not block if that has become a FIFO.
pub(super) fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(nix::libc::O_NONBLOCK).open(path)
}

pub(super) fn read_start(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(BINARY_BYTES_MAX as usize);
    let count = file.take(BINARY_BYTES_MAX).read_to_end(&mut bytes)?;
    // The last character may be cut.
    let is_utf_8 = || str::from_utf8(&bytes).err().is_none_or(|error| error.error_len().is_none());
    let may_be_utf_16 = || text::has_mark(&bytes) || bytes[..2].contains(&0);
    if count as u64 == BINARY_BYTES_MAX && (is_utf_8() || may_be_utf_16()) {
        file.take(TEXT_BYTES_MAX - BINARY_BYTES_MAX).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}
