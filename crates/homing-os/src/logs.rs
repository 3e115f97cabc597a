//! Logging as JSON lines to `daemon.log` or stderr. Key types never print their secrets.
//!
//! The file is rotated at [`FILE_BYTES_MAX`], keeping `daemon.log.1` and `daemon.log.2`.

mod directives;

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::ParseError;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::writer::{BoxMakeWriter, MakeWriterExt};

use crate::systemd;

/// The size at which the log file is rotated.
pub const FILE_BYTES_MAX: u64 = 10 * 1_024 * 1_024;
/// The number of rotated files to keep.
pub const FILES_KEPT: usize = 2;

/// Where logs go.
#[derive(Clone, Debug)]
pub enum LogTarget {
    /// A file that is rotated by size.
    File(PathBuf),
    /// Standard error, for a daemon in the foreground.
    Stderr,
}

/// Starts logging with the filter `level` (`log.level`). Libraries only log errors unless the
/// filter names them, because events and health conditions cover their warnings.
///
/// # Errors
/// If the file cannot be opened, the level is invalid, or logging has already started.
pub fn init(target: &LogTarget, level: &str) -> io::Result<()> {
    let filter = filter(level).map_err(io::Error::other)?;
    // Reporting a failed write on stderr would panic if stderr is on a full disk.
    let format =
        tracing_subscriber::fmt().log_internal_errors(false).json().with_env_filter(filter);
    let writer = match target {
        // A service's standard error goes to the journal.
        LogTarget::File(path) if systemd::is_service() && !systemd::is_launchd_job() => {
            BoxMakeWriter::new(LogFile::open(path)?.and(io::stderr))
        }
        LogTarget::File(path) => BoxMakeWriter::new(LogFile::open(path)?),
        LogTarget::Stderr => BoxMakeWriter::new(io::stderr),
    };
    let writer = Printable(writer).with_filter(|event| !is_closing_noise(event));
    format.with_writer(writer).try_init().map_err(io::Error::other)
}

/// Parses `log.level`.
pub fn filter(level: &str) -> Result<EnvFilter, ParseError> {
    // That library dumps each route that it cannot parse as an error, and then skips it harmlessly.
    EnvFilter::try_new(format!("netlink_proto=off,{}", directives::of(level)))
}

/// Escapes what strangers have put into a log line.
struct Printable<W>(W);

impl<'a, M: MakeWriter<'a>> MakeWriter<'a> for Printable<M> {
    type Writer = Printable<M::Writer>;

    fn make_writer(&'a self) -> Self::Writer {
        Printable(self.0.make_writer())
    }
}

impl<W: Write> Write for Printable<W> {
    /// Takes a whole line, which is how the formatter writes.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = crate::printable::escape(&String::from_utf8_lossy(line));
        self.0.write_all(text.as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

static ENDPOINTS_CLOSING: AtomicBool = AtomicBool::new(false);

/// Stops logging the errors that iroh reports when its endpoints close. Its tasks race each other,
/// and we do not wait for peers that are gone.
pub fn expect_closing_endpoints() {
    ENDPOINTS_CLOSING.store(true, Ordering::Relaxed);
}

fn is_closing_noise(event: &tracing::Metadata<'_>) -> bool {
    ENDPOINTS_CLOSING.load(Ordering::Relaxed)
        && *event.level() == tracing::Level::ERROR
        && ["iroh::socket", "noq::endpoint"].iter().any(|name| event.target().starts_with(name))
}

/// A log file with size-based rotation.
#[derive(Debug)]
pub struct LogFile {
    path: PathBuf,
    state: Mutex<State>,
    bytes_max: u64,
}

#[derive(Debug)]
struct State {
    file: File,
    bytes: u64,
}

impl LogFile {
    /// Opens `path` for appending, with mode 0600.
    ///
    /// # Errors
    /// When the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<Self> {
        let state = Mutex::new(State::open(path)?);
        Ok(Self { path: path.to_owned(), state, bytes_max: FILE_BYTES_MAX })
    }

    fn append(&self, line: &[u8]) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.bytes > 0 && state.bytes + line.len() as u64 > self.bytes_max {
            // The file is missing if the previous rotation could not create it.
            if self.path.exists() {
                self.rotate()?;
            }
            *state = State::open(&self.path)?;
        }
        let length = state.file.metadata()?.len();
        if let Err(error) = state.file.write_all(line) {
            // On a full disk, a partial line would corrupt the next one.
            let _ = state.file.set_len(length);
            return Err(error);
        }
        state.bytes += line.len() as u64;
        Ok(())
    }

    fn rotate(&self) -> io::Result<()> {
        for age in (0..FILES_KEPT).rev() {
            let from = self.aged(age);
            if from.exists() {
                std::fs::rename(from, self.aged(age + 1))?;
            }
        }
        Ok(())
    }

    fn aged(&self, age: usize) -> PathBuf {
        match age {
            0 => self.path.clone(),
            age => PathBuf::from(format!("{}.{age}", self.path.display())),
        }
    }
}

impl State {
    fn open(path: &Path) -> io::Result<Self> {
        let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { file, bytes })
    }
}

/// A buffered log line that is written when dropped.
#[derive(Debug)]
pub struct LogLine<'a> {
    file: &'a LogFile,
    bytes: Vec<u8>,
}

impl Write for LogLine<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LogLine<'_> {
    fn drop(&mut self) {
        // A full disk must not take the daemon down with it.
        let _ = self.file.append(&self.bytes);
    }
}

impl<'a> MakeWriter<'a> for LogFile {
    type Writer = LogLine<'a>;

    fn make_writer(&'a self) -> LogLine<'a> {
        LogLine { file: self, bytes: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unparsed_routes_are_logged_only_on_request() {
        for (level, expected) in [("info", false), ("info,netlink_proto=error", true)] {
            let subscriber = tracing_subscriber::fmt().with_env_filter(filter(level).unwrap());
            let is_logged = tracing::subscriber::with_default(
                subscriber.finish(),
                || tracing::enabled!(target: "netlink_proto::codecs", tracing::Level::ERROR),
            );
            assert_eq!(is_logged, expected, "{level}");
        }
    }

    #[test]
    fn rotation_keeps_two_old_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("daemon.log");
        let mut log = LogFile::open(&path).unwrap();
        log.bytes_max = 20;
        for line in 0..10 {
            writeln!(log.make_writer(), "line number {line}").unwrap();
        }
        let mut names: Vec<_> = std::fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        assert_eq!(names, ["daemon.log", "daemon.log.1", "daemon.log.2"]);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "line number 9\n");
        let oldest = std::fs::read_to_string(dir.path().join("daemon.log.2")).unwrap();
        assert_eq!(oldest, "line number 7\n");
    }
}
