//! Feeds bytes to a lane's parsers, for tests and for the fuzz target `lane_frames`.

use homing_base::cbor;

use super::flow::Flow;
use super::records::Cipher;
use super::wire::{Kind, Offer};

/// Reads `bytes` as an offer, and as the frames of a peer that has been sent a record.
///
/// # Panics
/// If an offer changes when it is encoded again, or a record opens without its key.
pub fn read_lane(mut bytes: &[u8]) {
    if let Some(offer) = Offer::decode(bytes) {
        assert_eq!(Offer::decode(&cbor::encode(&offer)), Some(offer));
    }
    let mut flow = Flow::new(Cipher::new(&[1; 32]), Cipher::new(&[2; 32]));
    flow.start(0);
    flow.write("hello".into());
    flow.on_sent(20);
    while let Some(rest) = feed_frame(&mut flow, bytes) {
        assert!(!matches!(flow.read(), Ok(Some(_))));
        flow.frames();
        bytes = rest;
    }
}

/// Gives `flow` the first frame, and returns the rest unless that frame is invalid.
pub(super) fn feed_frame<'a>(flow: &mut Flow, bytes: &'a [u8]) -> Option<&'a [u8]> {
    let (frame, rest) = bytes.split_first_chunk()?;
    let (kind, number) = Kind::parse(*frame)?;
    let (data, rest) = rest.split_at_checked(kind.data_bytes(number)?)?;
    flow.on_frame(kind, number, data).ok().map(|()| rest)
}
