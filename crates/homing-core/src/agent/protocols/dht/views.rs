//! Describes the DHT and its lookups to users.

use homing_types::{Now, Wall};

use super::records_in;
use crate::agent::state::State;
use crate::io::{Answer, DhtContactView, DhtKey, DhtLookup, DhtView, Failure};
use homing_dht::limits::LOOKUPS_MAX;
use homing_dht::{Distance, Item, Outcome, Reach, Report};

/// Describes the DHT; `None` if it is disabled.
pub(crate) fn view(state: &State, now: Now) -> Option<DhtView> {
    let dht = state.dht.node.as_deref()?;
    let machine = &dht.machine;
    let contact = |entry: &homing_dht::table::Entry<Reach>| DhtContactView {
        contact: entry.contact.clone(),
        bucket: Distance::between(&state.me, &entry.contact.id).common_bits().min(255),
        rtt: entry.rtt.smoothed(),
        heard: Wall(now.wall.0.saturating_sub(now.mono.since(entry.heard).as_millis() as u64)),
        failures: entry.failures,
        linked: state.connections.links.is_connected(entry.contact.id),
    };

    Some(DhtView {
        role: dht.settings.role,
        mode: dht.machine.mode(),
        serving: dht.serving,
        joined: dht.is_joined(),
        contacts: machine.table().entries().iter().map(contact).collect(),
        network_size: machine.estimates().size(),
        session: machine.estimates().session(),
        intervals: machine.intervals(),
        leaf: machine.leaf(),
        changes: machine.cluster_changes(),
        values: machine.values().len(),
        value_bytes: machine.values().bytes(),
        stats: machine.stats(),
        links: state.connections.links.iter().filter(|link| link.brief).count(),
        convergence: dht.convergence.view(now.mono, machine),
    })
}

pub(crate) fn describe_lookup(
    key: &DhtKey,
    outcome: &Outcome<Reach, Item>,
    report: &Report,
) -> Result<Answer, Failure> {
    let point = key.point();
    let mut nodes = match outcome {
        Outcome::Nodes(contacts) => contacts.iter().map(|contact| contact.id).collect(),
        Outcome::Refused => {
            return Err(Failure::Limit { what: "lookups in the DHT", max: LOOKUPS_MAX });
        }
        _ => Vec::new(),
    };
    if nodes.is_empty() {
        nodes = report.steps.iter().filter(|s| s.answered).map(|s| s.peer).collect();
        nodes.sort_by_key(|id| Distance::between(id, &point));
        nodes.dedup();
    }
    Ok(Answer::DhtLookup(Box::new(DhtLookup {
        point,
        nodes,
        values: records_in(outcome),
        holders: report.holders,
        hops: report.hops,
        requests: report.requests,
        timeouts: report.timeouts,
        elapsed: report.elapsed,
        steps: report.steps.clone(),
    })))
}
