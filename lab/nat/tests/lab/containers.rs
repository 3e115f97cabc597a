//! Containers on default Linux hosts, which masquerade but have no INPUT firewall.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Relay};
use homing_nat_lab::nat::Nat::{Masquerade, PortRestricted, Symmetric};
use homing_nat_lab::topology::Host;
use homing_nat_lab::topology::Place::{Behind, Carrier};

use crate::harness::{Notes, Scenario};
use crate::members::{invite, wait};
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
    Scenario {
        name: "bridges_do_not_crowd_out_a_hole_punch",
        needs_binary: true,
        run: bridges_behind_nats,
    },
    Scenario {
        name: "bridges_do_not_crowd_out_a_token",
        needs_binary: true,
        run: bridges_on_one_switch,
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

fn bridges_behind_nats(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let mut a = world.machine(Behind(PortRestricted), "agent-a")?;
    let mut b = world.machine(Behind(PortRestricted), "agent-b")?;
    for machine in [&mut a, &mut b] {
        add_bridges(&machine.host)?;
        machine.agent.start(&world.all_relays(), &[])?;
    }
    introduce(&a.agent, &b.agent)?;
    notes.add(format!("direct in {}", ms(wait_direct(&a, &b)?)));
    Ok(())
}

/// Neither a relay nor a default route shows which address is the real one.
fn bridges_on_one_switch(_: &mut Notes) -> Result<()> {
    let world = World::with_relays(0)?;
    let mut a = world.machine(Behind(PortRestricted), "agent-a")?;
    add_bridges(&a.host)?;
    a.host.namespace().ip("route del default")?;
    a.agent.start(&[], &[])?;
    a.agent.json(&["fleet", "create", "lab"])?;
    let host = world.lab.host(a.routers[0].lan())?;
    let mut b = Agent::new(&host, "agent-b")?;
    b.start(&[], &["--join", &invite(&a.agent, "worker")?])?;
    wait("the token's writer answers", || b.json(&["ping", "agent-a", "-c", "1"])).map(drop)
}

/// Adds a hundred networks, whose addresses are lower than all others of the host.
fn add_bridges(host: &Host) -> Result<()> {
    let mut lines = String::new();
    for n in 0..100 {
        lines += &format!(
            "link add br{n} type veth peer name ct{n}\nlink set br{n} up\nlink set ct{n} up\n\
             addr add 10.89.{n}.1/24 dev br{n}\n"
        );
    }
    host.namespace().ip(&lines)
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
