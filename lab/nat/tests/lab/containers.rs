//! Containers on default Linux hosts, which masquerade but have no INPUT firewall.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use homing_lab::agent::Relay;
use homing_lab::nat::Nat::{Masquerade, PortRestricted, Symmetric};
use homing_lab::topology::Place::{Behind, Carrier};

use crate::harness::{Notes, Scenario};
use crate::world::{Machine, World, introduce, ms, path_kind, until};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "containers_on_two_hosts_connect_directly",
        needs_binary: true,
        run: two_hosts,
    },
    Scenario {
        name: "containers_connect_directly_with_other_nats",
        needs_binary: true,
        run: other_nats,
    },
];

fn two_hosts(notes: &mut Notes) -> Result<()> {
    for (name, private, routed) in [("one private LAN", true, false), ("routed", false, true)] {
        let mut world = World::with_relays(0)?;
        let office = world.lab.router(PortRestricted, world.lab.public())?;
        let network = if private { office.lan() } else { world.lab.public() }.clone();
        let relay_host = world.lab.host(&network)?;
        world.relays.push(Relay::start(&relay_host)?);
        let one = world.lab.router(Masquerade, &network)?;
        let two = world.lab.router(Masquerade, &network)?;
        if routed {
            one.route_via_gateway(&two)?;
            two.route_via_gateway(&one)?;
        }
        let a = world.running_in(one.lan(), "agent-a")?;
        let mut b = world.running_in(two.lan(), "agent-b")?;
        introduce(&a.agent, &b.agent)?;
        let first = wait_direct(&a, &b).context(name)?;
        b.agent.kill()?;
        b.agent.start(&world.all_relays(), &[])?;
        b.agent.json(&["wait", "online", "agent-a", "--timeout", "2m"])?;
        let again = wait_direct(&a, &b).context("after a restart")?;
        notes.add(format!("{name}: direct in {}, after a restart in {}", ms(first), ms(again)));
    }
    Ok(())
}

fn other_nats(notes: &mut Notes) -> Result<()> {
    for other in [Carrier(PortRestricted), Behind(Symmetric)] {
        let world = World::with_relays(1)?;
        let (a, b) = world.pair(Behind(Masquerade), other)?;
        let took = wait_direct(&a, &b).with_context(|| format!("{other:?}"))?;
        notes.add(format!("container × {other:?}: direct in {}", ms(took)));
    }
    Ok(())
}

/// Waits until both agents report a direct path, then checks that it carries traffic.
fn wait_direct(a: &Machine, b: &Machine) -> Result<Duration> {
    let took = until("a direct path", || {
        Ok(path_kind(&b.agent, "agent-a")? == "direct"
            && path_kind(&a.agent, "agent-b")? == "direct")
    })?;
    let report = a.agent.json(&["ping", "agent-b", "-c", "3", "--interval", "50ms"])?;
    ensure!(report["received"] == 3 && report["path"]["kind"] == "direct", "{report}");
    Ok(took)
}
