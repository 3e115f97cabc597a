//! Tests that open streams outlast delay, a paused peer and long outages, as plain TCP does.

use std::io::{ErrorKind, Read};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use homing_nat_lab::agent::Lines;
use homing_nat_lab::impair::{Effect, Packets};
use homing_nat_lab::nat::Nat::PortRestricted;
use homing_nat_lab::topology::Place::Behind;

use crate::detours::leave_and_return;
use crate::harness::{Notes, Scenario, side_by_side};
use crate::lanes::{connect, expose};
use crate::testbed::{Layout, Span, Testbed};
use crate::workload::PAUSE_LIMIT;
use crate::world::{World, metric, ms, until};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario { name: "streams_outlast_a_paused_peer", needs_binary: true, run: paused_peer },
    Scenario { name: "streams_outlast_delay_spikes", needs_binary: true, run: delay_spikes },
    Scenario { name: "a_silent_stream_is_quiet_yet_sees_a_kill", needs_binary: true, run: silent },
    Scenario { name: "timed::streams_outlast_long_outages", needs_binary: true, run: long_outages },
    Scenario {
        name: "timed::streams_resume_if_only_the_direct_path_returns",
        needs_binary: true,
        run: direct_returns,
    },
    Scenario {
        name: "timed::both_ends_move_to_the_other_ip_version_without_a_relay",
        needs_binary: true,
        run: one_sided_fault,
    },
];

/// More than the minute that a stream is promised.
const OUTAGE: Duration = Duration::from_secs(65);
/// Longer than QUIC keeps an unused path through a relay.
const RELAY_OUTAGE: Duration = Duration::from_secs(40);
/// Longer than QUIC keeps a silent direct path, and shorter than a NAT does.
const DIRECT_OUTAGE: Duration = Duration::from_secs(22);
/// The time within which agents are back at a relay that has returned.
const RELAY_RETURN: Duration = Duration::from_secs(3);
/// Longer than the silence after which a peer is reported as offline.
const SPIKE: Duration = Duration::from_millis(2_500);

fn paused_peer(notes: &mut Notes) -> Result<()> {
    side_by_side(
        notes,
        &[
            ("all packets wait", &|notes| pause(notes, Layout::OneNat)),
            // Without a lane, an acknowledgement is often due when the pause begins.
            ("all packets wait without a lane", &|notes| pause(notes, Layout::TwoNats)),
            ("the later ones are lost", &lossy_pause),
        ],
    )
}

/// Loses packets as a socket does that fills up during the pause.
fn lossy_pause(notes: &mut Notes) -> Result<()> {
    let mut bed = Testbed::start(Layout::OneNat)?;
    bed.b.agent.suspend(true)?;
    thread::sleep(SPIKE);
    let overflow = bed.impair(Span::AToB, Packets::Udp, Effect::Drop)?;
    thread::sleep(OUTAGE);
    bed.heal(overflow)?;
    bed.b.agent.suspend(false)?;
    bed.work.finish(notes)
}

fn pause(notes: &mut Notes, layout: Layout) -> Result<()> {
    let bed = Testbed::start(layout)?;
    bed.b.agent.suspend(true)?;
    thread::sleep(OUTAGE);
    bed.b.agent.suspend(false)?;
    bed.work.finish(notes)
}

fn delay_spikes(notes: &mut Notes) -> Result<()> {
    let mut bed = Testbed::start(Layout::OneNat)?;
    for span in [Span::FromA, Span::AAndB, Span::FromA, Span::Everywhere] {
        let began = Instant::now();
        let spike = bed.impair(span, Packets::All, Effect::Delay(SPIKE))?;
        thread::sleep(2 * SPIKE);
        bed.heal(spike)?;
        thread::sleep(SPIKE);
        notes.add(format!("{span:?}: {}", bed.work.pauses_since(began)?));
    }
    bed.work.finish(notes)
}

fn long_outages(notes: &mut Notes) -> Result<()> {
    side_by_side(
        notes,
        &[
            ("total", &|notes| total_outage(notes, Layout::TwoNats)),
            ("total with a lane", &|notes| total_outage(notes, Layout::OneNat)),
            ("relay and then direct path", &relay_then_direct_path),
        ],
    )
}

fn total_outage(notes: &mut Notes, layout: Layout) -> Result<()> {
    let mut bed = Testbed::start(layout)?;
    let began = Instant::now();
    let outage = bed.impair(Span::Everywhere, Packets::All, Effect::Drop)?;
    thread::sleep(OUTAGE);
    bed.heal(outage)?;
    let lasted = began.elapsed();
    let pause = bed.work.pauses_since(began)?.homing;
    ensure!(pause > OUTAGE / 2, "the outage stopped the streams for only {}", ms(pause));
    bed.work.finish_within(notes, lasted + PAUSE_LIMIT)
}

fn direct_returns(notes: &mut Notes) -> Result<()> {
    side_by_side(
        notes,
        &[
            ("two NATs", &|notes| direct_return(notes, Layout::TwoNats)),
            ("one NAT", &|notes| direct_return(notes, Layout::OneNat)),
            ("dual stack", &|notes| direct_return(notes, Layout::DualStack)),
        ],
    )
}

fn direct_return(notes: &mut Notes, layout: Layout) -> Result<()> {
    let mut bed = Testbed::start(layout)?;
    for span in [Span::AAndRelay, Span::BAndRelay] {
        bed.impair(span, Packets::All, Effect::Drop)?;
    }
    let began = Instant::now();
    let outage = bed.impair(Span::AAndB, Packets::All, Effect::Drop)?;
    thread::sleep(DIRECT_OUTAGE);
    bed.heal(outage)?;
    bed.work.finish_within(notes, began.elapsed() + PAUSE_LIMIT)
}

/// Only the caller sees the fault, and each end has dialled a connection.
fn one_sided_fault(notes: &mut Notes) -> Result<()> {
    let mut bed = Testbed::start(Layout::DualStack)?;
    let _service = Lines::listen(&bed.a.agent, &["cat", "--exec", "cat"])?;
    let call = bed.b.agent.run(&["connect", "agent-a", "cat"])?;
    ensure!(call.ok(), "{}", call.stderr);
    bed.world.relays[0].kill();
    bed.impair(Span::AAndB, Packets::TcpExcept(bed.work.control_port()), Effect::Reset)?;
    // Either version may be in use at first.
    for version in [Packets::Ipv4, Packets::Ipv6, Packets::Ipv4] {
        let fault = bed.impair(Span::AToB, version, Effect::Mtu(1_000))?;
        thread::sleep(2 * PAUSE_LIMIT);
        bed.heal(fault)?;
    }
    bed.work.finish_within(notes, PAUSE_LIMIT)
}

/// A relay that has been away for long must still be the fallback of connections that were open.
fn relay_then_direct_path(notes: &mut Notes) -> Result<()> {
    let mut bed = Testbed::start(Layout::TwoNats)?;
    bed.world.relays[0].kill();
    thread::sleep(RELAY_OUTAGE);
    bed.world.relays[0].restart()?;
    thread::sleep(RELAY_RETURN);
    leave_and_return(notes, &mut bed, Span::AAndB, Effect::Drop)?;
    bed.work.finish_within(notes, PAUSE_LIMIT)
}

fn silent(_: &mut Notes) -> Result<()> {
    let world = World::with_relays(1)?;
    let (a, mut b) = world.pair(Behind(PortRestricted), Behind(PortRestricted))?;
    let (mut client, _server, _forward) = connect(&a, &expose(&b)?)?;
    let probes = || -> Result<u64> {
        let count = |way| metric(&a.agent, &format!("messages_{way}_total{{kind=\"ping\"}}"));
        Ok(count("sent")? + count("received")?)
    };
    thread::sleep(Duration::from_secs(35));
    // The kill falls into the first long pause, seconds after the peer's last message.
    let (mut count, mut probed_at) = (probes()?, Instant::now());
    until("the probes slow down", || {
        let latest = probes()?;
        if latest > std::mem::replace(&mut count, latest) {
            probed_at = Instant::now();
        }
        Ok(probed_at.elapsed() > Duration::from_millis(2_500))
    })?;
    b.agent.kill()?;
    client.set_read_timeout(Some(Duration::from_secs(40)))?;
    let read = client.read(&mut [0]).map_err(|error| error.kind());
    ensure!(read == Err(ErrorKind::ConnectionReset), "the stream was not reset: {read:?}");
    Ok(())
}
