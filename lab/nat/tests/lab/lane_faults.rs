//! Tests that a stream leaves a bad lane for QUIC, and returns when it heals.

use std::time::Instant;

use anyhow::Result;
use homing_nat_lab::impair::{Effect, Packets};

use crate::detours::{SMALL_PACKETS_ONLY, THROTTLED};
use crate::harness::{Notes, Scenario};
use crate::testbed::{Layout, Span, Testbed};
use crate::workload::PAUSE_LIMIT;
use crate::world::{metric, ms, until};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "lanes_are_left_and_tried_again", needs_binary: true, run: leave_and_return },
    Scenario { name: "timed::lanes_die_together_with_udp", needs_binary: true, run: with_udp },
];

fn start() -> Result<Testbed> {
    let bed = Testbed::start(Layout::OneNat)?;
    until("a lane connects", || Ok(lanes(&bed, "opened")? > 0))?;
    Ok(bed)
}

fn lanes(bed: &Testbed, counter: &str) -> Result<u64> {
    metric(&bed.a.agent, &format!("tcp_lanes_{counter}_total"))
}

fn leave_and_return(notes: &mut Notes) -> Result<()> {
    let mut bed = start()?;
    let tcp = Packets::TcpExcept(bed.work.control_port());
    for (span, effect) in [
        (Span::BToA, Effect::Drop),
        (Span::AAndB, SMALL_PACKETS_ONLY),
        (Span::AToB, THROTTLED),
        (Span::BToA, THROTTLED),
    ] {
        let failed = lanes(&bed, "failed")?;
        let opened = lanes(&bed, "opened")?;
        let began = Instant::now();
        let fault = bed.impair(span, tcp, effect)?;
        until("the lane is left", || Ok(lanes(&bed, "failed")? > failed))?;
        bed.work.pauses_since(began)?;
        notes.add(format!("{effect:?}: left after {}", ms(began.elapsed())));
        bed.heal(fault)?;
        until("there is a new lane", || Ok(lanes(&bed, "opened")? > opened))?;
    }
    bed.work.finish(notes)
}

fn with_udp(notes: &mut Notes) -> Result<()> {
    let mut bed = start()?;
    let began = Instant::now();
    bed.impair(Span::AAndB, Packets::Udp, Effect::Drop)?;
    bed.impair(Span::AAndB, Packets::TcpExcept(bed.work.control_port()), Effect::Drop)?;
    until("the lane is left", || Ok(lanes(&bed, "failed")? > 0))?;
    bed.work.pauses_since(began)?;
    bed.work.finish_within(notes, PAUSE_LIMIT)
}
