//! Reports the limits that a node is near as its fleets grow.

use std::sync::Arc;
use std::time::Duration;

use homing_control::agent::AgentHandle;
use homing_core::Agent;
use homing_core::view::Usage;
use homing_home::descriptors;
use homing_home::health::Health;
use homing_os::clock;
use homing_relay::CLIENTS_MAX;
use homing_relay::role::RelayRole;

const CHECK_PERIOD: Duration = Duration::from_secs(10);

/// Keeps the health item up to date until the agent stops.
pub(crate) async fn watch(agent: AgentHandle, relay: Option<Arc<RelayRole>>, health: Arc<Health>) {
    loop {
        tokio::time::sleep(clock::on_beat(CHECK_PERIOD)).await;
        let Ok(mut usage) = agent.query(Agent::usage).await else { return };
        if let Some(relay) = &relay {
            usage.extend(of_relay(relay.counts().clients, descriptors::limit()));
        }
        report(&health, &usage);
    }
}

/// Each client holds one descriptor, and the rest of the daemon needs few.
fn of_relay(clients: usize, descriptors_max: usize) -> [Usage; 2] {
    [
        Usage { what: "relay connections", used: clients, max: CLIENTS_MAX },
        Usage { what: "open files (ulimit -Hn)", used: clients, max: descriptors_max },
    ]
}

fn report(health: &Health, usage: &[Usage]) {
    let describe = |Usage { what, used, max }: &Usage| format!("{used} of {max} {what}");
    health.set_all("limit_near", usage.iter().filter(|usage| usage.is_near()).map(describe));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_reported_from_four_fifths_until_the_load_falls() {
        let health = Health::default();
        report(&health, &of_relay(800, 1_000));
        assert_eq!(health.text_of("limit_near").unwrap(), "800 of 1000 open files (ulimit -Hn)");
        report(&health, &of_relay(CLIENTS_MAX, usize::MAX));
        assert!(health.text_of("limit_near").unwrap().ends_with("relay connections"));
        report(&health, &of_relay(799, 1_000));
        assert!(!health.holds("limit_near"));
    }
}
