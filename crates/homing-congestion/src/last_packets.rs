//! Keeps copies of the last packets of a path, so that they can reach the peer another way.
//!
//! Only the packet keys see a packet's bytes, and only the congestion controller knows its path.
//! QUIC calls them one after the other on one thread, so the copy waits in that thread.
//!
//! Every packet is copied, because a path is found dead only after its last ones have filled the
//! window. A busy path reuses its buffers. An idle one frees them, since a hub has thousands.

use std::cell::RefCell;
use std::collections::VecDeque;

/// Once three later packets are acknowledged, a packet is lost at once (RFC 9002 §6.1.1).
const PACKETS_MAX: usize = 3;
/// The bits of a header's first byte that give the length of its packet number (RFC 9000 §17.3.1).
const NUMBER_LENGTH_BITS: u8 = 0b11;

thread_local! {
    static NEWEST: RefCell<Packet> = RefCell::default();
}

#[derive(Debug, Default)]
struct Packet {
    number: u64,
    header_length: usize,
    bytes: Vec<u8>,
}

/// Notes the packet that this thread has just encrypted.
pub fn on_encrypted(number: u64, header: &[u8], payload: &[u8], tag: &[u8]) {
    NEWEST.with_borrow_mut(|packet| {
        packet.number = number;
        packet.header_length = header.len();
        packet.bytes.clear();
        packet.bytes.reserve_exact(header.len() + payload.len() + tag.len());
        for part in [header, payload, tag] {
            packet.bytes.extend_from_slice(part);
        }
    });
}

/// Notes how that packet's first byte and number look after header protection (RFC 9001 §5.4).
pub fn on_header_protected(first: u8, number: &[u8]) {
    NEWEST.with_borrow_mut(|packet| {
        let length = std::mem::take(&mut packet.header_length);
        let Some([plain_first, rest @ ..]) = packet.bytes.get_mut(..length) else { return };
        let number_length = usize::from(*plain_first & NUMBER_LENGTH_BITS) + 1;
        let start = rest.len().saturating_sub(number_length);
        *plain_first = first;
        for (plain, protected) in rest[start..].iter_mut().zip(number) {
            *plain = *protected;
        }
    });
}

/// The last packets of one path, as they were sent.
#[derive(Debug, Default)]
pub(crate) struct LastPackets(VecDeque<Vec<u8>>);

impl LastPackets {
    pub(crate) fn on_sent(&mut self, length: usize, number: u64) {
        NEWEST.with_borrow_mut(|packet| {
            // The keys of some endpoints note nothing, so this may be another connection's packet.
            if packet.number != number || packet.bytes.len() != length {
                return;
            }
            let oldest = if self.0.len() == PACKETS_MAX { self.0.pop_front() } else { None };
            self.0.push_back(std::mem::replace(&mut packet.bytes, oldest.unwrap_or_default()));
            packet.bytes.clear();
        });
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    pub(crate) fn take(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.0).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_three_packets_are_kept_as_they_were_sent() {
        let mut packets = LastPackets::default();
        for number in 1..=5 {
            on_encrypted(number.into(), &[0x41, 7, 0, number], &[number; 2], &[9]);
            on_header_protected(0x5e, &[0xaa, 0xbb, number, number]);
            packets.on_sent(7, number.into());
        }
        assert_eq!(packets.take(), [3, 4, 5].map(|it| [0x5e, 7, 0xaa, 0xbb, it, it, 9]));
    }

    #[test]
    fn a_packet_that_was_not_noted_is_not_kept() {
        let mut packets = LastPackets::default();
        on_encrypted(1, &[0x40, 1], &[2], &[3]);
        packets.on_sent(4, 2);
        packets.on_sent(5, 1);
        assert!(packets.take().is_empty());
    }
}
