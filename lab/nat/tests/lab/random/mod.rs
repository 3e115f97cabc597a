//! Tests that no stream breaks or stands still under random faults that leave some path working.
//!
//! `HOMING_LAB_SEED` selects the faults, and `HOMING_LAB_FAULTS` is their number. Three networks
//! share them and run side by side. A seed repeats the faults, but not the timing of packets.

mod plan;

use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Context, Result, ensure};
use homing_nat_lab::impair::{Effect, Impairment, Packets};

use self::plan::{Fault, Plan, Step};
use crate::harness::{Notes, Scenario, side_by_side};
use crate::testbed::{Layout, Testbed};
use crate::workload::{PAUSE_LIMIT, Pauses};

pub(crate) const SCENARIOS: &[Scenario] = &[Scenario {
    name: "timed::streams_outlast_random_faults",
    needs_binary: true,
    run: random_faults,
}];

const DEFAULT_SEED: u64 = 1;
const DEFAULT_FAULTS: u64 = 18;

/// How much longer a fault lasts while streams are behind. If it ended within [`PAUSE_LIMIT`],
/// waiting for its end would pass the test.
const CATCH_UP_TIME: Duration = PAUSE_LIMIT.saturating_mul(2);

fn random_faults(notes: &mut Notes) -> Result<()> {
    let seed = setting("HOMING_LAB_SEED", DEFAULT_SEED)?;
    let count = setting("HOMING_LAB_FAULTS", DEFAULT_FAULTS)?;
    let settings = format!("HOMING_LAB_SEED={seed} HOMING_LAB_FAULTS={count}");
    notes.add(&settings);
    let result = side_by_side(
        notes,
        &[
            ("two NATs", &|notes| play(notes, Layout::TwoNats, seed, count.div_ceil(3))),
            ("one NAT", &|notes| play(notes, Layout::OneNat, seed, (count + 1) / 3)),
            ("dual stack", &|notes| play(notes, Layout::DualStack, seed, count / 3)),
        ],
    );
    result.context(settings)
}

fn setting(name: &str, default: u64) -> Result<u64> {
    let Ok(text) = env::var(name) else { return Ok(default) };
    text.parse().with_context(|| format!("{name} must be a whole number, not {text:?}"))
}

/// Notes each fault with its pause. A long pause fails at the end, so that one run finds them all.
fn play(notes: &mut Notes, layout: Layout, seed: u64, count: u64) -> Result<()> {
    let mut run = Run { bed: Testbed::start(layout)?, active: Vec::new() };
    let mut plan = Plan::new(seed, layout);
    let mut too_long = Vec::new();
    let started = Instant::now();
    for number in 1..=count {
        let step = plan.next_step();
        let at = started.elapsed() + step.rest;
        let what = format!("fault {number} at {at:.1?}, {:?} with {:?}", step.fault, step.kept);
        let pauses = run.take(&step).context(what.clone())?;
        let line = format!("{what}: {pauses}");
        notes.add(&line);
        if pauses.homing > PAUSE_LIMIT {
            too_long.push(line);
        }
    }
    run.end_faults_except(&[])?;
    run.bed.work.finish(notes)?;
    ensure!(too_long.is_empty(), "pauses over {PAUSE_LIMIT:?}:\n{}", too_long.join("\n"));
    Ok(())
}

struct Run {
    bed: Testbed,
    active: Vec<(Fault, Option<Impairment>)>,
}

impl Run {
    fn take(&mut self, step: &Step) -> Result<Pauses> {
        let began = Instant::now();
        self.end_faults_except(&step.kept)?;
        thread::sleep(step.rest);
        let impairment = self.begin(step.fault)?;
        self.active.push((step.fault, impairment));
        thread::sleep(step.hold);
        self.bed.work.catches_up(CATCH_UP_TIME)?;
        Ok(self.bed.work.pauses_so_far(began))
    }

    fn begin(&mut self, fault: Fault) -> Result<Option<Impairment>> {
        let bed = &mut self.bed;
        let impairment = match fault {
            Fault::Udp(span, effect) => bed.impair(span, Packets::Udp, effect),
            // After one reset, the control would say nothing about the later faults.
            Fault::Lanes(span, effect) | Fault::RelayConnections(span, effect) => {
                bed.impair(span, Packets::TcpExcept(bed.work.control_port()), effect)
            }
            Fault::Ipv6(span) => bed.impair(span, Packets::Ipv6, Effect::Drop),
            Fault::Loss(span, percent) => bed.impair(span, Packets::All, Effect::Loss(percent)),
            Fault::Delay(span, delay) => bed.impair(span, Packets::All, Effect::Delay(delay)),
            Fault::Mtu(span, bytes) => bed.impair(span, Packets::All, Effect::Mtu(bytes)),
            Fault::RelayRestart => {
                bed.world.relays[0].kill();
                return Ok(None);
            }
            Fault::NatFlush => {
                bed.flush_nats()?;
                return Ok(None);
            }
        };
        impairment.map(Some)
    }

    fn end_faults_except(&mut self, kept: &[Fault]) -> Result<()> {
        for (fault, impairment) in self.active.extract_if(.., |(fault, _)| !kept.contains(fault)) {
            if let Some(impairment) = impairment {
                self.bed.heal(impairment)?;
            } else if fault == Fault::RelayRestart {
                self.bed.world.relays[0].restart()?;
            }
        }
        Ok(())
    }
}
