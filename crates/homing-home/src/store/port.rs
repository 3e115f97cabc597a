//! A copy of the last UDP port outside the database.
//!
//! An agent that lost its database knows no peers. They can only find it again if it listens on
//! the same port. The copy is best effort, so write errors are ignored.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use homing_os::text_file;

const FILE_NAME: &str = "last-port";

pub(super) fn read(database: &Path) -> Option<u16> {
    text_file::read(&database.with_file_name(FILE_NAME), 16).ok()?.trim().parse().ok()
}

pub(super) fn write(database: &Path, port: u16) {
    if read(database) != Some(port) {
        let mut options = std::fs::OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(database.with_file_name(FILE_NAME));
        let _ = file.and_then(|mut file| writeln!(file, "{port}"));
    }
}
