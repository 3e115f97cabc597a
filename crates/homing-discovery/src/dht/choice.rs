//! Implements `dht.decide`: the network owner's agent picks the DHT mode from its measurements.
//!
//! Once a minute, the size and session estimates are passed to [`Advisor`], and any recommendation
//! is published. Other nodes pick it up in [`super::setting`].

use std::time::Duration;

use homing_control::agent::AgentHandle;
use homing_core::Command;
use homing_core::io::ReferenceCommand;
use homing_dht::mode::{Advisor, Measurements, SETTING_NAME};
use homing_os::{boxed, clock};

/// The sampling interval, shortened if the configured hold time is short.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Runs the mode selection until shutdown, if it is enabled.
#[boxed]
pub async fn run(agent: AgentHandle, hold_time: Duration) {
    let mut advisor = Advisor::new(hold_time);
    loop {
        tokio::time::sleep(clock::on_beat(CHECK_INTERVAL.min(hold_time / 2))).await;
        look_at_churn(&agent, &mut advisor).await;
    }
}

async fn look_at_churn(agent: &AgentHandle, advisor: &mut Advisor) {
    let now = agent.now();
    let Ok(Some(view)) = agent.query(move |agent| agent.dht_view(now)).await else { return };
    let (size, session) = (view.network_size, view.session);
    let measured = Measurements { size, session, deaths: view.stats.evicted };
    let Some(mode) = advisor.observe(&measured, view.mode, now.mono) else { return };
    let (value, session_s) = (mode.setting(), session.as_secs());
    tracing::info!(%value, size, session_s, "selected the network's DHT mode");
    let name = SETTING_NAME.parse().expect("a valid reference name");
    let request = ReferenceCommand::Publish {
        name,
        value,
        lifetime: None,
        ttl: None,
        keepers: None,
        adopts: None,
    };
    if let Err(error) = agent.command(SETTING_NAME, Command::Reference(request)).await {
        tracing::warn!(%error, "failed to publish the DHT mode");
    }
}
