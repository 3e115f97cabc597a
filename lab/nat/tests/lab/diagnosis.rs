//! Tests that `doctor`, `netcheck`, `status` and `explain` name a fault, and only one that is there.

use anyhow::{Result, ensure};
use homing_nat_lab::agent::Agent;
use homing_nat_lab::impair::{Effect, Impairments, Packets};
use homing_nat_lab::ipv6::Families;
use homing_nat_lab::nat::Nat::UdpBlocked;
use homing_nat_lab::topology::Place::{Behind, Public};

use crate::harness::{Notes, Scenario};
use crate::testbed::{Layout, Span, Testbed};
use crate::world::{Machine, World, introduce, status, until, until_direct};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "diagnosis_of_closed_udp_ports", needs_binary: true, run: closed_udp_ports },
    Scenario { name: "diagnosis_of_broken_ipv6", needs_binary: true, run: broken_ipv6 },
    Scenario { name: "diagnosis_of_lanes_and_a_left_path", needs_binary: true, run: left_path },
    Scenario { name: "diagnosis_without_udp_and_then_relay", needs_binary: true, run: cut_off },
];

const EXPLAIN: &[&str] = &["explain", "self", "agent-b", "ping"];
const COMMANDS: [&[&str]; 4] = [&["doctor"], &["netcheck", "agent-b"], &["status"], EXPLAIN];

/// Waits until a command prints `words`, and returns its output.
fn says(agent: &Agent, command: &[&str], words: &str) -> Result<String> {
    let mut output = String::new();
    let waited = until(&format!("{command:?} says {words:?}"), || {
        output = agent.run(command)?.stdout;
        Ok(output.contains(words))
    });
    waited.map_err(|error| error.context(output.clone()))?;
    Ok(output)
}

fn all_say(agent: &Agent, words: &str) -> Result<()> {
    COMMANDS.iter().try_for_each(|command| says(agent, command, words).map(drop))
}

/// Starts an agent of which some packets to the relay vanish.
fn start_without(world: &World, machine: &mut Machine, packets: Packets) -> Result<Impairments> {
    let mut impairments = Impairments::new(&world.lab, env!("CARGO_BIN_EXE_lab-probe"));
    let route = [&machine.host.site(), &world.relay_hosts[0].site()];
    impairments.add(&[route], packets, Effect::Drop)?;
    machine.agent.start(&world.all_relays(), &[])?;
    Ok(impairments)
}

fn closed_udp_ports(_: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let mut a = world.machine(Public, "agent-a")?;
    let _impairments = start_without(&world, &mut a, Packets::Udp)?;
    let b = world.running(Public, "agent-b")?;
    introduce(&a.agent, &b.agent)?;
    until_direct(&a.agent, "agent-b")?;
    for command in ["status", "netcheck", "doctor"] {
        let output = says(&a.agent, &[command], "relay_udp_silent")?;
        ensure!(!output.contains("blocked"), "{output}");
    }
    says(&a.agent, &["info"], "direct udp").map(drop)
}

fn broken_ipv6(_: &mut Notes) -> Result<()> {
    let world = World::with_both_families()?;
    let mut a = world.machine_speaking(Families::Both, "agent-a")?;
    let _impairments = start_without(&world, &mut a, Packets::Ipv6)?;
    let b = world.speaking(Families::Both, "agent-b")?;
    introduce(&a.agent, &b.agent)?;
    all_say(&a.agent, "IPv6 does not reach a relay")?;
    let check = a.agent.json(&["netcheck"])?;
    ensure!(check["faults"][0]["code"] == "ipv6_broken", "{check}");
    Ok(())
}

fn left_path(notes: &mut Notes) -> Result<()> {
    let mut bed = Testbed::start(Layout::OneNat)?;
    for (me, peer) in [(&bed.a.agent, "agent-b"), (&bed.b.agent, "agent-a")] {
        until("a lane is shown", || Ok(status(me, peer)?["lanes"]["open"].as_u64() > Some(0)))?;
    }
    all_say(&bed.a.agent, "TCP lane")?;
    let fault = bed.impair(Span::AAndB, Packets::All, Effect::Drop)?;
    all_say(&bed.a.agent, "the direct path to agent-b")?;
    all_say(&bed.a.agent, "the last TCP lane")?;
    bed.heal(fault)?;
    until("the fault is forgotten", || Ok(status(&bed.a.agent, "agent-b")?["why"].is_null()))?;
    bed.work.finish(notes)
}

fn cut_off(_: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let (a, _b) = world.pair(Behind(UdpBlocked), Public)?;
    for words in ["reachable", "udp_blocked"] {
        let info = says(&a.agent, &["info"], words)?;
        ensure!(!info.contains("direct udp"), "{info}");
    }
    let table = says(&a.agent, &["status"], "using relay")?;
    let rows = table.lines().filter(|line| line.contains(":…:"));
    ensure!(rows.count() == 1, "the relay is listed as a peer: {table}");
    world.relays[0].kill();
    for command in [&["status", "agent-b"][..], EXPLAIN] {
        let output = says(&a.agent, command, "no relay answers")?;
        ensure!(!output.contains("wait online"), "the peer is blamed: {output}");
    }
    Ok(())
}
