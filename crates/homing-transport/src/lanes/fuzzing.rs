//! Feeds bytes to a lane's parsers, for tests and for the fuzz target `lane_frames`.
//!
//! The functions are `#[inline]`, so that only a program that calls them generates their code.

use bytes::BytesMut;
use homing_types::cbor;

use super::flow::{Flow, Turn};
use super::limits::STALL;
use super::records::Cipher;
use super::wire::{Kind, Offer};
use crate::queries::wire::Query;
use crate::windows::control::Header;

/// Reads `bytes` as an offer, a query, a stripe's header, and as the frames of a peer that has been
/// sent a record.
///
/// Between frames, a letter and a size stand for a local event or for bytes that arrive.
///
/// # Panics
/// If an offer changes when it is encoded again, or anything is read but the peer's next record.
#[inline]
pub fn read_lane(mut bytes: &[u8]) {
    if let Some(offer) = Offer::decode(bytes) {
        assert_eq!(Offer::decode(&cbor::encode(&offer)), Some(offer));
    }
    if let Some(query) = Query::decode(bytes) {
        assert_eq!(Query::decode(&cbor::encode(&query)), Some(query));
    }
    if let Some(header) = Header::decode(bytes) {
        assert_eq!(Header::decode(&cbor::encode(&header)), Some(header));
    }

    let mut flow = Flow::new(Cipher::new(&[1; 32]), Cipher::new(&[2; 32]));
    flow.start(0);
    flow.write("hello".into());
    flow.on_sent(20);

    // The peer seals with the key that `flow` opens with, so these are the only valid records.
    let mut peer = Cipher::new(&[2; 32]);
    let texts = ["one", "two", "three"];
    let records = texts.map(|text| peer.seal(text.into()).parts().concat());
    let mut expected = texts.into_iter();

    while let Some(rest) =
        feed_event(&mut flow, bytes, &records).or_else(|| feed_frame(&mut flow, bytes))
    {
        if let Ok(Some(body)) = flow.read() {
            assert_eq!(Some(&body[..]), expected.next().map(str::as_bytes));
        }
        flow.frames();
        bytes = rest;
    }
}

/// Makes the first event happen, and returns the rest unless there is none that can happen now.
#[inline]
fn feed_event<'a>(flow: &mut Flow, bytes: &'a [u8], records: &[Vec<u8>]) -> Option<&'a [u8]> {
    let (&[event, size], mut rest) = bytes.split_first_chunk()?;
    let size = usize::from(size);
    let record = &records[size % records.len()];
    match event {
        b'a' => flow.abandon(),
        b'c' => flow.close(),
        b'e' => flow.end(),
        b'j' if flow.uses_tcp() => flow.space().0.extend_from_slice(rest.split_off(..size)?),
        b'r' if flow.uses_tcp() => flow.space().0.extend_from_slice(record),
        b'r' => flow.on_frame(Kind::Data, record.len() as u64, record).ok()?,
        b's' if flow.uses_tcp() => flow.on_sent(flow.unsent().flatten().take(size).count()),
        b't' => _ = flow.tick(size % 2 == 1, STALL),
        b'w' if flow.turn() == Turn::Lane => flow.write(BytesMut::zeroed(size + 1)),
        _ => return None,
    }
    Some(rest)
}

/// Gives `flow` the first frame, and returns the rest unless that frame is invalid.
#[inline]
pub(super) fn feed_frame<'a>(flow: &mut Flow, bytes: &'a [u8]) -> Option<&'a [u8]> {
    let (frame, rest) = bytes.split_first_chunk()?;
    let (kind, number) = Kind::parse(*frame)?;
    let (data, rest) = rest.split_at_checked(kind.data_bytes(number)?)?;
    flow.on_frame(kind, number, data).ok().map(|()| rest)
}
