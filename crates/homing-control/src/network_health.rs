//! Derives health conditions from the state of the transport.

use homing_home::health::Health;
use homing_transport::health::{NetworkState, RelayHealth};

/// Updates the conditions that describe the network.
pub fn update(health: &Health, state: &NetworkState) {
    let (facts, mtu) = (&state.facts, state.insufficient_mtu);
    health.set("udp_blocked", facts.network.is_udp_blocked(), String::new);
    health.set("mtu_too_small", mtu.is_some(), || format!("it is {}", mtu.unwrap_or_default()));
    update_relays(health, &state.relays, facts.online);
}

/// An agent that is not online has no relay, whether or not a probe has found out why.
fn update_relays(health: &Health, relays: &[RelayHealth], online: bool) {
    let down: Vec<_> = relays.iter().filter(|relay| !online || relay.error.is_some()).collect();
    let list = || {
        let describe =
            |relay: &&RelayHealth| format!("{}: {}", relay.relay.authority(), relay.why_down());
        down.iter().map(describe).collect::<Vec<_>>().join("; ")
    };
    health.set("relay_unreachable", !relays.is_empty() && down.len() == relays.len(), list);
    health.set("relay_degraded", !down.is_empty() && down.len() < relays.len(), list);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_that_is_offline_for_no_known_reason_has_no_relay() {
        let health = Health::default();
        let relays = [RelayHealth { relay: "https://r.example/".parse().unwrap(), error: None }];
        for online in [false, true] {
            update_relays(&health, &relays, online);
            assert_eq!(health.holds("relay_unreachable"), !online);
        }
    }
}
