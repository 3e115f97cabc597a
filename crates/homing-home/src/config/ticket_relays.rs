//! Uses a ticket's relays in place of `--relay`, so that a ticket is enough to join.

use homing_core::io::PeerHint;
use homing_types::limits::RELAYS_MAX;

use crate::config::Settings;

/// Adopts the relays from the tickets in `peers` if the node has no relay of its own.
///
/// Tickets of agents that publish their addresses are skipped. Those agents are reachable without
/// a relay, and adopting one would stop this node from publishing its own addresses.
pub fn adopt(mut config: Settings) -> Settings {
    if !config.relays.is_empty() || config.relay.enabled {
        return config;
    }
    let offered = config.peers.iter().flat_map(|peer| match peer {
        PeerHint::Ticket { record, .. } if record.direct.is_empty() => record.relays.as_slice(),
        _ => &[],
    });
    for relay in offered {
        let known = config.relays.iter().any(|other| other.is_same_relay(relay));
        if !known && config.relays.len() < RELAYS_MAX {
            config.relays.push(relay.clone());
        }
    }
    config
}
