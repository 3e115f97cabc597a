//! Reads `daemon.log` and its rotated files, and follows it across rotations.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use homing_api::Stamp;
use homing_os::logs::FILES_KEPT;
use serde_json::Value;

/// The levels, most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Level {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

/// One line of the log.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) text: String,
    /// `None` for plain text, such as a panic.
    pub(crate) json: Option<Value>,
    pub(crate) at: Option<Stamp>,
    level: Level,
}

impl Line {
    pub(crate) fn parse(text: &str) -> Self {
        let json = serde_json::from_str(text).ok().filter(Value::is_object);
        let field = |name: &str| json.as_ref()?.get(name)?.as_str();
        let at = field("timestamp").and_then(|text| text.parse().ok());
        let level = field("level").and_then(|text| Level::from_str(text, true).ok());
        Self { text: text.to_owned(), json, at, level: level.unwrap_or(Level::Error) }
    }
}

/// Which lines are wanted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Filter {
    pub(crate) since: Option<Stamp>,
    pub(crate) level: Option<Level>,
    /// The most lines to take from what is already there.
    pub(crate) lines: usize,
}

impl Filter {
    pub(crate) fn admits(&self, line: &Line) -> bool {
        self.level.is_none_or(|level| line.level <= level) && !self.is_too_old(line)
    }

    fn is_too_old(&self, line: &Line) -> bool {
        self.since.zip(line.at).is_some_and(|(since, at)| at.0 < since.0)
    }
}

/// Returns the latest wanted lines, oldest first, and the reader of those that will follow.
pub(crate) fn recent(path: &Path, filter: Filter) -> io::Result<(Vec<Line>, Tail)> {
    let mut tail = Tail { path: path.to_owned(), file: File::open(path)?, partial: Vec::new() };
    let older = (1..=FILES_KEPT).filter_map(|age| {
        let bytes = std::fs::read(format!("{}.{age}", path.display())).ok()?;
        Some(String::from_utf8_lossy_owned(bytes))
    });
    let mut found: Vec<Line> = Vec::new();
    'files: for text in std::iter::once(tail.whole_lines()?).chain(older) {
        for line in text.lines().rev().map(Line::parse) {
            if filter.is_too_old(&line) {
                // Plain text is as old as the line before it.
                found.truncate(found.iter().rposition(|it| it.at.is_some()).map_or(0, |at| at + 1));
                break 'files;
            }
            if found.len() >= filter.lines {
                break 'files;
            }
            found.extend(Some(line).filter(|line| filter.admits(line)));
        }
    }
    found.reverse();
    Ok((found, tail))
}

/// The end of the log.
#[derive(Debug)]
pub(crate) struct Tail {
    path: PathBuf,
    file: File,
    /// The start of a line that is still being written.
    partial: Vec<u8>,
}

impl Tail {
    /// Returns the lines that were added since the last call.
    pub(crate) fn read(&mut self) -> io::Result<Vec<Line>> {
        let open = self.file.metadata()?;
        if open.len() < self.file.stream_position()? {
            self.file.rewind()?;
        }
        // The old file gets no more lines once its successor exists, so that is looked for first.
        let is_other = |file: &File| file.metadata().is_ok_and(|it| it.ino() != open.ino());
        let successor = File::open(&self.path).ok().filter(is_other);
        let mut text = self.whole_lines()?;
        if let Some(file) = successor {
            (self.file, self.partial) = (file, Vec::new());
            text.push_str(&self.whole_lines()?);
        }
        Ok(text.lines().map(Line::parse).collect())
    }

    fn whole_lines(&mut self) -> io::Result<String> {
        self.file.read_to_end(&mut self.partial)?;
        let end = self.partial.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let rest = self.partial.split_off(end);
        Ok(String::from_utf8_lossy_owned(std::mem::replace(&mut self.partial, rest)))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const ALL: Filter = Filter { since: None, level: None, lines: usize::MAX };

    fn line(second: u32, level: &str) -> String {
        format!("{{\"timestamp\":\"2026-11-21T04:00:{second:02}Z\",\"level\":\"{level}\"}}\n")
    }

    fn texts(lines: &[Line]) -> String {
        lines.iter().map(|line| format!("{}\n", line.text)).collect()
    }

    #[test]
    fn lines_are_filtered_across_rotated_files() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("daemon.log");
        let (first, second, third) = (line(1, "WARN"), line(2, "INFO"), line(3, "ERROR"));
        std::fs::write(dir.path().join("daemon.log.2"), format!("{first}panic\n")).unwrap();
        std::fs::write(dir.path().join("daemon.log.1"), &second).unwrap();
        std::fs::write(&path, &third).unwrap();
        let read = |filter| texts(&recent(&path, filter).unwrap().0);
        assert_eq!(read(Filter { lines: 2, ..ALL }), format!("{second}{third}"));
        let severe = Filter { level: Some(Level::Warn), ..ALL };
        assert_eq!(read(severe), format!("{first}panic\n{third}"));
        let since = "2026-11-21T04:00:02Z".parse().ok();
        assert_eq!(read(Filter { since, ..ALL }), format!("{second}{third}"));
    }

    #[test]
    fn following_loses_nothing_to_a_rotation_or_a_half_written_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("daemon.log");
        let mut old = File::create(&path).unwrap();
        old.write_all(b"one\ntw").unwrap();
        let (lines, mut tail) = recent(&path, ALL).unwrap();
        assert_eq!(texts(&lines), "one\n");
        old.write_all(b"o\n").unwrap();
        std::fs::rename(&path, dir.path().join("daemon.log.1")).unwrap();
        std::fs::write(&path, "three\n").unwrap();
        assert_eq!(texts(&tail.read().unwrap()), "two\nthree\n");
    }
}
