//! Parses the logs of joins and leaves written by `homing lab record`.
//!
//! ```text
//! {"at":"2026-11-21T03:00:00.000Z","event":"join","agent":"3a91c277e0…"}      one JSON object per line
//! {"at":12.5,"event":"leave","agent":"gpu-7"}                                 or seconds since any start
//! ```
//! Events must be in time order, and each agent's joins and leaves must alternate. An agent whose
//! first event is a leave was online from the start. Unknown fields are ignored.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader, Cursor, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use homing_types::text;
use homing_types::time::Timestamp;
use serde::Deserialize;

use super::limits::{
    LOG_AT_SECONDS_MAX, LOG_BYTES_MAX, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, LOG_SECONDS_MAX,
};

/// A join or leave.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Change {
    /// Time since the first event.
    pub at: Duration,
    /// The agent's index.
    pub agent: u32,
    /// `true` for a join and `false` for a leave.
    pub joins: bool,
}

/// A parsed event log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EventLog {
    /// The events in chronological order.
    pub changes: Vec<Change>,
    /// Number of distinct agents.
    pub agents: usize,
    /// Agents that were online before the first event.
    pub present: Vec<u32>,
    /// Peak number of agents online.
    pub most: usize,
}

/// An error reading an event log.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The file cannot be read.
    #[error("cannot read {path}: {error}")]
    Unreadable {
        /// The path of the log.
        path: PathBuf,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// The log exceeds the size limit.
    #[error("{path} is too large: at most {LOG_LINES_MAX} lines and {LOG_BYTES_MAX} bytes")]
    TooLong {
        /// The path of the log.
        path: PathBuf,
    },
    /// A line is invalid.
    #[error("{path}, line {line}: {what}")]
    Line {
        /// The path of the log.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// A description of the problem.
        what: String,
    },
    /// The log has no events.
    #[error("{path} has no events")]
    Empty {
        /// The path of the log.
        path: PathBuf,
    },
}

#[derive(Deserialize)]
struct Line {
    at: EventTime,
    event: String,
    agent: String,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "`at` must be a date or a number of seconds")]
enum EventTime {
    Text(String),
    Seconds(f64),
}

impl EventTime {
    /// Returns the time in seconds, and `false` if it is a date without a time zone.
    fn parse(&self) -> Result<(f64, bool), String> {
        let parse =
            |text: &str| text.parse().map(|t: Timestamp| (t.wall.0 as f64 / 1e3, t.has_zone));
        match self {
            EventTime::Seconds(s) if (0.0..=LOG_AT_SECONDS_MAX).contains(s) => Ok((*s, true)),
            EventTime::Seconds(s) => {
                parse(&s.to_string()).map_err(|_| format!("invalid time {s:?}: out of range"))
            }
            EventTime::Text(text) => parse(text).or_else(|error| match text.trim().parse() {
                Ok(seconds) => EventTime::Seconds(seconds).parse(),
                Err(_) => Err(format!("invalid time {text:?}: {error}")),
            }),
        }
    }
}

/// Reads a log line by line.
#[derive(Default)]
struct Reader {
    log: EventLog,
    agents: BTreeMap<String, (u32, bool)>,
    first: Option<f64>,
    last: f64,
    has_zone: Option<bool>,
    up: usize,
}

impl Reader {
    fn take(&mut self, text: &str) -> Result<(), String> {
        let text = text.trim();
        if text.is_empty() || text.starts_with('#') || text.starts_with("//") {
            return Ok(());
        }

        // These mistakes get their own messages, because the parser's would not say what to do.
        if text.starts_with('[') {
            return Err(
                "found a JSON array; convert it to one object per line with jq -c '.[]'".into()
            );
        }
        if text.contains("}\r") {
            return Err("lines end with a bare carriage return; use LF or CRLF".into());
        }
        if text.len() > LOG_LINE_BYTES_MAX {
            return Err(format!("longer than {LOG_LINE_BYTES_MAX} bytes"));
        }

        // The parser sees one line at a time, so the position that it reports would mislead.
        let line: Line = serde_json::from_str(text.trim_end_matches(',')).map_err(|error| {
            let what = error.to_string();
            let what = what.split(" at line ").next().unwrap_or(&what).to_owned();
            format!("not an event ({what}); expected {{\"at\":…,\"event\":\"join\"|\"leave\",\"agent\":…}}")
        })?;
        if line.agent.is_empty() {
            return Err("the agent has no name".to_owned());
        }

        let (seconds, has_zone) = line.at.parse()?;
        if *self.has_zone.get_or_insert(has_zone) != has_zone {
            return Err("the log mixes times with and without a time zone".to_owned());
        }

        let first = *self.first.get_or_insert(seconds);
        let at = seconds - first;
        if at < self.last {
            return Err(format!("time goes back by {:.3} s; sort the log by time", self.last - at));
        }
        if at > LOG_SECONDS_MAX {
            return Err(format!("invalid time {seconds:?}: over 100 years after the first line"));
        }
        self.last = at;

        let joins = match line.event.trim().to_lowercase().as_str() {
            "join" => true,
            "leave" => false,
            other => return Err(format!("{other:?} is not an event; expected join or leave")),
        };
        let agent = self.agent(line.agent, joins)?;

        self.log.changes.push(Change { at: Duration::from_secs_f64(at), agent, joins });
        self.up = if joins { self.up + 1 } else { self.up - 1 };
        self.log.most = self.log.most.max(self.up);
        Ok(())
    }

    fn agent(&mut self, name: String, joins: bool) -> Result<u32, String> {
        if let Some((agent, up)) = self.agents.get_mut(&name) {
            if *up == joins {
                let is = if joins { "joined" } else { "left" };
                return Err(format!(
                    "{name} has already {is}; an agent's joins and leaves must alternate"
                ));
            }
            *up = joins;
            return Ok(*agent);
        }
        let agent = u32::try_from(self.log.agents).expect("at most LOG_LINES_MAX");
        self.log.agents += 1;
        self.agents.insert(name, (agent, joins));
        if !joins {
            self.log.present.push(agent);
            self.up += 1;
            // The agent was online from the start, so it also counts towards the earlier peak.
            self.log.most += 1;
        }
        Ok(agent)
    }
}

impl EventLog {
    /// Reads the log at `path`.
    ///
    /// # Errors
    /// Returns [`LogError`], with the line number for invalid input.
    pub fn read(path: &Path) -> Result<Self, LogError> {
        let unreadable = |error| LogError::Unreadable { path: path.to_owned(), error };
        let file = File::open(path).map_err(unreadable)?;
        let meta = file.metadata().map_err(unreadable)?;
        if meta.is_dir() {
            return Err(unreadable(std::io::ErrorKind::IsADirectory.into()));
        }
        if meta.len() > LOG_BYTES_MAX {
            return Err(LogError::TooLong { path: path.to_owned() });
        }

        // A pipe states no length. One that is cut off here ends in a line that is no JSON.
        let mut file = BufReader::new(file.take(LOG_BYTES_MAX));
        // Plain UTF-8 is streamed, because a log can be large.
        let head = file.fill_buf().map_err(unreadable)?;
        let lines: Box<dyn BufRead> = if text::has_mark(head) || head.contains(&0) {
            Box::new(Cursor::new(whole(file).map_err(unreadable)?))
        } else {
            Box::new(file)
        };

        let mut reader = Reader::default();
        for (nth, text) in lines.lines().enumerate() {
            let at = |what| LogError::Line { path: path.to_owned(), line: nth + 1, what };
            if nth >= LOG_LINES_MAX {
                return Err(LogError::TooLong { path: path.to_owned() });
            }
            let text = text.map_err(|_| at("not UTF-8: save the log as UTF-8".to_owned()))?;
            // Logs that were joined with `cat` keep their byte-order marks.
            let text = text.trim_prefix('\u{feff}');
            reader.take(text).map_err(at)?;
        }

        if reader.log.changes.is_empty() {
            return Err(LogError::Empty { path: path.to_owned() });
        }
        Ok(reader.log)
    }

    /// Returns the time between the first and last events.
    #[must_use]
    pub fn length(&self) -> Duration {
        self.changes.last().map_or(Duration::ZERO, |c| c.at)
    }

    /// Returns the average number of leaves per agent-hour.
    #[must_use]
    pub fn turnover_per_hour(&self) -> f64 {
        let (mut up, mut agent_seconds, mut last, mut leaves) = (self.present.len(), 0.0, 0.0, 0);
        for change in &self.changes {
            let at = change.at.as_secs_f64();
            agent_seconds += (at - last) * up as f64;
            last = at;
            up = if change.joins { up + 1 } else { up - 1 };
            leaves += usize::from(!change.joins);
        }
        if agent_seconds > 0.0 { leaves as f64 * 3_600.0 / agent_seconds } else { 0.0 }
    }
}

/// Reads and decodes a whole file.
fn whole(mut file: impl Read) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    text::decode(&bytes).map(|text| text.into_owned()).map_err(std::io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_read_however_it_was_saved() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fleet.jsonl");
        let line = "\u{feff}{\"at\":1,\"event\":\"join\",\"agent\":\"a\"}\n";
        let wide: Vec<u8> = line.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [line.as_bytes(), &wide] {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(EventLog::read(&path).unwrap().agents, 1);
        }
    }

    fn read(lines: &[&str]) -> Result<EventLog, String> {
        let mut reader = Reader::default();
        for (nth, line) in lines.iter().enumerate() {
            reader.take(line).map_err(|what| format!("{}: {what}", nth + 1))?;
        }
        Ok(reader.log)
    }

    #[test]
    fn a_log_yields_initial_members_and_changes() {
        let log = read(&[
            r#"{"at":100,"event":"leave","agent":"a"}"#,
            r#"{"at":160.5,"event":"join","agent":"b","why":"ignored"}"#,
            r#"{"at":190,"event":"join","agent":"a"}"#,
        ])
        .unwrap();
        assert_eq!((log.agents, &log.present[..], log.most), (2, &[0][..], 2));
        assert_eq!(log.length(), Duration::from_secs(90));
        let stamped = read(&[
            r#"{"at":"2026-11-21T03:00:00.000Z","event":"join","agent":"a"}"#,
            r#"{"at":"2026-11-21T03:30:00Z","event":"leave","agent":"a"}"#,
        ])
        .unwrap();
        assert!((stamped.turnover_per_hour() - 2.0).abs() < 1e-9, "{stamped:?}");
    }

    #[test]
    fn timestamps_from_other_programs_are_accepted() {
        let log = read(&[
            r#"{"at":"2026-11-21T03:00:00.000000+00:00","event":"join","agent":"a"}"#,
            r#"{"at":"2026-11-21 04:00:10+01:00","event":"join","agent":"b"}"#,
            r#"{"at":1795230020000,"event":" JOIN","agent":"c"},"#,
            "# a comment",
        ]);
        let seconds: Vec<_> = log.unwrap().changes.iter().map(|c| c.at.as_secs()).collect();
        assert_eq!(seconds, [0, 10, 20]);
    }

    #[test]
    fn a_broken_line_is_named() {
        let good = r#"{"at":100,"event":"join","agent":"a"}"#;
        let cases = [
            ("{}", "missing field"),
            (r#"{"at":"01/02/2026","event":"leave","agent":"a"}"#, "such as 2026-11-21"),
            (r#"{"at":"2026-11-21 03:00","event":"leave","agent":"a"}"#, "time zone"),
            ("[{}]", "JSON array"),
            ("{}\r{}", "carriage return"),
            ("not json", "not an event"),
            (r#"{"at":101,"event":"join","agent":"a"}"#, "has already joined"),
            (r#"{"at":99,"event":"leave","agent":"a"}"#, "time goes back"),
            (r#"{"at":"yesterday","event":"leave","agent":"a"}"#, "invalid time"),
            (r#"{"at":-5,"event":"leave","agent":"a"}"#, "invalid time"),
            (r#"{"at":1e308,"event":"leave","agent":"a"}"#, "invalid time"),
            (r#"{"at":1.8e19,"event":"leave","agent":"a"}"#, "invalid time"),
            (r#"{"at":4e9,"event":"leave","agent":"a"}"#, "invalid time"),
            (r#"{"at":101,"event":"left","agent":"a"}"#, "not an event"),
            (r#"{"at":101,"event":"join","agent":""}"#, "no name"),
        ];
        for (line, what) in cases {
            let error = read(&[good, line]).unwrap_err();
            assert!(error.starts_with("2: ") && error.contains(what), "{line}: {error}");
        }
        let error = read(&[r#"{"at":2e19,"event":"join","agent":"a"}"#]).unwrap_err();
        assert!(error.starts_with("1: invalid time 2e19"), "{error}");
    }
}
