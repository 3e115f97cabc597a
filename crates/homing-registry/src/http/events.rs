//! Streams changes as resumable server-sent events (WHATWG HTML §9.2).
//!
//! ```text
//! id: 17
//! event: updated
//! data: {"number":17,"kind":"updated","node_id":"…","sequence":…,"at":"…"}
//! ```
//! `Last-Event-ID` or `?after=` resumes after that number; otherwise the stream starts with the
//! next change. If the requested changes were pruned, the first event is `gap` and the client
//! should reload `/v1/entities`. Each subscriber holds a position rather than a queue, so slow
//! readers use no extra memory. `subscribers_max` limits the number of streams.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};

use super::audience::Audience;
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::request::Params;
use super::views::time;
use super::{App, clock};
use crate::limits::CHANGES_MAX;
use crate::storage::{Change, ChangeKind};

/// Recent changes cached in memory for subscribers.
const RECENT_MAX: usize = 1_024;
/// Changes read at once.
const BATCH: u32 = 256;
/// A comment is sent after this long without an event.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// State shared between the change feed and the event streams.
#[derive(Default)]
pub(super) struct Events {
    recent: Mutex<VecDeque<Change>>,
    newest: watch::Sender<u64>,
    stopping: watch::Sender<bool>,
    woken: Arc<Notify>,
}

impl Events {
    /// Wakes the change feed after a local write.
    pub(super) fn wake(&self) {
        self.woken.notify_one();
    }

    /// Returns the signal that [`Events::wake`] triggers.
    pub(super) fn woken(&self) -> Arc<Notify> {
        Arc::clone(&self.woken)
    }

    /// Sets the starting position of the change feed.
    pub(super) fn begin(&self, newest: u64) {
        self.newest.send_replace(newest);
    }

    /// Publishes changes, which must be in order.
    pub(super) fn push(&self, changes: Vec<Change>) {
        let Some(newest) = changes.last().map(|c| c.number) else { return };
        let mut recent = self.recent.lock();
        recent.extend(changes);
        while recent.len() > RECENT_MAX {
            recent.pop_front();
        }
        drop(recent);
        self.newest.send_replace(newest);
    }

    /// Ends all streams and rejects new ones.
    pub(super) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Resolves once the registry is stopping.
    pub(super) async fn stopped(&self) {
        let _ = self.stopping.subscribe().wait_for(|stopping| *stopping).await;
    }

    pub(super) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Returns the changes after `after` if they are still cached.
    fn since(&self, after: u64) -> Option<Vec<Change>> {
        let recent = self.recent.lock();
        let first = recent.front()?.number;
        (first <= after.saturating_add(1)).then(|| {
            recent.iter().filter(|c| c.number > after).take(BATCH as usize).cloned().collect()
        })
    }
}

/// Parameters of the stream.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventParams {
    after: Option<u64>,
}

/// The data of one event.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "Change"))]
pub(super) struct ChangeView {
    /// The increasing change number, also used as the event ID.
    number: u64,
    /// `registered`, `updated`, `withdrawn` or `expired`; also the event's name.
    kind: &'static str,
    /// The agent's node ID.
    node_id: String,
    /// The record's sequence.
    sequence: u64,
    /// The time of the change.
    #[cfg_attr(test, schema(format = DateTime))]
    at: String,
}

fn event(change: &Change) -> Event {
    let kind = match change.kind {
        ChangeKind::Registered => "registered",
        ChangeKind::Updated => "updated",
        ChangeKind::Withdrawn => "withdrawn",
        ChangeKind::Expired => "expired",
    };
    let view = ChangeView {
        number: change.number,
        kind,
        node_id: change.node_id.to_string(),
        sequence: change.sequence.0,
        at: time(change.at),
    };
    let data = serde_json::to_string(&view).expect("plain values serialise");
    Event::default().id(change.number.to_string()).event(kind).data(data)
}

struct Stream {
    app: App,
    audience: Audience,
    at: u64,
    newest: watch::Receiver<u64>,
    stopping: watch::Receiver<bool>,
    queue: VecDeque<Event>,
    _place: OwnedSemaphorePermit,
}

/// Handles `GET /v1/events`.
pub(super) async fn stream(
    app: Reader,
    Params(params): Params<EventParams>,
    headers: HeaderMap,
) -> Outcome {
    // A client that reconnects repeats its first URL, so the header is newer than `after`.
    let asked = match headers.get("last-event-id") {
        None => params.after,
        Some(value) => {
            let number = value.to_str().ok().and_then(|t| t.trim().parse().ok());
            let invalid = || Problem::usage("Last-Event-ID is not a valid event number");
            Some(number.ok_or_else(invalid)?)
        }
    };

    if app.events.is_stopping() {
        return Err(Problem::busy("it is shutting down").into());
    }
    let place = Arc::clone(&app.subscribers).try_acquire_owned();
    let place = place.map_err(|_| Problem::busy("too many open event streams"))?;

    // Subscribe before reading the end of the log, so that no change falls in between.
    let newest = app.events.newest.subscribe();
    let last = app.storage.totals(clock::now()).await?.changes;
    let (mut at, mut queue) = (asked.unwrap_or(last), VecDeque::new());
    if at > last || last - at > CHANGES_MAX {
        let data = format!("{{\"asked_after\":{at},\"continues_after\":{last}}}");
        queue.push_back(Event::default().event("gap").id(last.to_string()).data(data));
        at = last;
    }

    let stopping = app.events.stopping.subscribe();
    let (app, audience) = (App::clone(&app), app.audience);
    let state = Stream { app, audience, at, newest, stopping, queue, _place: place };
    let stream = futures_util::stream::unfold(state, |mut state| async move {
        let event = state.next().await?;
        Some((Ok::<_, !>(event), state))
    });

    let keep_alive = KeepAlive::new().interval(KEEP_ALIVE).text("still here");
    // Without this, the client would see no data for 15 s.
    let hello = futures_util::stream::once(async { Ok(Event::default().comment("following")) });
    let stream = futures_util::StreamExt::chain(hello, stream);
    Ok(Sse::new(stream).keep_alive(keep_alive).into_response())
}

impl Stream {
    async fn next(&mut self) -> Option<Event> {
        loop {
            if let Some(event) = self.queue.pop_front() {
                return Some(event);
            }
            self.newest.borrow_and_update();
            let before = self.at;
            self.fill().await;
            if self.at != before {
                continue;
            }
            tokio::select! {
                changed = self.newest.changed() => changed.ok()?,
                _ = self.stopping.wait_for(|stopping| *stopping) => return None,
            }
        }
    }

    async fn fill(&mut self) {
        let changes = match self.app.events.since(self.at) {
            Some(changes) => changes,
            // After a database error, the next change triggers a retry.
            None => self.app.storage.changes(self.at, BATCH).await.unwrap_or_default(),
        };
        let Ok(reader) = Reader::new(&self.app, self.audience).await else { return };
        for change in &changes {
            let Ok(is_visible) = reader.may_follow(&change.node_id).await else { return };
            self.queue.extend(is_visible.then(|| event(change)));
            self.at = change.number;
        }
    }
}
