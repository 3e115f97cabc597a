//! Tests that open streams leave a bad direct path for the relay, and return when it heals.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use homing_nat_lab::impair::{Effect, Packets};

use crate::harness::{Notes, Scenario, side_by_side};
use crate::testbed::Layout::{self, DualStack, TwoNats};
use crate::testbed::Span::{self, AAndB, AToB, BToA};
use crate::testbed::Testbed;
use crate::workload::PAUSE_LIMIT;
use crate::world::{ms, path_kind, until};

pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "timed::streams_leave_a_direct_path_that_is_dead_or_throttled",
        needs_binary: true,
        run: dead_or_throttled,
    },
    Scenario {
        name: "timed::streams_leave_a_direct_path_that_is_one_way_or_drops_full_packets",
        needs_binary: true,
        run: partly_dead,
    },
    Scenario {
        name: "timed::streams_outlast_a_black_hole_on_a_long_path",
        needs_binary: true,
        run: black_holes,
    },
    Scenario {
        name: "timed::streams_return_if_the_routers_restart_and_then_the_relay_fails",
        needs_binary: true,
        run: stranded_pairs,
    },
    Scenario {
        name: "timed::streams_leave_a_path_that_is_throttled_one_way_after_the_routers_restart",
        needs_binary: true,
        run: forgotten_relays,
    },
    Scenario {
        name: "timed::a_link_that_broke_during_a_slow_move_follows_the_streams",
        needs_binary: true,
        run: slow_move,
    },
];

/// A quarter of what the workload sends.
pub(crate) const THROTTLED: Effect = Effect::Throttle(50);
/// Probes and acknowledgements pass, but QUIC's smallest full packet of 1,200 bytes does not.
pub(crate) const SMALL_PACKETS_ONLY: Effect = Effect::Mtu(1_000);

/// From the fault until the streams have caught up on the relay.
const LEAVE_LIMIT: Duration = Duration::from_secs(8);
/// How long the fault lasts after that, which is enough for an attempt to return too early.
const FAULT_TIME: Duration = Duration::from_secs(5);
/// From the repair until the path is direct.
const RETURN_LIMIT: Duration = Duration::from_secs(10);
/// The delay of a long path in each direction.
const LONG_DELAY: Duration = Duration::from_millis(100);
/// The longest pause on such a path if the hole takes the acknowledgements too.
const TWO_WAY_PAUSE_LIMIT: Duration = Duration::from_secs(6);
/// The time in which a new long path finds its packet size, but not yet its rate.
const YOUNG_PATH_AGE: Duration = Duration::from_millis(500);
/// From the fault until the routers restart. iroh repeats the punch of a move once, after 5 s.
const ROUTER_LIFE: Duration = Duration::from_millis(6_200);
/// From the repair of the direct path until the relay fails.
const RELAY_LIFE: Duration = Duration::from_millis(2_500);
/// Makes a move take longer than a link may be silent, but loses no connection with the relay.
const SLOW_RELAY_DELAY: Duration = Duration::from_millis(850);
/// From the loss of a link until its new handshake has begun.
const REDIAL_TIME: Duration = Duration::from_millis(1_500);
/// From the arrival on the relay until the link is back. A dial gives up only after 10 s.
const RELINK_LIMIT: Duration = Duration::from_secs(2);

fn dead_or_throttled(notes: &mut Notes) -> Result<()> {
    side_by_side(
        notes,
        &[
            ("dead", &|notes| detour(notes, TwoNats, AAndB, Effect::Drop)),
            ("dead beside a lane", &|notes| detour(notes, DualStack, AAndB, Effect::Drop)),
            ("throttled", &|notes| detour(notes, TwoNats, AAndB, THROTTLED)),
        ],
    )
}

fn partly_dead(notes: &mut Notes) -> Result<()> {
    side_by_side(
        notes,
        &[
            ("dead towards the host", &|notes| detour(notes, TwoNats, AToB, Effect::Drop)),
            ("dead towards the caller", &|notes| detour(notes, TwoNats, BToA, Effect::Drop)),
            ("small packets only", &|notes| detour(notes, TwoNats, AAndB, SMALL_PACKETS_ONLY)),
        ],
    )
}

fn black_holes(notes: &mut Notes) -> Result<()> {
    side_by_side(
        notes,
        &[
            ("both ways", &|notes| black_hole(notes, AAndB, Effect::Mtu(1_400))),
            ("towards the caller", &|notes| black_hole(notes, BToA, Effect::Mtu(1_280))),
            ("small packets only", &|notes| black_hole(notes, AAndB, SMALL_PACKETS_ONLY)),
        ],
    )
}

fn stranded_pairs(notes: &mut Notes) -> Result<()> {
    side_by_side(
        notes,
        &[
            ("throttled", &|notes| stranded(notes, THROTTLED)),
            ("small packets only", &|notes| stranded(notes, SMALL_PACKETS_ONLY)),
        ],
    )
}

fn forgotten_relays(notes: &mut Notes) -> Result<()> {
    side_by_side(
        notes,
        &[
            ("towards the caller", &|notes| forgotten_relay(notes, BToA)),
            ("towards the host", &|notes| forgotten_relay(notes, AToB)),
        ],
    )
}

/// The NATs forget both idle connections to the relay, and only one side has a reason to use its own.
fn forgotten_relay(notes: &mut Notes, span: Span) -> Result<()> {
    let mut bed = Testbed::start(TwoNats)?;
    bed.flush_nats()?;
    until_carried_by(&bed, "direct")?;
    leave_and_return(notes, &mut bed, span, THROTTLED)?;
    bed.work.finish_within(notes, PAUSE_LIMIT)
}

/// The NATs forget the direct path while it is unused, and the relay cannot help to punch it again.
fn stranded(notes: &mut Notes, effect: Effect) -> Result<()> {
    let mut bed = Testbed::start(TwoNats)?;
    let fault = bed.impair(AAndB, Packets::Udp, effect)?;
    thread::sleep(ROUTER_LIFE.saturating_sub(until_carried_by(&bed, "relay")?));
    bed.flush_nats()?;
    bed.heal(fault)?;
    outlast_the_relay(notes, bed)
}

/// Kills the relay soon after the direct path has healed.
fn outlast_the_relay(notes: &mut Notes, mut bed: Testbed) -> Result<()> {
    thread::sleep(RELAY_LIFE);
    let killed = Instant::now();
    bed.world.relays[0].kill();
    bed.work.catches_up(2 * PAUSE_LIMIT)?;
    let pauses = bed.work.pauses_so_far(killed);
    ensure!(pauses.homing <= PAUSE_LIMIT, "without the relay: {pauses}");
    notes.add(format!("without the relay: {pauses}"));
    bed.work.finish(notes)
}

/// The relay is too late to save the link, whose new handshake begins on the failing direct path.
fn slow_move(notes: &mut Notes) -> Result<()> {
    let mut bed = Testbed::start(TwoNats)?;
    let is_linked = |bed: &Testbed| {
        path_kind(&bed.a.agent, "agent-b").map(|it| it == "direct" || it == "relay")
    };
    let tcp = Packets::TcpExcept(bed.work.control_port());
    let hitch = bed.impair(Span::Everywhere, tcp, Effect::Delay(SLOW_RELAY_DELAY))?;
    let fault = bed.impair(BToA, Packets::Udp, SMALL_PACKETS_ONLY)?;
    until("the link has broken", || is_linked(&bed).map(|it| !it))?;
    thread::sleep(REDIAL_TIME);
    bed.heal(hitch)?;
    bed.work.pauses_since(Instant::now())?;
    let linked = until("the link is back", || is_linked(&bed))?;
    ensure!(linked < RELINK_LIMIT, "the link came back {} after the streams", ms(linked));
    notes.add(format!("the link came back {} after the streams", ms(linked)));
    bed.heal(fault)?;
    outlast_the_relay(notes, bed)
}

/// The hole opens on a young path. Its senders have a backlog, so all their packets are full.
fn black_hole(notes: &mut Notes, span: Span, effect: Effect) -> Result<()> {
    let mut bed = Testbed::start(TwoNats)?;
    let cut = bed.impair(AAndB, Packets::Udp, Effect::Drop)?;
    until_carried_by(&bed, "relay")?;
    bed.impair(Span::Everywhere, Packets::All, Effect::Delay(LONG_DELAY))?;
    bed.heal(cut)?;
    until("the path is direct", || Ok(path_kind(&bed.a.agent, "agent-b")? == "direct"))?;
    thread::sleep(YOUNG_PATH_AGE);
    bed.impair(span, Packets::Udp, effect)?;
    thread::sleep(FAULT_TIME);
    bed.work.finish_within(notes, if span == AAndB { TWO_WAY_PAUSE_LIMIT } else { PAUSE_LIMIT })
}

fn detour(notes: &mut Notes, layout: Layout, span: Span, effect: Effect) -> Result<()> {
    let mut bed = Testbed::start(layout)?;
    leave_and_return(notes, &mut bed, span, effect)?;
    bed.work.finish_within(notes, PAUSE_LIMIT)
}

/// Impairs the direct path's UDP and heals it, and checks that the traffic follows in time.
pub(crate) fn leave_and_return(
    notes: &mut Notes,
    bed: &mut Testbed,
    span: Span,
    effect: Effect,
) -> Result<()> {
    let fault = bed.impair(span, Packets::Udp, effect)?;
    let left = until_carried_by(bed, "relay")?;
    ensure!(left < LEAVE_LIMIT, "leaving the direct path took {}", ms(left));
    thread::sleep(FAULT_TIME);
    bed.heal(fault)?;
    let returned = until_carried_by(bed, "direct")?;
    ensure!(returned < RETURN_LIMIT, "returning to the direct path took {}", ms(returned));
    notes.add(format!("relayed after {}, direct {} after the repair", ms(left), ms(returned)));
    Ok(())
}

/// Waits until both ends report this kind of path, and the streams have caught up on it.
fn until_carried_by(bed: &Testbed, kind: &str) -> Result<Duration> {
    let started = Instant::now();
    until(&format!("the path is {kind}"), || {
        bed.work.pauses_since(started)?;
        Ok(path_kind(&bed.a.agent, "agent-b")? == kind
            && path_kind(&bed.b.agent, "agent-a")? == kind)
    })?;
    bed.work.pauses_since(started)?;
    Ok(started.elapsed())
}
