//! Frees the data that is stranded on iroh's relayed path.
//!
//! QUIC sends on that path whenever no other is selected: in a long outage, and for a moment during
//! each change of path. If the relay is down, the data is repeated only when a later packet of that
//! path is acknowledged. So its last packets are [handed over](crate::queries::handover) on the new one.

use std::future::ready;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use homing_congestion::Meter;
use homing_os::{clock, task};
use iroh::endpoint::{Connection, Path, PathEvent, PathEventStream, WeakConnectionHandle};
use tokio::time::sleep;

use super::readings::{has_left_relay, query_carriers};
use crate::doors::remote_of;
use crate::queries::handover;
use crate::shared::Shared;

/// How long a relay may take to answer. Handing over sooner would repeat what is only on its way.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// The checks that follow a change of path. They span several keep-alives, each another chance.
const CHECKS_MAX: u8 = 40;

/// Looks at the relayed path after each change of path, until the connection closes.
///
/// This needs a task of its own, because the peer's task pauses while the node is overloaded.
pub(super) fn watch(shared: &Arc<Shared>, connection: &Connection) {
    let rescue = Rescue { shared: Arc::downgrade(shared), connection: connection.weak_handle() };
    shared.detours.tasks.spawn(rescue.follow(connection.path_events()));
}

struct Rescue {
    shared: Weak<Shared>,
    /// Weak, because a connection closes when its users have dropped it.
    connection: WeakConnectionHandle,
}

impl Rescue {
    async fn follow(self, events: PathEventStream) {
        let mut changes = events.filter(|event| {
            ready(matches!(event, PathEvent::Selected { .. } | PathEvent::Lagged { .. }))
        });
        let mut is_open = changes.next().await.is_some();
        while is_open {
            let change = tokio::select! {
                change = changes.next() => change,
                _ = self.run() => changes.next().await,
            };
            is_open = change.is_some();
        }
    }

    /// Runs until the relayed path is answered, or in use again.
    async fn run(&self) -> Option<()> {
        for _ in 0..CHECKS_MAX {
            // The first check cannot wait. If the keys have changed during an outage, the peer
            // forgets the old ones within a few round trips (RFC 9001 §6.5).
            let meter = self.check()?;
            sleep(SILENCE_MAX).await;
            meter.silent_for(clock::instant())?;
        }
        Some(())
    }

    /// Hands over what is overdue, and returns the relayed path's meter unless that path is in use.
    fn check(&self) -> Option<Meter> {
        let connection = self.connection.upgrade().filter(has_left_relay)?;
        let path = connection.paths().iter().find(Path::is_relay)?.id();
        let meter = Meter::of(connection.congestion_state(path)?)?;
        let overdue = take_overdue(clock::instant(), &meter, || self.carrier(&connection));
        if let Some((carrier, packets)) = overdue {
            task::spawn(handover::send(carrier, packets));
        }
        Some(meter)
    }

    /// Prefers the stranded connection itself. A link takes no queries, so it needs another.
    fn carrier(&self, stranded: &Connection) -> Option<Connection> {
        let usable = query_carriers(&*self.shared.upgrade()?, remote_of(stranded)).into_iter();
        usable.max_by_key(|it| it.stable_id() == stranded.stable_id())
    }
}

/// Takes the last packets of a silent path if they have a carrier, and makes room for the next one.
fn take_overdue<C>(
    now: Instant,
    meter: &Meter,
    carrier: impl FnOnce() -> Option<C>,
) -> Option<(C, Vec<Vec<u8>>)> {
    meter.silent_for(now).filter(|time| *time >= SILENCE_MAX)?;
    // A full window would hold the keep-alive back. Any more room would strand more data.
    if !meter.has_room_for_probe() {
        meter.allow_probe();
    }
    let carrier = carrier()?;
    let packets = meter.take_last_packets();
    (!packets.is_empty()).then_some((carrier, packets))
}

#[cfg(test)]
mod tests {
    use homing_congestion::{Congestion, last_packets};
    use noq::congestion::Controller;

    use super::*;

    fn send(path: &mut dyn Controller, now: Instant, number: u8) {
        last_packets::on_encrypted(number.into(), &[], &[number; 1_200], &[]);
        path.on_packet_sent(now, 1_200, number.into());
    }

    /// Returns a path with sixty unanswered packets, which is more than its window.
    fn full_path(now: Instant) -> (Box<dyn Controller>, Meter) {
        let mut path = Congestion::Auto.factory().build(now, 1_200);
        (0..60).for_each(|number| send(&mut *path, now, number));
        let meter = Meter::of(path.clone_box()).unwrap();
        (path, meter)
    }

    /// Returns the numbers of the packets that are handed over.
    fn check(now: Instant, meter: &Meter) -> Option<Vec<u8>> {
        let ((), packets) = take_overdue(now, meter, || Some(()))?;
        Some(packets.iter().map(|packet| packet[0]).collect())
    }

    #[test]
    fn packets_are_handed_over_once_when_they_are_overdue_and_have_a_carrier() {
        let start = clock::instant();
        let due = start + SILENCE_MAX;
        let (mut path, meter) = full_path(start);
        assert_eq!(check(start + SILENCE_MAX / 2, &meter), None);
        assert_eq!(take_overdue(due, &meter, || None::<()>), None);
        assert_eq!(check(due, &meter), Some(vec![57, 58, 59]));
        assert_eq!(check(due, &meter), None);
        send(&mut *path, due, 60);
        assert_eq!(check(due, &meter), Some(vec![60]));
    }

    #[test]
    fn a_dead_path_has_room_for_one_packet_however_often_it_is_checked() {
        let start = clock::instant();
        let due = start + SILENCE_MAX;
        let (mut path, meter) = full_path(start);
        for in_flight in 60..63 {
            for _ in 0..CHECKS_MAX {
                check(due, &meter);
                assert_eq!(path.window() / 1_200, u64::from(in_flight) + 1);
            }
            send(&mut *path, due, in_flight);
        }
    }

    #[test]
    fn the_task_is_small_enough_for_each_connection_of_a_hub() {
        fn size<F>(_: fn(Rescue, PathEventStream) -> F) -> usize {
            size_of::<F>()
        }
        let bytes = size(Rescue::follow);
        assert!(bytes <= 1_024, "{bytes} bytes");
    }
}
