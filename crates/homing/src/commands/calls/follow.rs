//! `homing calls --follow`: prints each call once, also across restarts of the daemon.
//!
//! The event stream has no cursor. After each subscription, the calls since the last one printed
//! are therefore read from the log, and the stream's copies of them are skipped.

use std::time::Duration;

use homing_api::calls::{Call, CallList, CallQuery};
use homing_api::events::Event;
use homing_api::{ApiError, Code};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::{action, bytes, one_line, peer, reason, result, time, took, warn_of_dropped};
use crate::commands::Outcome;
use crate::output::{self, Format};
use crate::render::wrap::{columns, cut};
use crate::session::{Session, daemon_stopped};

const RECONNECT_PERIOD: Duration = Duration::from_millis(200);
/// The missed calls that are read with one request.
const PAGE_CALLS: u32 = 1_000;
/// A narrower terminal gets neither the bytes nor the duration.
const WIDE_COLUMNS_MIN: usize = 130;

/// Prints the latest calls and then each new one. `--timeout` limits each wait for the daemon.
pub(super) async fn run(session: &Session, query: &CallQuery) -> Outcome {
    // Even with `--limit 0`, the latest call is needed to tell which ones are new.
    let mut first = query.clone();
    first.limit = query.limit.map(|limit| limit.max(1));
    let earlier = session.client()?.calls(&first).await?;
    let shown = if query.limit == Some(0) { &[] } else { &earlier.calls[..] };

    let mut follower = Follower {
        session,
        query: query.clone(),
        layout: Layout::new(shown, output::width()),
        last_id: earlier.calls.last().map_or(0, |call| call.id),
        waiting_since: None,
    };
    follower.query.limit = None;

    if session.out.format.is_text() {
        output::print(&follower.layout.row(|column| column.heading.to_owned()));
    }
    for call in shown {
        follower.print(call);
    }
    warn_of_dropped(session, &earlier);

    loop {
        let error = follower.follow().await.err().unwrap_or_else(daemon_stopped);
        // A daemon that is starting accepts connections before it answers.
        let is_starting = error.code == Code::Timeout && follower.waiting_since.is_some();
        if error.code != Code::DaemonNotRunning && !is_starting {
            return Err(error);
        }

        let since = *follower.waiting_since.get_or_insert_with(|| {
            output::inform("the daemon stopped; waiting for it to start");
            Instant::now()
        });
        if session.timeout.is_some_and(|timeout| since.elapsed() >= timeout) {
            return Err(error);
        }
        tokio::time::sleep(RECONNECT_PERIOD).await;
    }
}

struct Follower<'a> {
    session: &'a Session,
    query: CallQuery,
    layout: Layout,
    /// The ID after which calls are new.
    last_id: u64,
    waiting_since: Option<Instant>,
}

impl Follower<'_> {
    /// Prints the calls that were missed, and then new ones until the daemon stops.
    async fn follow(&mut self) -> Result<(), ApiError> {
        // Subscribing first leaves no gap after the missed calls.
        let mut events = self.session.client()?.follow_calls(&self.query).await?;
        let pages = self.pages().await?;
        if self.waiting_since.take().is_some() {
            output::inform("the daemon is running again");
            warn_of_dropped(self.session, &pages[0]);
        }

        for call in pages.iter().rev().flat_map(|page| &page.calls) {
            if call.id > self.last_id {
                self.print(call);
            }
        }

        // `last_id` would not do: a daemon that writes no log uses its IDs again in the next run.
        let last_logged = pages[0].calls.last().map_or(0, |call| call.id);
        while let Some(event) = events.recv().await? {
            match event.event.as_str() {
                "call" => {
                    let call: Call = parse(&event.data)?;
                    if call.id > last_logged {
                        self.print(&call);
                    }
                }
                "lagged" => {
                    output::inform(&format!("warning: {}", parse::<Event>(&event.data)?.message));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Reads the log back to `last_id`. There is at least one page, and the latest comes first.
    async fn pages(&self) -> Result<Vec<CallList>, ApiError> {
        let (mut pages, mut query) = (Vec::new(), self.query.clone());
        query.limit = Some(PAGE_CALLS);
        loop {
            let page = self.session.client()?.calls(&query).await?;
            let is_full = page.calls.len() == PAGE_CALLS as usize;
            query.before = page.calls.first().map(|call| call.id);
            pages.push(page);
            if !is_full || query.before <= Some(self.last_id) {
                return Ok(pages);
            }
        }
    }

    fn print(&mut self, call: &Call) {
        self.last_id = call.id;
        match self.session.out.format {
            Format::Json | Format::Jsonl => self.session.out.line(call),
            Format::Name => output::print(&format!("{}\n", call.id)),
            Format::Auto | Format::Table => {
                output::print(&self.layout.row(|column| (column.cell)(call)));
            }
        }
    }
}

fn parse<T: DeserializeOwned>(data: &str) -> Result<T, ApiError> {
    serde_json::from_str(data).map_err(|error| {
        ApiError::new(Code::Internal, "the daemon sent an invalid event").why(error.to_string())
    })
}

/// The columns of the list, with widths that are chosen before most rows are known.
struct Layout {
    columns: Vec<Column>,
    terminal: Option<usize>,
}

struct Column {
    heading: &'static str,
    width: usize,
    cell: fn(&Call) -> String,
    /// Whether a longer text is cut, instead of moving the rest of its row.
    is_cut: bool,
}

impl Layout {
    fn new(earlier: &[Call], terminal: Option<usize>) -> Self {
        let fixed = |heading, least: usize, cell: fn(&Call) -> String| {
            let width = earlier.iter().map(|call| columns(&cell(call))).fold(least, usize::max);
            Column { heading, width, cell, is_cut: false }
        };
        let (id, at) = (fixed("ID", 6, |call| call.id.to_string()), fixed("UTC", 8, time));
        let outcome = fixed("RESULT", "limited 429".len(), result);

        // The peer, service and call share what those columns and five gaps leave.
        let used = id.width + at.width + outcome.width + 10;
        let room = terminal.unwrap_or(usize::MAX).saturating_sub(used).clamp(35, 60);
        let shared = |heading, width, cell: fn(&Call) -> String| Column {
            heading,
            width,
            cell,
            is_cut: terminal.is_some(),
        };
        let (peers, services) = (room * 2 / 5, room / 5);
        let mut all = vec![
            id,
            at,
            shared("PEER", peers, peer),
            shared("SERVICE", services, |call| one_line(&call.service)),
            shared("CALL", room - peers - services, action),
            outcome,
        ];

        let width = terminal.unwrap_or(usize::MAX);
        if width >= WIDE_COLUMNS_MIN {
            all.extend([fixed("BYTES", 7, bytes), fixed("TOOK", 7, took)]);
        }
        if width >= used + room + "  RULE".len() {
            all.push(fixed("RULE", 0, reason));
        }
        Self { columns: all, terminal }
    }

    fn row(&self, text_of: impl Fn(&Column) -> String) -> String {
        let mut line = String::new();
        for column in &self.columns {
            let text = Some(text_of(column)).filter(|text| !text.is_empty());
            let text = text.unwrap_or_else(|| "–".to_owned());
            let text = if column.is_cut { cut(&text, column.width) } else { text };
            line += &text;
            line += &" ".repeat(column.width.saturating_sub(columns(&text)) + 2);
        }
        format!("{}\n", cut(line.trim_end(), self.terminal.unwrap_or(usize::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use homing_api::Stamp;
    use homing_api::calls::{CallKind, Direction};

    use super::*;

    #[test]
    fn a_row_stands_under_the_headings_and_only_a_terminal_cuts_it() {
        let mut call = Call::new(Stamp::now(), Direction::In, CallKind::Http, "web");
        call.path = Some("/long".repeat(40));
        let lines = |terminal| {
            let layout = Layout::new(std::slice::from_ref(&call), terminal);
            [layout.row(|column| column.heading.into()), layout.row(|column| (column.cell)(&call))]
        };
        for width in [80, 100, 200] {
            let [headings, row] = lines(Some(width));
            let before_result = row.split_once("  ok").unwrap().0;
            assert_eq!(headings.find("  RESULT"), Some(columns(before_result)), "{headings}{row}");
            assert!(columns(row.trim_end()) <= width, "{row}");
        }
        assert!(lines(None)[1].contains(&"/long".repeat(40)));
    }
}
