//! Measures the outage after relay failures, cable cuts and suspends.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::nat::Nat::{PortRestricted, Symmetric};
use homing_nat_lab::topology::Place::{self, Behind};
use homing_testing::WAIT_LIMIT;

use crate::harness::{Notes, Scenario};
use crate::workload::{PAUSE_LIMIT, Workload};
use crate::world::{Machine, Pings, World, introduce, ms, path_kind, until_direct};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "timed::the_only_relay_restarts_under_a_relayed_pair",
        needs_binary: true,
        run: relay_restarts,
    },
    Scenario {
        name: "timed::both_relays_die_and_a_direct_pair_does_not_notice",
        needs_binary: true,
        run: both_relays_die,
    },
    Scenario { name: "timed::cables_cut_for_10_and_30_s_heal", needs_binary: true, run: long_cuts },
    Scenario {
        name: "timed::a_suspended_agent_answers_as_it_wakes",
        needs_binary: true,
        run: suspend,
    },
];

/// The time allowed from the end of a fault to the first reply.
const HEAL_LIMIT: Duration = Duration::from_secs(1);

/// The limit after a cut that also drops the relay connection.
const LONG_CUT_LIMIT: Duration = Duration::from_secs(2);

/// The longest gap allowed on a direct path, which leaves room for a busy machine.
const UNNOTICED_LIMIT: Duration = Duration::from_millis(500);

fn relay_restarts(notes: &mut Notes) -> Result<()> {
    let mut world = World::with_relays(1)?;
    let (a, b) = world.pair(Behind(Symmetric), Behind(Symmetric))?;
    let work = Workload::start(&a, &b)?;
    let mut pings = Pings::start(&a.agent, "agent-b")?;
    let killed = Instant::now();
    world.relays[0].kill();
    pings.run_for(Duration::from_secs(2));
    let back = Instant::now();
    world.relays[0].restart()?;
    let answered = pings.answered_after(back, WAIT_LIMIT).with_context(|| logs(&a, &b))?;
    pings.run_for(Duration::from_secs(2));
    let gap = pings.gap_since(killed);
    notes.add(format!("down for 2 s: answers {} after the start, gap {}", ms(answered), ms(gap)));
    ensure!(answered < Duration::from_secs(3), "took {}", ms(answered));
    work.finish_within(notes, back - killed + PAUSE_LIMIT)
}

fn both_relays_die(notes: &mut Notes) -> Result<()> {
    // The control pair keeps its relays.
    let (mut world, control) = (World::with_relays(2)?, World::with_relays(2)?);
    let direct_pair = |world: &World| -> Result<_> {
        let (a, b) = world.pair(Behind(PortRestricted), Behind(PortRestricted))?;
        until_direct(&a.agent, "agent-b")?;
        Ok((Pings::start(&a.agent, "agent-b")?, a, b))
    };
    let (mut pings, a, b) = direct_pair(&world)?;
    let (mut control_pings, _c, _d) = direct_pair(&control)?;
    let work = Workload::start(&a, &b)?;
    let killed = Instant::now();
    world.relays.iter_mut().for_each(|relay| relay.kill());
    // Longer than QUIC keeps an idle path.
    pings.run_for(Duration::from_secs(20));
    // A silence counts as a gap only once a reply has ended it.
    for pings in [&mut pings, &mut control_pings] {
        pings.answered_after(Instant::now(), WAIT_LIMIT)?;
    }
    let (before, lost_before) = (control_pings.gap_since(killed), control_pings.lost());
    notes.add(format!("20 s with relays: gap {}, pings lost {lost_before}", ms(before)));
    let (gap, lost, at) = (pings.gap_since(killed), pings.lost(), pings.gap_began(killed));
    notes.add(format!("20 s without: gap {} after {}, pings lost {lost}", ms(gap), ms(at)));
    ensure!(before < UNNOTICED_LIMIT, "gap {} with both relays, lost {lost_before}", ms(before));
    ensure!(gap < UNNOTICED_LIMIT, "gap {} without relays, lost {lost}", ms(gap));
    ensure!(path_kind(&b.agent, "agent-a")? == "direct", "no longer direct");
    work.finish_within(notes, UNNOTICED_LIMIT)
}

/// One pair whose far end's cable will be cut.
struct Cut {
    what: String,
    time: Duration,
    far: Machine,
    near: Machine,
    pings: Pings,
    work: Workload,
}

impl Cut {
    fn lay(world: &World, turn: usize, place: Place, kind: &str, seconds: u64) -> Result<Self> {
        let near = world.running(place, &format!("near-{turn}"))?;
        let far = world.running(place, &format!("far-{turn}"))?;
        introduce(&near.agent, &far.agent)?;
        if kind == "direct" {
            until_direct(&near.agent, far.agent.name())?;
        }
        let work = Workload::start(&near, &far)?;
        let pings = Pings::start(&near.agent, far.agent.name())?;
        let what = format!("{kind} pair cut for {seconds} s");
        Ok(Self { what, time: Duration::from_secs(seconds), far, near, pings, work })
    }

    fn repair(&mut self, notes: &mut Notes) -> Result<Duration> {
        self.far.host.cable(true)?;
        let answered = self.pings.answered_after(Instant::now(), WAIT_LIMIT);
        let answered = answered.with_context(|| logs(&self.near, &self.far))?;
        notes.add(format!("{}: answers {} after the repair", self.what, ms(answered)));
        Ok(answered)
    }
}

fn long_cuts(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (cone, symmetric) = (Behind(PortRestricted), Behind(Symmetric));
    let mut cuts = [
        Cut::lay(&world, 0, cone, "direct", 10)?,
        Cut::lay(&world, 1, symmetric, "relayed", 10)?,
        Cut::lay(&world, 2, cone, "direct", 30)?,
        Cut::lay(&world, 3, symmetric, "relayed", 30)?,
    ];
    let cut_at = Instant::now();
    for cut in &cuts {
        cut.far.host.cable(false)?;
    }
    for cut in &mut cuts {
        thread::sleep((cut_at + cut.time).saturating_duration_since(Instant::now()));
        let took = cut.repair(notes)?;
        let limit = if cut.time.as_secs() > 10 { LONG_CUT_LIMIT } else { HEAL_LIMIT };
        ensure!(took < limit, "{}: took {}", cut.what, ms(took));
    }
    for cut in cuts {
        cut.work.finish_within(notes, cut.time + LONG_CUT_LIMIT + PAUSE_LIMIT).context(cut.what)?;
    }
    Ok(())
}

fn suspend(notes: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, b) = world.pair(Behind(PortRestricted), Behind(PortRestricted))?;
    until_direct(&a.agent, "agent-b")?;
    let work = Workload::start(&a, &b)?;
    let mut pings = Pings::start(&a.agent, "agent-b")?;
    for seconds in [1, 5, 35] {
        b.agent.suspend(true)?;
        pings.run_for(Duration::from_secs(seconds));
        let awake = Instant::now();
        b.agent.suspend(false)?;
        let answered = pings.answered_after(awake, WAIT_LIMIT).with_context(|| logs(&a, &b))?;
        notes.add(format!("asleep for {seconds} s: answers {} after waking", ms(answered)));
        ensure!(answered < HEAL_LIMIT, "asleep for {seconds} s: took {}", ms(answered));
        work.pauses_since(awake)?;
        until_direct(&a.agent, "agent-b")?;
        let direct = awake.elapsed() - answered;
        ensure!(
            direct < Duration::from_secs(8),
            "asleep for {seconds} s: direct after {}",
            ms(direct)
        );
    }
    work.finish(notes)
}

fn logs(a: &Machine, b: &Machine) -> String {
    format!("{}\n{}", a.agent.log_tail(), b.agent.log_tail())
}
