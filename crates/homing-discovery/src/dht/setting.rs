//! Implements `dht.mode = auto`, which follows the network-wide DHT mode.
//!
//! ```text
//! the owner's agent ── publish dht-setting /homing/dht/cluster/64 ──► DHT, keepers
//! every node        ── resolve once a minute ──► a higher sequence? ──► Command::DhtMode
//! ```
//! The mode is a reference owned by `dht.network_key` ([`homing_dht::mode`]). Every node
//! keeps a copy, which survives restarts. If the reference expires or cannot be found, the last
//! mode stays in effect.

use std::time::Duration;

use homing_api::ApiError;
use homing_control::agent::AgentHandle;
use homing_core::io::{ReferenceCommand, ReferenceKey};
use homing_core::{Answer, Command};
use homing_dht::Mode;
use homing_dht::mode::SETTING_NAME;
use homing_os::boxed;
use homing_types::{NodeId, Reference};

/// The polling interval. It grows in large networks to keep the load on the replicas constant.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The polling interval after startup, until a mode is found.
const POLL_INTERVAL_INITIAL: Duration = Duration::from_secs(5);
/// The number of polls at the shorter interval.
const INITIAL_POLLS: u32 = 12;
/// The timeout for one poll.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The network size above which polling slows down.
const FEW: f64 = 10_000.0;

/// Follows the network's mode until shutdown, if that is enabled.
#[boxed]
pub async fn run(agent: AgentHandle, owner: NodeId) {
    let name = SETTING_NAME.parse().expect("a name of a reference");
    let key = ReferenceKey::Bound { owner, name };
    let (mut adopted, mut kept, mut polls) = (None, owner == agent.node_id, 0);
    while let Ok(pause) = setting_pause(&agent, polls, adopted.is_some()).await {
        let known = match polls {
            // Start with the stored copy, which needs no network.
            0 => known_setting(&agent, &key).await,
            _ => newest_setting(&agent, &key).await,
        };
        if let Ok(Some(reference)) = &known {
            adopt(&agent, reference, &mut adopted).await;
            let keep = ReferenceCommand::Keep { key: key.clone(), keep: true };
            kept = kept || agent.command(SETTING_NAME, Command::Reference(keep)).await.is_ok();
        }
        polls += 1;
        tokio::time::sleep(if polls == 1 { Duration::ZERO } else { pause }).await;
    }
}

async fn setting_pause(
    agent: &AgentHandle,
    polls: u32,
    adopted: bool,
) -> Result<Duration, ApiError> {
    if !adopted && polls < INITIAL_POLLS {
        return Ok(POLL_INTERVAL_INITIAL);
    }
    let now = agent.now();
    let nodes = agent.query(move |agent| agent.dht_view(now)?.network_size).await?.unwrap_or(0.0);
    // Spread the polls by up to a quarter of the interval, based on the node ID.
    let phase = f64::from(agent.node_id.0[0]) / 1_024.0;
    Ok(POLL_INTERVAL.mul_f64((nodes / FEW).clamp(1.0, 60.0) + phase))
}

async fn known_setting(
    agent: &AgentHandle,
    key: &ReferenceKey,
) -> Result<Option<Reference>, ApiError> {
    let key = key.clone();
    agent.query(move |agent| agent.known_reference(&key)).await
}

async fn newest_setting(
    agent: &AgentHandle,
    key: &ReferenceKey,
) -> Result<Option<Reference>, ApiError> {
    let command = Command::ResolveReference { key: key.clone(), timeout: LOOKUP_TIMEOUT };
    Ok(match agent.raw_command(command).await? {
        Ok(Answer::ReferenceResolved(found)) => Some(found.reference),
        _ => None,
    })
}

/// Applies a setting if it is newer than the last one.
async fn adopt(agent: &AgentHandle, reference: &Reference, adopted: &mut Option<u64>) {
    let sequence = reference.record.sequence;
    if adopted.is_some_and(|last| sequence <= last) {
        return;
    }
    let value = reference.record.value_text();
    *adopted = Some(sequence);
    match Mode::from_setting(&value) {
        Some(mode) => {
            tracing::info!(%value, sequence, "received the network's DHT mode");
            let _ = agent.command(SETTING_NAME, Command::DhtMode(mode)).await;
        }
        None => {
            tracing::warn!(%value, "this version does not support the network's DHT mode")
        }
    }
}
