//! Copies the agent's own, peer, member and gossip records into the registry.
//!
//! Records are copied as they arrive, and all of them again every [`RESYNC_INTERVAL`] or after an
//! overflow or outage. Storage decides which version is newer.

use std::sync::Arc;
use std::time::Duration;

use homing_api::events::Event;
use homing_control::agent::AgentHandle;
use homing_os::boxed;
use homing_registry::entity::Source;
use homing_registry::http::Registry;
use homing_types::{NodeId, Record};
use tokio::sync::Notify;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
/// Records read per query; the agent is blocked while it copies them.
const PAGE: usize = 128;
/// Events after which a peer's card may have become reachable.
const ACCESS_EVENTS: [&str; 3] = ["trust_changed", "trust_restored", "peer_connected"];
/// Events after which a peer has a record that gossip may not carry, because it has expired.
const KEY_EVENTS: [&str; 2] = ["key_changed", "peer_retired"];

/// Feeds the registry until the agent stops.
pub(super) async fn run(
    agent: AgentHandle,
    (mut gossiped, mut events): (Receiver<Record>, Receiver<Event>),
    registry: Registry,
    recovered: Arc<Notify>,
) {
    let mut resync_tick = tokio::time::interval(RESYNC_INTERVAL);
    loop {
        tokio::select! {
            record = gossiped.recv() => match record {
                Ok(first) => {
                    // Take what else is waiting, so that a burst is stored together.
                    let mut batch = vec![first];
                    for _ in 0..gossiped.len().min(PAGE) {
                        match gossiped.try_recv() {
                            Ok(record) => batch.push(record),
                            Err(_) => resync_tick.reset_immediately(),
                        }
                    }
                    registry.ingest_all(batch).await;
                }
                Err(RecvError::Lagged(_)) => resync_tick.reset_immediately(),
                Err(RecvError::Closed) => return,
            },

            event = events.recv() => match event {
                Ok(event) if event.kind == "published" => own(&agent, &registry).await,
                Err(RecvError::Closed) => return,
                Ok(event) if KEY_EVENTS.contains(&event.kind.as_str()) => {
                    registry.ingest_all(peers(&agent).await).await;
                }
                Ok(event) if ACCESS_EVENTS.contains(&event.kind.as_str()) => {
                    event.peer.iter().for_each(|peer| registry.retry_card(peer.node_id));
                }
                Err(RecvError::Lagged(_)) => resync_tick.reset_immediately(),
                Ok(_) => {}
            },

            () = recovered.notified() => resync_tick.reset_immediately(),
            _ = resync_tick.tick() => everything(&agent, &registry).await,
        }
    }
}

/// Passes the messages of other registries on until the agent stops.
pub(super) async fn deliver(mut messages: Receiver<(NodeId, Vec<u8>)>, registry: Registry) {
    loop {
        match messages.recv().await {
            Ok((peer, message)) => registry.handle_message(peer, &message),
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

async fn own(agent: &AgentHandle, registry: &Registry) {
    if let Ok(Some(record)) = agent.query(|agent| agent.own_record().cloned()).await {
        registry.ingest(record, Source::Registered).await;
    }
}

async fn everything(agent: &AgentHandle, registry: &Registry) {
    own(agent, registry).await;
    registry.ingest_all(peers(agent).await).await;
    let now = agent.now();
    let members = agent.query(move |agent| super::members::records(agent, now)).await;
    registry.ingest_all(members.unwrap_or_default()).await;
    let mut after = None;
    while let Some(page) = gossiped(agent, after).await {
        after = page.last().map(Record::node_id);
        registry.ingest_all(page).await;
    }
}

/// Returns every record that the agent knows, including its own.
#[boxed]
pub async fn known(agent: &AgentHandle) -> Vec<Record> {
    let own = agent.query(|agent| agent.own_record().cloned()).await.ok().flatten();
    let mut all: Vec<Record> = own.into_iter().chain(peers(agent).await).collect();
    let mut after = None;
    while let Some(page) = gossiped(agent, after).await {
        after = page.last().map(Record::node_id);
        all.extend(page);
    }
    all
}

async fn peers(agent: &AgentHandle) -> Vec<Record> {
    let now = agent.now();
    let views = agent.query(move |agent| agent.peers(now)).await.unwrap_or_default();
    views.into_iter().filter_map(|view| view.record).collect()
}

/// Returns the next page of the gossip table, or `None` at the end.
async fn gossiped(agent: &AgentHandle, after: Option<NodeId>) -> Option<Vec<Record>> {
    let page = agent.query(move |agent| agent.gossip_records(after, PAGE)).await.ok()?;
    (!page.is_empty()).then_some(page)
}
