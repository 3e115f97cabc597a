//! Runs two ends of a lane against a TCP connection that breaks, stalls and changes bytes.

use std::collections::VecDeque;

use bao_tree::blake3;
use bytes::BytesMut;
use data_encoding::HEXLOWER;
use homing_types::cbor;

use super::flow::{Flow, Turn};
use super::fuzzing::feed_frame;
use super::limits::{IDLE, RECORD_BYTES_MAX, STALL, TICK, WINDOW_BYTES};
use super::records::{Cipher, Invalid};
use super::wire::{Kind, Offer};
use crate::stream::Header;

/// One end, with what it has sent that is still on the way.
struct End {
    flow: Flow,
    tcp: VecDeque<u8>,
    quic: Vec<u8>,
    written: Vec<u8>,
    read: Vec<u8>,
}

fn pair() -> [End; 2] {
    [(1, 2), (2, 1)].map(|(ours, theirs)| {
        let mut flow = Flow::new(Cipher::new(&[ours; 32]), Cipher::new(&[theirs; 32]));
        flow.start(0);
        let (tcp, quic, written, read) = Default::default();
        End { flow, tcp, quic, written, read }
    })
}

impl End {
    fn write(&mut self, bytes: &[u8]) {
        if self.flow.turn() == Turn::Lane {
            self.written.extend(bytes);
            self.flow.write(bytes.into());
        }
    }

    fn send(&mut self, max: usize) {
        if self.flow.uses_tcp() {
            let before = self.tcp.len();
            self.tcp.extend(self.flow.unsent().flatten().take(max));
            self.flow.on_sent(self.tcp.len() - before);
        }
    }

    fn receive(&mut self, tcp: &mut VecDeque<u8>, max: usize) {
        if !self.flow.is_next(0) {
            return;
        }
        if let Some(body) = self.flow.read().unwrap() {
            self.read.extend(body);
        } else if self.flow.uses_tcp() {
            let (inbox, wanted) = self.flow.space();
            inbox.extend(tcp.drain(..wanted.min(max).min(tcp.len())));
        }
    }

    /// Delivers one frame.
    fn tell(&mut self, other: &mut Self) {
        self.quic.extend(self.flow.frames());
        if !self.quic.is_empty() {
            self.quic = feed_frame(&mut other.flow, &self.quic).unwrap().to_vec();
        }
    }
}

#[test]
fn every_byte_arrives_once_whatever_happens_to_tcp() {
    let mut fallbacks = 0;
    for seed in 0..=u8::MAX {
        let mut random = blake3::Hasher::new().update(&[seed]).finalize_xof();
        let ([mut a, mut b], mut is_cut) = (pair(), false);
        for step in 0.. {
            assert!(step < 20_000, "seed {seed} is stuck");
            let mut dice = [0; 64];
            random.fill(&mut dice);
            let (end, other) = if dice[0] < 128 { (&mut a, &mut b) } else { (&mut b, &mut a) };
            let size = usize::from(dice[1]);
            if is_cut {
                other.tcp.clear();
            }
            match dice[2] {
                0 if seed % 4 == 1 => is_cut = true,
                0 if seed % 4 == 2 => end.flow.leave_tcp(super::reasons::Fallback::Closed),
                0..8 if seed % 4 == 3 && size / 8 < end.tcp.len() => end.tcp[size / 8] ^= 1,
                0..16 => _ = end.flow.tick(!other.tcp.is_empty(), STALL),
                16..48 if step < 400 => end.write(&dice[size % 64..]),
                16..48 => end.flow.end(),
                48..112 => end.send(size),
                112..192 => end.receive(&mut other.tcp, size),
                _ => end.tell(other),
            }
            if a.flow.is_done() && b.flow.is_done() {
                break;
            }
        }
        assert_eq!((a.read, b.read), (b.written, a.written), "seed {seed}");
        fallbacks += u32::from(a.flow.has_failed);
    }
    assert!((50..200).contains(&fallbacks), "{fallbacks} of the runs fell back to QUIC");
}

#[test]
fn a_paused_reader_keeps_its_lane_and_holds_up_the_writer() {
    let [mut a, mut b] = pair();
    for _ in 0..2 * IDLE.as_millis() / TICK.as_millis() {
        a.write(&vec![0; RECORD_BYTES_MAX]);
        a.flow.tick(false, STALL);
        a.tell(&mut b);
        assert!(!b.flow.tick(true, STALL).is_behind);
    }
    assert!(a.flow.uses_tcp() && b.flow.uses_tcp());
    assert_eq!(a.written.len() as u64, WINDOW_BYTES);
}

#[test]
fn an_idle_lane_ends_without_a_failure() {
    let [mut a, mut b] = pair();
    for _ in 0..IDLE.as_millis() / TICK.as_millis() + 4 {
        a.flow.tick(false, STALL);
        a.tell(&mut b);
        b.tell(&mut a);
    }
    assert!([a, b].iter().all(|end| end.flow.is_done() && !end.flow.has_failed));
}

#[test]
fn frames_about_bytes_that_were_never_sent_are_refused() {
    let [mut a, _] = pair();
    for kind in [Kind::Ack, Kind::Resume, Kind::Data] {
        assert_eq!(a.flow.on_frame(kind, 1, &[]), Err(Invalid), "{kind:?}");
    }
}

#[test]
fn a_repeated_record_is_refused() {
    let [mut sealer, mut opener] = [[1; 32]; 2].map(|secret| Cipher::new(&secret));
    let record = BytesMut::from(&sealer.seal("pay".into()).parts().concat()[..]);
    assert_eq!(opener.open(record.clone()), Ok("pay".into()));
    assert_eq!(opener.open(record), Err(Invalid));
}

/// TLS ends a connection at its first invalid record (RFC 8446 §5.2).
#[test]
fn a_forger_has_one_attempt() {
    let [mut a, mut b] = pair();
    a.write(b"pay");
    let genuine: Vec<u8> = a.flow.unsent().flatten().copied().collect();
    let mut forged = genuine.clone();
    forged[4] ^= 1;
    b.flow.space().0.extend(forged.iter().chain(&genuine));
    assert_eq!([b.flow.read(), b.flow.read()], [Ok(None), Ok(None)]);
    assert!(!b.flow.uses_tcp());
}

/// The spec's token and records were computed with Python's `cryptography`.
#[test]
fn the_examples_of_the_spec_hold() {
    let spec = include_str!("../../../../spec/27-lanes.md");
    let offer = cbor::encode(&Offer { stream: 4, addresses: Vec::new() });
    assert!(Header::decode(&offer).is_err(), "an offer must not pass for a header");
    let mut cipher = Cipher::new(&[1; 32]);
    let [first, second] = ["hello"; 2].map(|text| cipher.seal(text.into()).parts().concat());
    for bytes in [offer, cipher.token().into(), first, second] {
        let quoted = format!("`{}`", HEXLOWER.encode(&bytes));
        assert!(spec.contains(&quoted), "{quoted}");
    }
}
