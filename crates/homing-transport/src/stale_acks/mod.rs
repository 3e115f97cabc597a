//! Keeps acknowledgements from before an outage out of the packets that follow it.
//!
//! noq 1.7 repeats the last acknowledgement of a path that has been left. If the first copy was
//! lost, the peer takes the whole outage for a round trip, and waits three times as long before it
//! sends that path's lost data again. Neither noq nor iroh has a setting for this, so [`keys`] turns
//! such a frame into padding before the packet is encrypted. To QUIC it is simply lost again.
//! [`backlog`] prevents the same after a pause of this process. See `docs/design/workarounds.md`.

mod backlog;
pub(crate) mod exemptions;
pub(crate) mod keys;

use std::time::Duration;

/// The age from which an acknowledgement is left out. A timely one is at most 25 ms old.
const AGE_MAX: Duration = Duration::from_millis(500);
/// The unit of a frame's delay, with the default exponent (RFC 9000 §18.2).
const DELAY_UNIT_MICROS: u64 = 8;

const PADDING: u8 = 0x00;
/// `PING`, `HANDSHAKE_DONE` and `IMMEDIATE_ACK`: all that noq writes before acknowledgements.
const WITHOUT_BODY: [u8; 3] = [0x01, 0x1e, 0x1f];
/// The frame types of draft-ietf-quic-multipath-21 §4.1.
const PATH_ACK: u8 = 0x3e;
const PATH_ACK_ECN: u8 = 0x3f;

/// Decides which acknowledgements are left out of one packet.
struct Rule<E> {
    /// The path on which the packet goes.
    path: u64,
    /// The time since the latest pause of this process.
    awake: Duration,
    /// Says whether the acknowledgement of a path is awaited, although it has this age.
    is_awaited: E,
}

impl<E: Fn(u64, Duration) -> bool> Rule<E> {
    /// Nothing exempts an acknowledgement that was due before a pause. The peer would take the pause
    /// for a round trip, and wait for minutes before it repeats the rest of that path's data. It can
    /// even look fresh, because QUIC's clock stands still in a suspend.
    fn is_stale(&self, path: u64, age: Duration) -> bool {
        // With full windows, both sides acknowledge only in their rare probes. They would wait for
        // each other for ever if a packet's own path were not exempt.
        let is_exempt = || path == self.path || (self.is_awaited)(path, age);
        age > self.awake || (age >= AGE_MAX && !is_exempt())
    }

    /// Overwrites the stale acknowledgements at the start of a packet.
    fn blank(&self, mut frames: &mut [u8]) {
        while let Some((length, is_left_out)) = self.measure(frames) {
            let (frame, rest) = frames.split_at_mut(length);
            if is_left_out {
                frame.fill(PADDING);
            }
            frames = rest;
        }
    }

    /// Returns the first frame's length and whether it is stale, or `None` after the acknowledgements.
    fn measure(&self, frames: &[u8]) -> Option<(usize, bool)> {
        let (kind, mut rest) = frames.split_first()?;
        let ecn_counts = match *kind {
            PATH_ACK => 0,
            PATH_ACK_ECN => 3,
            _ => return WITHOUT_BODY.contains(kind).then_some((1, false)),
        };
        let acknowledged_path = take_integer(&mut rest)?;
        let _largest = take_integer(&mut rest)?;
        let delay = take_integer(&mut rest)?;
        let further_ranges = take_integer(&mut rest)?;
        let _first_range = take_integer(&mut rest)?;
        for _ in 0..2 * further_ranges + ecn_counts {
            take_integer(&mut rest)?;
        }
        let age = Duration::from_micros(delay.saturating_mul(DELAY_UNIT_MICROS));
        Some((frames.len() - rest.len(), self.is_stale(acknowledged_path, age)))
    }
}

/// Reads a variable-length integer (RFC 9000 §16).
fn take_integer(bytes: &mut &[u8]) -> Option<u64> {
    let first = *bytes.first()?;
    let (integer, rest) = bytes.split_at_checked(1 << (first >> 6))?;
    *bytes = rest;
    Some(integer[1..].iter().fold(u64::from(first & 0x3f), |sum, it| (sum << 8) | u64::from(*it)))
}

/// The rule for a packet on `path`, in a process that has never been paused.
fn on_path(path: u64) -> Rule<impl Fn(u64, Duration) -> bool> {
    Rule { path, awake: Duration::MAX, is_awaited: |_, _| false }
}

/// Blanks `bytes` as the frames of a packet, for the fuzz target `stale_acks`.
///
/// # Panics
/// If anything changes but whole acknowledgements that become padding.
pub fn blank_stale_acks(bytes: &[u8]) {
    let mut blanked = bytes.to_vec();
    on_path(1).blank(&mut blanked);
    let mut checked = 0;
    while let Some(start) = (checked..bytes.len()).find(|at| bytes[*at] != blanked[*at]) {
        assert!([PATH_ACK, PATH_ACK_ECN].contains(&bytes[start]));
        let (length, is_left_out) =
            on_path(1).measure(&bytes[start..]).expect("only whole frames change");
        checked = start + length;
        assert!(is_left_out && blanked[start..checked].iter().all(|it| *it == PADDING));
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// It is 25 s old, and has two ranges.
    pub(super) const STALE: &[u8] =
        &[PATH_ACK_ECN, 0, 0x41, 0xb7, 0x80, 0x30, 0, 0, 1, 4, 2, 2, 9, 0, 0];
    const FRESH: &[u8] = &[PATH_ACK, 1, 7, 0x40, 0x80, 0, 3];
    const PING: &[u8] = &[0x01];
    /// The header of a frame whose data fills the packet.
    const STREAM: &[u8] = &[0x08, 4];

    #[test]
    fn only_a_stale_acknowledgement_becomes_padding() {
        let mut frames = [PING, FRESH, STALE, FRESH, STREAM, STALE].concat();
        on_path(1).blank(&mut frames);
        assert_eq!(frames, [PING, FRESH, &[PADDING; STALE.len()], FRESH, STREAM, STALE].concat());
    }

    #[test]
    fn a_late_acknowledgement_passes_for_an_exempt_path() {
        let mut frames = STALE.to_vec();
        on_path(0).blank(&mut frames);
        assert_eq!(frames, STALE);
    }

    #[test]
    fn an_acknowledgement_from_before_a_pause_is_stale_even_if_it_looks_fresh() {
        for (age, awake, is_awaited, expected) in [
            (35_000, 400, true, true),
            (25, 10, true, true),
            (25, 400, false, false),
            (2_000, 3_000, true, false),
        ] {
            let awake = Duration::from_millis(awake);
            let rule = Rule { path: 1, awake, is_awaited: |_, _| is_awaited };
            assert_eq!(rule.is_stale(0, Duration::from_millis(age)), expected, "{age} ms");
        }
    }

    #[test]
    fn an_incomplete_frame_is_left_alone() {
        assert!((0..STALE.len()).all(|length| on_path(1).measure(&STALE[..length]).is_none()));
    }

    proptest! {
        #[test]
        fn any_acknowledgements_are_blanked_whole_and_data_never(
            acknowledgements in vec(acknowledgement(), 0..5),
            data in vec(any::<u8>(), 0..40),
        ) {
            let mut frames = Vec::new();
            let mut expected = Vec::new();
            let stream = ([STREAM, &data].concat(), false);
            for (frame, is_stale) in acknowledgements.into_iter().chain([stream]) {
                expected.extend(frame.iter().map(|it| if is_stale { PADDING } else { *it }));
                frames.extend(frame);
            }
            blank_stale_acks(&frames);
            on_path(1).blank(&mut frames);
            prop_assert_eq!(frames, expected);
        }
    }

    /// Generates a frame, and whether it is stale on path 1.
    fn acknowledgement() -> impl Strategy<Value = (Vec<u8>, bool)> {
        let integer = (any::<u64>(), 2..64_u32).prop_map(|(bits, shift)| bits >> shift);
        let parts = (0..3_u64, any::<bool>(), any::<bool>(), 0..4_usize, vec(integer, 12));
        parts.prop_map(|(path, is_old, has_ecn, ranges, numbers)| {
            let delay = if is_old { numbers[0].max(62_500) } else { numbers[0] % 62_500 };
            let kind = if has_ecn { PATH_ACK_ECN } else { PATH_ACK };
            let head = [kind.into(), path, numbers[1], delay, ranges as u64];
            let tail = &numbers[2..3 + 2 * ranges + 3 * usize::from(has_ecn)];
            (encode(&[&head[..], tail].concat()), is_old && path != 1)
        })
    }

    fn encode(integers: &[u64]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for integer in integers {
            let size = (0..4_u64).find(|size| integer >> ((8_u64 << size) - 2) == 0).unwrap();
            let marked = integer | (size << ((8_u64 << size) - 2));
            bytes.extend(&marked.to_be_bytes()[8 - (1_usize << size)..]);
        }
        bytes
    }
}
