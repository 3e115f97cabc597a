//! Derives health conditions from the state of the transport.

use homing_home::health::Health;
use homing_transport::health::{NetworkState, RelayFault, RelayHealth};
use homing_types::RelayRef;

/// The conditions that name a fault on the way to a relay, the most harmful first.
pub const RELAY_FAULTS: [&str; 4] =
    ["relay_dns_failed", "mtu_black_hole", "relay_dns_slow", "ipv6_broken"];
/// The conditions that only prevent direct paths.
pub const UDP_FAULTS: [&str; 3] = ["mtu_too_small", "udp_blocked", "relay_udp_silent"];

/// Updates the conditions that describe the network.
pub fn update(health: &Health, state: &NetworkState) {
    let is_blocked = state.network.is_udp_blocked();
    let is_relay_silent = state.facts.network.is_udp_blocked();
    health.set("udp_blocked", is_blocked, String::new);
    health.set("relay_udp_silent", is_relay_silent && !is_blocked, String::new);
    let mtu = state.insufficient_mtu;
    health.set("mtu_too_small", mtu.is_some(), || format!("it is {}", mtu.unwrap_or_default()));
    update_relays(health, &state.relays, state.facts.online);
    update_faults(health, &state.faults);
}

fn update_faults(health: &Health, faults: &[(RelayRef, RelayFault)]) {
    let relays_with = |wanted: RelayFault| {
        let found = faults.iter().filter(move |(_, fault)| *fault == wanted);
        found.map(|(relay, _)| relay.authority().to_owned())
    };
    let stale = relays_with(RelayFault::DnsStale)
        .map(|relay| format!("{relay} is dialled at its last known address"));
    health.set_all("relay_dns_failed", relays_with(RelayFault::Dns).chain(stale));
    health.set_all("relay_dns_slow", relays_with(RelayFault::DnsSlow));
    health.set_all("ipv6_broken", relays_with(RelayFault::Ipv6));
    health.set_all("mtu_black_hole", relays_with(RelayFault::Mtu));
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
    fn each_fault_of_a_relay_is_named_while_it_lasts() {
        let health = Health::default();
        for (fault, word) in [
            (RelayFault::Dns, "DNS"),
            (RelayFault::Ipv6, "IPv6"),
            (RelayFault::DnsStale, "last known address"),
            (RelayFault::Mtu, "MTU"),
            (RelayFault::DnsSlow, "DNS is slow"),
        ] {
            update_faults(&health, &[("https://r.example/".parse().unwrap(), fault)]);
            let visible = health.visible();
            let [item] = &visible[..] else { panic!("{visible:?}") };
            assert!(RELAY_FAULTS.contains(&item.code.as_str()) && item.text.contains("r.example"));
            assert!(item.title.contains(word) || item.text.contains(word), "{item:?}");
        }
    }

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
