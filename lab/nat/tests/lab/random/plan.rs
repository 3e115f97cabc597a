//! Draws a sequence of overlapping faults from a seed. The direct path or the relay always works.

use std::mem::discriminant;
use std::time::Duration;

use homing_nat_lab::impair::Effect;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

use crate::detours::{SMALL_PACKETS_ONLY, THROTTLED};
use crate::testbed::Layout;
use crate::testbed::Span::{self, *};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    Udp(Span, Effect),
    Lanes(Span, Effect),
    Ipv6(Span),
    RelayConnections(Span, Effect),
    /// The relay is killed, and starts again when the fault ends.
    RelayRestart,
    /// A percentage of all packets is lost.
    Loss(Span, u8),
    Delay(Span, Duration),
    /// A black hole above this many bytes, which leaves QUIC enough room.
    Mtu(Span, u16),
    NatFlush,
}

/// Some faults end, and after `rest` a new one begins. Nothing changes for at least `hold`.
pub(super) struct Step {
    /// The earlier faults that go on.
    pub(super) kept: Vec<Fault>,
    pub(super) rest: Duration,
    pub(super) fault: Fault,
    pub(super) hold: Duration,
}

pub(super) struct Plan {
    random: ChaCha8Rng,
    layout: Layout,
    active: Vec<Fault>,
}

impl Plan {
    pub(super) fn new(seed: u64, layout: Layout) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(layout as u64);
        Self { random, layout, active: Vec::new() }
    }

    pub(super) fn next_step(&mut self) -> Step {
        loop {
            let mut kept = self.active.clone();
            kept.retain(|_| self.pick(&[true, false]));
            let fault = self.draw();
            if fault.applies_to(self.layout) && kept.iter().all(|old| fault.combines_with(*old)) {
                self.active = [&kept[..], &[fault]].concat();
                let rest = Duration::from_millis(self.pick(&[0, 500, 1_500]));
                let hold = Duration::from_millis(self.pick(&[1_000, 2_500, 5_000]));
                return Step { kept, rest, fault, hold };
            }
        }
    }

    fn draw(&mut self) -> Fault {
        let direct = self.pick(&[AToB, BToA, AAndB]);
        let relayed = self.pick(&[AAndRelay, BAndRelay, RelayToB]);
        let any = self.pick(&[AAndB, FromA, Everywhere]);
        let tcp = self.pick(&[Effect::Drop, Effect::Reset]);
        let faults = [
            Fault::Udp(direct, Effect::Drop),
            Fault::Udp(direct, self.pick(&[THROTTLED, SMALL_PACKETS_ONLY])),
            Fault::Lanes(direct, tcp),
            Fault::Ipv6(any),
            Fault::RelayConnections(relayed, tcp),
            Fault::RelayRestart,
            Fault::Loss(any, self.pick(&[1, 3, 5])),
            Fault::Delay(any, Duration::from_millis(self.pick(&[20, 50, 100]))),
            Fault::Mtu(any, self.pick(&[1_280, 1_400])),
            Fault::NatFlush,
        ];
        self.pick(&faults)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.next_u32() as usize % choices.len()]
    }
}

impl Fault {
    fn applies_to(self, layout: Layout) -> bool {
        match self {
            Self::Lanes(..) => layout != Layout::TwoNats,
            Self::Ipv6(_) => layout == Layout::DualStack,
            Self::NatFlush => layout != Layout::DualStack,
            _ => true,
        }
    }

    fn combines_with(self, other: Self) -> bool {
        let both = [self, other];
        let leaves_no_path =
            both.into_iter().any(Self::cuts_direct_path) && both.into_iter().any(Self::cuts_relay);
        discriminant(&self) != discriminant(&other) && !leaves_no_path
    }

    fn cuts_direct_path(self) -> bool {
        matches!(self, Self::Udp(..) | Self::NatFlush)
    }

    fn cuts_relay(self) -> bool {
        match self {
            Self::RelayConnections(..) | Self::RelayRestart => true,
            // Plain TCP does not get through a black hole.
            Self::Mtu(span, _) => span != AAndB,
            _ => false,
        }
    }
}
