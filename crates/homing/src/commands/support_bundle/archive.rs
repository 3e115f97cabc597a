//! Writes the POSIX ustar format, for a few small files with short names.

use homing_types::Wall;

const BLOCK_BYTES: usize = 512;

/// Packs files, each with mode 0600. A name has at most 100 bytes.
pub(super) fn tar<'t>(files: impl Iterator<Item = (String, &'t str)>, now: Wall) -> Vec<u8> {
    let mut archive = Vec::new();
    for (name, text) in files {
        archive.extend(header(&name, text.len(), now));
        archive.extend(text.as_bytes());
        archive.resize(archive.len().next_multiple_of(BLOCK_BYTES), 0);
    }
    archive.resize(archive.len() + 2 * BLOCK_BYTES, 0);
    archive
}

fn header(name: &str, bytes: usize, now: Wall) -> [u8; BLOCK_BYTES] {
    let put = |block: &mut [u8; BLOCK_BYTES], at: usize, field: &str| {
        block[at..at + field.len()].copy_from_slice(field.as_bytes());
    };
    let mut block = [0; BLOCK_BYTES];
    put(&mut block, 0, name);
    // Mode, user, group, size, time, a checksum of spaces, and the type of a plain file.
    let numbers = ["0000600", "0000000", "0000000"].join("\0");
    put(&mut block, 100, &format!("{numbers}\0{bytes:011o}\0{:011o}\0        0", now.0 / 1_000));
    put(&mut block, 257, "ustar");
    put(&mut block, 263, "00");
    let checksum: u32 = block.iter().copied().map(u32::from).sum();
    put(&mut block, 148, &format!("{checksum:06o}\0"));
    block
}
