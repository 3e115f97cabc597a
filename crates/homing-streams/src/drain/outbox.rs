//! Gives the outbox a last chance before a stop, and finds what is left in it.
//!
//! Nobody else holds an undelivered message, and the home of a spot instance does not come back.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use homing_api::peers::PeerSummary;
use homing_control::agent::AgentHandle;
use homing_control::events::summary;
use homing_core::io::{Obstacle, OutgoingState, PeerRef};
use homing_core::{Agent, Command};
use homing_types::{NodeId, Now, Service};
use tokio::time::sleep;

use super::NAMES_MAX;

/// How long a stop dials the recipients that have no link.
const DIAL_WAIT: Duration = Duration::from_secs(2);
/// How long it waits for the next receipt from those that have one.
const RECEIPT_WAIT: Duration = Duration::from_secs(3);
/// The recipients that are dialled at once. The others are dialled in their usual turn.
const DIALS_MAX: usize = 64;
const CHECK_PERIOD: Duration = Duration::from_millis(50);

/// The messages that a stop leaves in the outbox.
#[derive(Clone, Debug, Default)]
pub struct Undelivered {
    /// Their number.
    pub messages: u64,
    /// The first of their recipients.
    pub recipients: Vec<PeerSummary>,
}

/// What may still leave the outbox.
#[derive(Default)]
struct Prospects {
    queued: usize,
    is_sending: bool,
    unlinked: BTreeSet<NodeId>,
}

impl Prospects {
    fn of(agent: &Agent, now: Now) -> Self {
        let mut prospects = Self::default();
        for (message, state) in agent.outbox() {
            prospects.queued += 1;
            match agent.obstacle(now, message) {
                Some(Obstacle::Offline) => drop(prospects.unlinked.insert(message.to)),
                None | Some(Obstacle::KeyUnchecked | Obstacle::EvidencePending) => {
                    prospects.is_sending |=
                        matches!(state, OutgoingState::Sending | OutgoingState::Fetching);
                }
                Some(_) => {}
            }
        }
        prospects
    }
}

/// Waits while the outbox makes progress. A file's upload is running work, so `is_working` counts.
pub(super) async fn deliver(agent: &AgentHandle, is_working: impl Fn() -> bool) {
    let waiting = async {
        let began = agent.clock.mono();
        let (mut progress, mut fewest) = (began, usize::MAX);
        loop {
            let (now, left) = (agent.clock.mono(), prospects(agent).await);
            if left.queued < fewest || is_working() {
                progress = now;
                fewest = fewest.min(left.queued);
            }
            let awaits_link = !left.unlinked.is_empty() && now.since(began) < DIAL_WAIT;
            let awaits_receipt = left.is_sending && now.since(progress) < RECEIPT_WAIT;
            if !awaits_link && !awaits_receipt {
                return;
            }
            sleep(CHECK_PERIOD).await;
        }
    };
    let dialling = async {
        let unlinked = prospects(agent).await.unlinked.into_iter().take(DIALS_MAX);
        join_all(unlinked.map(|peer| dial(agent, peer))).await;
        std::future::pending().await
    };
    tokio::select! { () = waiting => {}, () = dialling => {} }
}

async fn prospects(agent: &AgentHandle) -> Prospects {
    let now = agent.now();
    agent.query(move |agent| Prospects::of(agent, now)).await.unwrap_or_default()
}

/// Dials a recipient now, instead of after its backoff.
async fn dial(agent: &AgentHandle, peer: NodeId) {
    // No grant or policy excludes this service, and only the link is used.
    let service = Service::CARD.parse().expect("a service name");
    let connect = Command::Connect { peer: PeerRef::NodeId(peer), service, timeout: DIAL_WAIT };
    let _ = agent.raw_command(connect).await;
}

/// Finds the messages that only the next run in this home can deliver.
pub(super) async fn undelivered(agent: &AgentHandle) -> Undelivered {
    let now = agent.now();
    let left = agent.query(move |agent| {
        let peers: BTreeSet<NodeId> =
            agent.mail().saved_outbox().map(|message| message.to).collect();
        Undelivered {
            messages: agent.mail().saved_outbox().count() as u64,
            recipients: peers
                .into_iter()
                .take(NAMES_MAX)
                .map(|it| summary(agent, it, now))
                .collect(),
        }
    });
    left.await.unwrap_or_default()
}
