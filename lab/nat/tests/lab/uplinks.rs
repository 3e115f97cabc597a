//! Tests connections to relays with broken IPv6, MTU black holes, throttling and outages.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::{Agent, Lines};
use homing_nat_lab::impair::{Effect, Impairments, Packets};
use homing_nat_lab::ipv6::Families;
use homing_nat_lab::nat::Nat::Symmetric;
use homing_nat_lab::topology::Place::{Behind, Public};
use serde_json::Value;

use crate::harness::{Notes, Scenario};
use crate::members::invite;
use crate::workload::{PAUSE_LIMIT, Workload};
use crate::world::{Machine, World, introduce, ms, status, until};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "uplinks_pass_broken_ipv6", needs_binary: true, run: broken_ipv6 },
    Scenario { name: "uplinks_start_behind_a_black_hole", needs_binary: true, run: early_hole },
    Scenario { name: "uplinks_outlast_a_new_black_hole", needs_binary: true, run: late_hole },
    Scenario { name: "timed::uplinks_leave_a_bad_relay", needs_binary: true, run: bad_relay },
    Scenario { name: "uplinks_spare_a_relay_that_is_out", needs_binary: true, run: outage },
    Scenario {
        name: "timed::uplinks_tell_a_caller_that_is_cut_off",
        needs_binary: true,
        run: cut_off,
    },
    Scenario { name: "timed::uplinks_outlast_a_forgetful_nat", needs_binary: true, run: forgetful },
];

/// The time in which a call fails before and after the caller has found its relay unreachable.
const NEW_OUTAGE_LIMIT: Duration = Duration::from_secs(9);
const KNOWN_OUTAGE_LIMIT: Duration = Duration::from_secs(3);

/// Longer than the pause between keep-alives, so that only the idle main door is forgotten.
const NAT_MEMORY_SECONDS: u64 = 7;

const COUNT_SYNS: &str = "table ip watch {
    counter syns {}
    chain out { type filter hook output priority 0; oif != lo tcp flags == syn counter name syns; }
}\n";

fn broken_ipv6(_: &mut Notes) -> Result<()> {
    let mut world = World::with_both_families()?;
    let mut machine = world.machine_speaking(Families::Both, "agent-a")?;
    let route = [&machine.host.site(), &world.relay_hosts[0].site()];
    impairments(&world).add(&[route], Packets::Ipv6, Effect::Drop)?;
    machine.agent.start(&world.all_relays(), &[])?;
    world.relays[0].kill();
    until_reported(&machine.agent, "relay_unreachable")?;
    world.relays[0].restart()?;
    machine.agent.wait_online()?;
    until_reported(&machine.agent, "ipv6_broken")
}

fn early_hole(_: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let mut impairments = impairments(&world);
    world.relay_hosts[0].send_single_packets()?;
    for direction in 0..2 {
        let mut machine = world.machine(Public, "agent-a")?;
        machine.host.send_single_packets()?;
        let mut route = [&machine.host.site(), &world.relay_hosts[0].site()];
        route.rotate_left(direction);
        impairments.add(&[route], Packets::All, Effect::Mtu(1_400))?;
        machine.agent.start(&world.all_relays(), &[])?;
        until_reported(&machine.agent, "mtu_black_hole")?;
    }
    Ok(())
}

fn late_hole(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, b) = relayed_pair(&world)?;
    let work = Workload::start(&a, &b)?;
    let relay = world.relay_hosts[0].site();
    let mut impairments = impairments(&world);
    for (machine, direction) in [(&a, 0), (&b, 1)] {
        let mut route = [&machine.routers[0].site(), &relay];
        route.rotate_left(direction);
        impairments.add(&[route], Packets::All, Effect::Mtu(1_000))?;
        until_reported(&machine.agent, "mtu_black_hole")?;
    }
    work.finish(notes)
}

fn bad_relay(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(2)?;
    let (a, b) = relayed_pair(&world)?;
    let work = Workload::start(&a, &b)?;
    let mut impairments = impairments(&world);
    let in_use = || {
        let seen = status(&a.agent, "agent-b")?;
        let remote = seen["path"]["remote"].as_str();
        anyhow::Ok(remote.and_then(|it| world.relays.iter().position(|r| r.url().contains(it))))
    };
    for effect in [Effect::Throttle(60), Effect::Drop] {
        let bad = in_use()?.context("the pair has no relay")?;
        let route = [&a.routers[0].site(), &world.relay_hosts[bad].site()];
        let fault = impairments.add(&[route], Packets::All, effect)?;
        let took = until("the other relay is used", || Ok(in_use()? == Some(1 - bad)))?;
        notes.add(format!("{effect:?}: left after {}", ms(took)));
        impairments.remove(fault)?;
    }
    work.finish_within(notes, PAUSE_LIMIT)
}

fn outage(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let machine = world.running(Public, "agent-a")?;
    let namespace = machine.host.namespace();
    namespace.nft(COUNT_SYNS)?;
    let mut impairments = impairments(&world);
    for effect in [Effect::Reset, Effect::Drop] {
        let began = Instant::now();
        let before = namespace.counted("syns")?;
        let route = [&machine.host.site(), &world.relay_hosts[0].site()];
        let fault = impairments.add(&[route], Packets::TcpExcept(0), effect)?;
        until_reported(&machine.agent, "relay_unreachable")?;
        thread::sleep(Duration::from_secs(15));
        let rate = (namespace.counted("syns")? - before) as f64 / began.elapsed().as_secs_f64();
        ensure!(rate <= 2.0, "{effect:?}: {rate:.1} SYNs a second");
        impairments.remove(fault)?;
        let healed = Instant::now();
        machine.agent.wait_online()?;
        notes.add(format!("{effect:?}: {rate:.1} SYNs a second, back in {}", ms(healed.elapsed())));
    }
    Ok(())
}

fn cut_off(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, _b) = relayed_pair(&world)?;
    let route = [&a.routers[0].site(), &world.relay_hosts[0].site()];
    impairments(&world).add(&[route], Packets::All, Effect::Drop)?;
    let mut blames_relay_within = |limit| {
        let (error, _, took) = a.agent.failure(&["connect", "agent-b", "echo"])?;
        ensure!(took < limit, "took {}: {error}", ms(took));
        notes.add(format!("failed after {}", ms(took)));
        anyhow::Ok(error.to_string().contains("no relay answers"))
    };
    until("a call names the relay", || blames_relay_within(NEW_OUTAGE_LIMIT))?;
    ensure!(blames_relay_within(KNOWN_OUTAGE_LIMIT)?, "the next call does not name the relay");
    Ok(())
}

fn forgetful(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let a = world.running(Behind(Symmetric), "agent-a")?;
    a.agent.json(&["fleet", "create", "lab"])?;
    let mut b = world.machine(Behind(Symmetric), "agent-b")?;
    b.routers[0].forget_tcp_after(NAT_MEMORY_SECONDS)?;
    b.agent.start(&[], &["--join", &invite(&a.agent, "host")?])?;
    let _service = Lines::listen(&b.agent, &["cat", "--exec", "cat"])?;
    let is_idle = |seen: Value| seen["presence"] == "idle";
    for caller in ["new", "returning"] {
        until("there is no link", || Ok(status(&a.agent, "agent-b").is_ok_and(is_idle)))?;
        // The connection for streams outlasts the link by some seconds.
        thread::sleep(Duration::from_secs(NAT_MEMORY_SECONDS + 8));
        let call = a.agent.run(&["connect", "agent-b", "cat"])?;
        let took = ms(call.elapsed);
        ensure!(call.ok() && call.elapsed < PAUSE_LIMIT, "{caller}: {took}, {}", call.stderr);
        notes.add(format!("a {caller} caller waited {took}"));
    }
    Ok(())
}

fn impairments(world: &World) -> Impairments {
    Impairments::new(&world.lab, env!("CARGO_BIN_EXE_lab-probe"))
}

fn relayed_pair(world: &World) -> Result<(Machine, Machine)> {
    // A connection keeps the batch size that it began with.
    for host in &world.relay_hosts {
        host.send_single_packets()?;
    }
    let start = |name| {
        let mut machine = world.machine(Behind(Symmetric), name)?;
        machine.host.send_single_packets()?;
        machine.agent.start(&world.all_relays(), &[])?;
        anyhow::Ok(machine)
    };
    let a = start("agent-a")?;
    let b = start("agent-b")?;
    introduce(&a.agent, &b.agent)?;
    Ok((a, b))
}

fn until_reported(agent: &Agent, code: &str) -> Result<()> {
    until(code, || Ok(agent.json(&["info"])?["health"].to_string().contains(code))).map(drop)
}
