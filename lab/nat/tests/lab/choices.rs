//! Tests that a pair takes the best of several working paths, and stays on it.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use homing_nat_lab::impair::{Effect, Impairments, Packets};
use homing_nat_lab::nat::Nat::{PortRestricted, Symmetric};
use homing_nat_lab::topology::Place::Behind;

use crate::harness::{Notes, Scenario};
use crate::ports::send;
use crate::workload::Workload;
use crate::world::{Machine, World, introduce, ms, status, until, until_direct};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "a_pair_moves_to_a_much_nearer_relay", needs_binary: true, run: nearer_relay },
    Scenario { name: "a_full_uplink_is_not_a_failing_path", needs_binary: true, run: full_uplink },
];

/// The delay of what the far relay sends.
const FAR: Duration = Duration::from_millis(120);

fn nearer_relay(notes: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(2)?;
    let mut a = world.machine(Behind(Symmetric), "agent-a")?;
    let mut b = world.machine(Behind(Symmetric), "agent-b")?;
    let mut impairments = Impairments::new(&world.lab, env!("CARGO_BIN_EXE_lab-probe"));
    let (far, near) = (0, 1);
    world.relays[near].kill();
    for machine in [&mut a, &mut b] {
        let route = [&world.relay_hosts[far].site(), &machine.routers[0].site()];
        impairments.add(&[route], Packets::All, Effect::Delay(FAR))?;
        machine.agent.start(&world.all_relays(), &[])?;
    }
    introduce(&a.agent, &b.agent)?;
    world.relays[near].restart()?;
    let idle = until("an idle pair moves", || both_use(&a, &b, world.relays[near].url()))?;
    let work = Workload::start(&a, &b)?;
    world.relays[near].kill();
    until("the pair fails over", || both_use(&a, &b, world.relays[far].url()))?;
    world.relays[near].restart()?;
    let busy = until("a busy pair returns", || both_use(&a, &b, world.relays[near].url()))?;
    notes.add(format!("an idle pair moved in {}, a busy one in {}", ms(idle), ms(busy)));
    thread::sleep(Duration::from_secs(5));
    until("the pair is still there", || both_use(&a, &b, world.relays[near].url()))?;
    work.finish(notes)
}

fn both_use(a: &Machine, b: &Machine, url: &str) -> Result<bool> {
    let seen = [status(&a.agent, "agent-b")?, status(&b.agent, "agent-a")?];
    Ok(seen.iter().all(|it| it["path"]["remote"].as_str().is_some_and(|at| url.contains(at))))
}

fn full_uplink(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, b) = world.pair(Behind(PortRestricted), Behind(PortRestricted))?;
    until_direct(&a.agent, "agent-b")?;
    a.host.send_single_packets()?;
    a.routers[0].limit_uplink("4mbit")?;
    notes.add(format!("sent in {}", ms(send(&a, &b)?)));
    let log = a.agent.last_log_lines(usize::MAX);
    let left = log.lines().find(|line| line.contains("left a failing direct path"));
    ensure!(left.is_none(), "{left:?}");
    Ok(())
}
