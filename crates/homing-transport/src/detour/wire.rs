//! The frames of a detour, each of which is one packet to a relay (`spec/28-detours.md`).

use std::time::Duration;

use crate::choice::PathFault;

/// Full packets of this number fit into the 64 KiB that a relay takes at once.
pub(super) const PACKETS_PER_FRAME_MAX: usize = 32;
/// Tells a frame from a QUIC packet, whose bytes are random here.
const MAGIC: &[u8; 8] = b"\0HDETOUR";
/// The kinds of [`Signal::Stay`].
const FAULTS: [(u8, PathFault); 3] =
    [(3, PathFault::Silent), (4, PathFault::Lossy), (5, PathFault::Slow)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Frame<'a> {
    /// QUIC packets of `stride` bytes each, of which the last may be shorter.
    Packets {
        stride: u16,
        bytes: &'a [u8],
    },
    Signal(Signal),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Ask(u64),
    /// Repeats the number of a question.
    Answer(u64),
    Stay(PathFault, Duration),
}

impl<'a> Frame<'a> {
    pub(crate) fn decode(packet: &'a [u8]) -> Option<Self> {
        let (kind, rest) = packet.strip_prefix(MAGIC)?.split_first()?;
        let (number, bytes) = rest.split_first_chunk()?;
        let number = u64::from_be_bytes(*number);
        Some(match kind {
            0 => {
                let stride = u16::try_from(number).ok().filter(|stride| *stride > 0)?;
                // Each packet can cost a system call.
                let is_small = bytes.len() <= usize::from(stride) * PACKETS_PER_FRAME_MAX;
                is_small.then_some(Self::Packets { stride, bytes })?
            }
            1 => Self::Signal(Signal::Ask(number)),
            2 => Self::Signal(Signal::Answer(number)),
            _ => {
                let (_, fault) = FAULTS.into_iter().find(|(known, _)| known == kind)?;
                Self::Signal(Signal::Stay(fault, Duration::from_millis(number)))
            }
        })
    }

    pub(crate) fn encode(self) -> Vec<u8> {
        let frame = |kind: u8, number: u64, bytes: &[u8]| {
            [&MAGIC[..], &[kind], &number.to_be_bytes(), bytes].concat()
        };
        match self {
            Self::Packets { stride, bytes } => frame(0, stride.into(), bytes),
            Self::Signal(Signal::Ask(number)) => frame(1, number, &[]),
            Self::Signal(Signal::Answer(number)) => frame(2, number, &[]),
            Self::Signal(Signal::Stay(fault, length)) => {
                let known = FAULTS.into_iter().find(|(_, known)| *known == fault);
                frame(known.expect("every fault is listed").0, length.as_millis() as u64, &[])
            }
        }
    }
}

/// Reads `bytes` as a frame, for the fuzz target `detour_frame`.
///
/// # Panics
/// If a frame changes when it is encoded again.
pub fn read_detour_frame(bytes: &[u8]) {
    if let Some(frame) = Frame::decode(bytes) {
        assert!(bytes.starts_with(&frame.encode()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_frames_are_pinned() {
        let stay = Signal::Stay(PathFault::Slow, Duration::from_secs(8));
        for (frame, hex) in [
            (
                Frame::Packets { stride: 2, bytes: b"abc" },
                "00484445544f5552000000000000000002616263",
            ),
            (Frame::Signal(Signal::Ask(7)), "00484445544f5552010000000000000007"),
            (Frame::Signal(Signal::Answer(7)), "00484445544f5552020000000000000007"),
            (Frame::Signal(stay), "00484445544f5552050000000000001f40"),
        ] {
            assert_eq!(data_encoding::HEXLOWER.encode(&frame.encode()), hex);
            assert_eq!(Frame::decode(&frame.encode()), Some(frame));
        }
    }

    #[test]
    fn a_frame_with_too_many_packets_is_refused() {
        assert_eq!(Frame::decode(&Frame::Packets { stride: 0, bytes: &[] }.encode()), None);
        assert_eq!(Frame::decode(&Frame::Packets { stride: 1, bytes: &[0; 33] }.encode()), None);
    }
}
