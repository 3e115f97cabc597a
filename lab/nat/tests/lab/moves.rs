//! Tests that a peer sees only a short gap when an agent restarts, moves or changes networks.

use std::time::{Duration, Instant};
use std::{mem, thread};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::agent::Agent;
use homing_nat_lab::nat::Nat::{FullCone, PortRestricted, Symmetric};
use homing_nat_lab::topology::{Host, Place, Place::*, Router};

use crate::harness::{Notes, Scenario};
use crate::workload::{PAUSE_LIMIT, Workload};
use crate::world::{Machine, Pings, World, ms, trust, until, until_direct};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "timed::eleven_moves", needs_binary: true, run: eleven_moves },
    Scenario {
        name: "timed::address_change_under_a_live_connection",
        needs_binary: true,
        run: address_change,
    },
    Scenario { name: "timed::cut_cable_heals", needs_binary: true, run: cut_cable },
    Scenario { name: "timed::takeover_loses_nothing", needs_binary: true, run: takeover },
    Scenario { name: "timed::silent_death_is_noticed", needs_binary: true, run: silent_death },
];

/// The time limit for a move; the target is a median below half a second.
const MOVE_LIMIT: Duration = Duration::from_secs(2);

/// Downtimes that go unnoticed, are detected, and push the peer into a long backoff.
const PAUSES: [Duration; 3] =
    [Duration::ZERO, Duration::from_millis(2_500), Duration::from_millis(5_000)];

/// The networks that the agent moves through, each on a new machine.
const STATIONS: [Place; 11] = [
    Behind(PortRestricted),
    Public,
    Behind(Symmetric),
    Carrier(PortRestricted),
    Behind(FullCone),
    Public,
    Behind(PortRestricted),
    Carrier(Symmetric),
    Behind(Symmetric),
    Public,
    Behind(PortRestricted),
];

fn eleven_moves(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, b) = world.pair(Behind(PortRestricted), Behind(FullCone))?;
    let stations: Vec<(Host, Vec<Router>)> =
        STATIONS.iter().map(|place| world.lab.host_at(*place)).collect::<Result<_>>()?;
    let mut pings = Pings::start(&a.agent, "agent-b")?;
    let mut wanderer = b;
    // Only the daemon goes away; its old network stays.
    let mut vacated = Vec::new();
    let mut times = Vec::new();
    for (turn, (host, routers)) in stations.into_iter().enumerate() {
        let work = Workload::start(&a, &wanderer)?;
        let mut next = wanderer.agent.copied_to(&host)?;
        wanderer.agent.kill()?;
        thread::sleep(PAUSES[turn % PAUSES.len()]);
        let born = Instant::now();
        next.spawn(&world.all_relays(), &[])?;
        let answered = pings.answered_after(born, Duration::from_secs(15));
        times.push(answered.with_context(|| context(&a.agent, &next))?);
        work.until_reset()?;
        let reset = born.elapsed();
        ensure!(reset < MOVE_LIMIT, "streams to the old instance lasted another {}", ms(reset));
        vacated.push(mem::replace(&mut wanderer, Machine { agent: next, host, routers }));
    }
    let states = (trust(&a.agent, &wanderer.agent)?, trust(&wanderer.agent, &a.agent)?);
    ensure!(states == ("mutual".into(), "mutual".into()), "trust after the moves: {states:?}");
    let each: Vec<String> = times.iter().map(|time| time.as_millis().to_string()).collect();
    times.sort();
    notes.add(format!("median {}, each {} ms", ms(times[5]), each.join(" ")));
    ensure!(times[10] < MOVE_LIMIT, "a move took {}", ms(times[10]));
    Ok(())
}

fn context(a: &Agent, b: &Agent) -> String {
    format!("after a move\n{}\n{}", a.log_tail(), b.log_tail())
}

fn address_change(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let other = world.lab.router(PortRestricted, world.lab.public())?;
    let (a, mut b) = world.pair(Behind(PortRestricted), Behind(PortRestricted))?;
    until_direct(&a.agent, "agent-b")?;
    let work = Workload::start(&a, &b)?;
    let mut pings = Pings::start(&a.agent, "agent-b")?;
    let bound = Duration::from_secs(1);
    gap(notes, &mut pings, "new address in the same network", bound, || b.host.readdress())?;
    gap(notes, &mut pings, "another network", bound, || b.host.move_to(other.lan()))?;
    gap(notes, &mut pings, "public network", bound, || b.host.move_to(world.lab.public()))?;
    gap(notes, &mut pings, "new address, public", bound, || b.host.readdress())?;
    let router = &mut b.routers[0];
    gap(notes, &mut pings, "back", bound, || b.host.move_to(router.lan()))?;
    // The host can only detect this by timeout, and it loses its relay connections too.
    let silence = Duration::from_secs(6);
    gap(notes, &mut pings, "NAT rebinding, nobody is told", silence, || router.rebind())?;
    work.finish_within(notes, silence)
}

/// Applies a change while pinging and measures the longest gap between replies.
fn gap(
    notes: &mut Notes,
    pings: &mut Pings,
    what: &str,
    limit: Duration,
    change: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let before = Instant::now();
    change()?;
    pings.answered_after(Instant::now(), Duration::from_secs(15)).context(what.to_owned())?;
    pings.run_for(Duration::from_secs(3));
    let gap = pings.gap_since(before);
    notes.add(format!("{what}: gap {}", ms(gap)));
    ensure!(gap < limit, "{what}: silent for {}", ms(gap));
    Ok(())
}

fn cut_cable(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, b) = world.pair(Behind(PortRestricted), Behind(PortRestricted))?;
    until_direct(&a.agent, "agent-b")?;
    let work = Workload::start(&a, &b)?;
    let mut pings = Pings::start(&a.agent, "agent-b")?;
    let cut = Duration::from_secs(5);
    b.host.cable(false)?;
    pings.run_for(cut);
    b.host.cable(true)?;
    let answered = pings.answered_after(Instant::now(), Duration::from_secs(15))?;
    notes.add(format!("cut for 5 s: answers {} after the repair", ms(answered)));
    ensure!(answered < Duration::from_secs(3), "took {}", ms(answered));
    work.finish_within(notes, cut + PAUSE_LIMIT)
}

fn takeover(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, b) = world.pair(Behind(PortRestricted), Behind(PortRestricted))?;
    let (host, _router) = world.lab.host_at(Behind(PortRestricted))?;
    until_direct(&a.agent, "agent-b")?;
    let work = Workload::start(&a, &b)?;
    let mut pings = Pings::start(&a.agent, "agent-b")?;
    let (lost, before) = (pings.lost(), Instant::now());
    let mut next = b.agent.copied_to(&host)?;
    next.start(&world.all_relays(), &["--takeover"])?;
    let noticed = until("the old one reports identity_in_use", || {
        let status = b.agent.json(&["status"])?;
        let health = status["health"].as_array().context("health")?;
        Ok(health.iter().any(|item| item["code"] == "identity_in_use"))
    })?;
    pings.run_for(Duration::from_secs(2));
    let (lost, gap) = (pings.lost() - lost, pings.gap_since(before));
    notes.add(format!("pings lost {lost}, gap {}, noticed after {}", ms(gap), ms(noticed)));
    let (old, new) = (b.agent.json(&["info"])?, next.json(&["info"])?);
    let seen = a.agent.json(&["status", "agent-b"])?;
    let instance = &seen["peers"][0]["instance"];
    ensure!(*instance == new["instance"] && *instance != old["instance"], "still the old instance");
    ensure!(noticed < Duration::from_secs(5), "the old daemon noticed after {}", ms(noticed));
    ensure!(lost == 0, "{lost} pings lost");
    ensure!(gap < Duration::from_millis(500), "silent for {}", ms(gap));
    work.finish_within(notes, PAUSE_LIMIT)
}

fn silent_death(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, mut b) = world.pair(Behind(PortRestricted), Behind(PortRestricted))?;
    until_direct(&a.agent, "agent-b")?;
    let events = a.agent.stream(&["events"])?;
    thread::sleep(Duration::from_millis(300));
    b.agent.kill()?;
    let killed = Instant::now();
    loop {
        let left = Duration::from_secs(6).saturating_sub(killed.elapsed());
        let (at, line) = events.next(left).context("no peer_disconnected event within 6 s")?;
        if line.contains("peer_disconnected") {
            notes.add(format!("noticed after {}", ms(at - killed)));
            ensure!(at - killed < Duration::from_millis(2_600), "too late");
            return Ok(());
        }
    }
}
