//! Keeps the latest lines that a service's processes have written, without their secrets.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use homing_api::Stamp;
use homing_api::documents::{OutputLine, OutputSource};
use homing_api::shown::Secrets;
use homing_os::clock;
use homing_types::Service;
use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, BufReader};
use tokio::time::timeout;
use tracing::{info, warn};

use super::limits::{LINE_BYTES_MAX, LINE_WAIT, LINES_MAX, LOGGED_LINES_MAX, READ_BYTES_MAX};

/// All services share it, so that a reader can follow one that is replaced.
static NEXT_LINE: AtomicU64 = AtomicU64::new(1);

#[derive(Debug)]
pub(super) struct OutputLog {
    /// The name under which lines also go to the daemon's log.
    pub(super) service: Option<Service>,
    lines: Mutex<VecDeque<OutputLine>>,
}

impl OutputLog {
    pub(super) fn new(service: Option<Service>) -> Self {
        Self { service, lines: Mutex::default() }
    }

    /// Returns the lines whose number is above `number`, oldest first.
    pub(super) fn after(&self, number: u64) -> Vec<OutputLine> {
        self.lines.lock().iter().filter(|line| line.number > number).cloned().collect()
    }

    /// Adds a line of this agent's own.
    pub(super) fn note(&self, text: &str) {
        self.add(OutputSource::Homing, text);
    }

    pub(super) fn add(&self, source: OutputSource, text: &str) {
        if let Some(service) = &self.service {
            info!(%service, "{source}: {text}");
        }
        self.keep(source, text);
    }

    fn keep(&self, source: OutputSource, text: &str) {
        let mut lines = self.lines.lock();
        if lines.len() == LINES_MAX {
            lines.pop_front();
        }
        let number = NEXT_LINE.fetch_add(1, Ordering::Relaxed);
        lines.push_back(OutputLine { number, at: Stamp(clock::wall()), source, text: text.into() });
    }

    /// Adds one output of a process, until that ends.
    pub(super) async fn record(
        self: Arc<Self>,
        source: OutputSource,
        output: impl AsyncRead + Unpin,
        secrets: Secrets,
    ) {
        let mut output = BufReader::new(output);
        let mut count = 0;
        while let Some(line) = read_line(&mut output).await {
            let text = secrets.blank(&String::from_utf8_lossy(&line));
            let text = text[..text.floor_char_boundary(LINE_BYTES_MAX)].trim_end();
            if text.is_empty() {
                continue;
            }
            if count < LOGGED_LINES_MAX {
                self.add(source, text);
            } else {
                self.keep(source, text);
            }
            if let Some(service) = self.service.as_ref().filter(|_| count == LOGGED_LINES_MAX) {
                warn!(%service, "further output of this process is only in the service's own log");
            }
            count += 1;
            // One read can hold thousands of lines.
            tokio::task::coop::consume_budget().await;
        }
    }
}

/// Returns the start of the next line. A silence also ends a line, because a prompt has no end.
async fn read_line(output: &mut (impl AsyncBufRead + Unpin)) -> Option<Vec<u8>> {
    output.fill_buf().await.ok()?.first()?;
    let mut line = Vec::new();
    while let Ok(Ok(bytes @ [_, ..])) = timeout(LINE_WAIT, output.fill_buf()).await {
        let end = memchr::memchr2(b'\n', b'\r', bytes);
        let taken = end.map_or(bytes.len(), |at| at + 1);
        line.extend_from_slice(&bytes[..taken.min(READ_BYTES_MAX - line.len())]);
        output.consume(taken);
        if end.is_some() {
            break;
        }
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_latest_lines_are_kept_and_cut_between_characters() {
        let log = Arc::new(OutputLog::new(None));
        let output = "old\r\n".repeat(2 * LINES_MAX) + &"€".repeat(READ_BYTES_MAX) + "\nlast";
        log.clone().record(OutputSource::Stderr, output.as_bytes(), Secrets::default()).await;
        let lines = log.after(0);
        assert_eq!(lines.len(), LINES_MAX);
        let latest = log.after(lines[LINES_MAX - 3].number);
        let texts: Vec<_> = latest.into_iter().map(|line| line.text).collect();
        assert_eq!(texts, ["€".repeat(LINE_BYTES_MAX / 3), "last".to_owned()]);
    }
}
