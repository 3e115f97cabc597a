//! Tests IPv6-only, dual-stack and IPv4-only peers with a dual-stack relay.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::Agent;
use homing_nat_lab::ipv6::Families::{self, Both, V4, V6};

use crate::harness::{Notes, Scenario};
use crate::matrix::{explained, goes_direct};
use crate::members::wait;
use crate::world::{Machine, World, introduce, status};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "ipv6_alone_beside_ipv4_and_against_ipv4", needs_binary: true, run: families },
    Scenario { name: "a_fixed_port_serves_ipv4_and_ipv6", needs_binary: true, run: fixed_port },
];

fn families(notes: &mut Notes) -> Result<()> {
    let world = World::with_both_families()?;
    let machine = |families: Families, name: &str| world.speaking(families, name);
    let (first, second) = (machine(V6, "only6")?, machine(V6, "only6b")?);
    let (both, old) = (machine(Both, "both")?, machine(V4, "only4")?);
    for (a, b, v6) in [(&first, &second, true), (&first, &both, true), (&both, &old, false)] {
        let text = goes_direct(a, b, "direct")?;
        let remote = remote(a, b)?;
        notes.add(format!("{} × {}: {text}, at {remote}", a.agent.name(), b.agent.name()));
        ensure!(remote.starts_with('[') == v6, "the wrong family: {remote}");
    }
    introduce(&first.agent, &old.agent)?;
    let text = explained(&first, &old, ["no_common_family"; 2])?;
    notes.add(format!("{} × {}: {text}", first.agent.name(), old.agent.name()));
    Ok(())
}

fn fixed_port(_: &mut Notes) -> Result<()> {
    let world = World::with_both_families()?;
    for listen in ["0.0.0.0:41641", "[::]:41641"] {
        let host = world.lab.host_speaking(Both)?;
        let mut agent = Agent::new(&host, "both")?;
        agent.start(&[], &["--listen", listen])?;
        for address in Both.addresses(&host) {
            let place = SocketAddr::new(address, 41_641).to_string();
            let caller_host = world.lab.host_speaking(if address.is_ipv4() { V4 } else { V6 })?;
            let mut caller = Agent::new(&caller_host, "caller")?;
            caller.start(&[], &["--peer", &place])?;
            wait(&format!("{listen} answers at {place}"), || caller.json(&["resolve", "both"]))?;
        }
    }
    Ok(())
}

fn remote(me: &Machine, peer: &Machine) -> Result<String> {
    let seen = status(&me.agent, peer.agent.name())?;
    let remote = seen["path"]["remote"].as_str();
    remote.map(str::to_owned).with_context(|| format!("path.remote in {seen}"))
}
