//! Background fetching of agent cards, with bounded concurrency and exponential backoff.
//!
//! A card that is dropped here is requested again when its agent publishes a record, connects or
//! changes trust, and when a client asks for the card.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use homing_types::backoff::Backoff;
use homing_types::{Mono, NodeId, Record};
use parking_lot::Mutex;

use super::problem::Outcome;
use super::{App, card, clock};

/// Maximum queued cards; further requests are dropped.
const QUEUE_MAX: usize = 131_072;
/// Maximum concurrent fetches. Leaves half of the outbound slots to client requests.
const FETCHES_MAX: usize = super::FLIGHTS_MAX / 2;
/// Retries per card, after 1, 2, 4, … 128 seconds.
const RETRIES_MAX: u32 = 8;
const RETRY: Backoff = Backoff::unlimited(Duration::from_secs(1));

#[derive(Default)]
pub(super) struct CardQueue(Mutex<State>);

#[derive(Default)]
struct State {
    by_time: BTreeSet<(Mono, NodeId)>,
    /// The due time and failure count of each queued card.
    by_agent: BTreeMap<NodeId, (Mono, u32)>,
    running: usize,
}

impl State {
    /// Queues a fetch unless an earlier one is queued.
    fn schedule(&mut self, id: NodeId, due: Mono, failures: u32) {
        match self.by_agent.get(&id) {
            Some((queued, _)) if *queued <= due => return,
            Some((queued, _)) => {
                self.by_time.remove(&(*queued, id));
            }
            None if self.by_agent.len() >= QUEUE_MAX => return,
            None => {}
        }
        self.by_agent.insert(id, (due, failures));
        self.by_time.insert((due, id));
    }

    fn pop_due(&mut self, now: Mono) -> Option<(NodeId, u32)> {
        self.by_time.first().filter(|(due, _)| *due <= now && self.running < FETCHES_MAX)?;
        let (_, id) = self.by_time.pop_first()?;
        let (_, failures) = self.by_agent.remove(&id)?;
        self.running += 1;
        Some((id, failures))
    }
}

/// Queues the card that `record` refers to, if any.
pub(super) fn request(app: &App, record: &Record) {
    if record.card.is_some() && !record.is_withdrawn() {
        schedule(app, record.node_id(), clock::mono());
    }
}

/// Queues an agent's card; earlier `due` times go first.
pub(super) fn schedule(app: &App, id: NodeId, due: Mono) {
    app.card_queue.0.lock().schedule(id, due, 0);
    start_due(app);
}

/// Starts the fetches that are due, up to the concurrency limit.
pub(super) fn start_due(app: &App) {
    while !app.events.is_stopping() {
        let Some((id, failures)) = app.card_queue.0.lock().pop_due(clock::mono()) else { return };
        let app = app.clone();
        tokio::spawn(async move {
            if let Err(problem) = fetch(&app, id).await {
                tracing::debug!(peer = %id.fmt_short(), ?problem, "cannot fetch the agent card");
                if failures < RETRIES_MAX {
                    let due = clock::mono().after(RETRY.nth(failures));
                    app.card_queue.0.lock().schedule(id, due, failures + 1);
                }
            }
            app.card_queue.0.lock().running -= 1;
            start_due(&app);
        });
    }
}

async fn fetch(app: &App, id: NodeId) -> Outcome<()> {
    let Some(entity) = app.storage.entity(&id).await? else { return Ok(()) };
    if entity.card.is_none() && entity.record.card.is_some() && !entity.record.is_withdrawn() {
        app.cards.forget_tunnel_result(&entity.record, app.network.clone());
        card::fetch_and_store(app, &entity.record).await?;
    }
    Ok(())
}
