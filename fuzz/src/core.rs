//! Fuzz targets for homing-core.

use homing_core::Message;
use homing_core::availability::AvailabilityMessage;
use homing_core::fleets::wire::FleetMessage;
use homing_core::introductions::{IntroductionMessage, Welcome};
use homing_core::key_checks::KeyMessage;
use homing_core::message::EndpointProof;
use homing_core::messages::wire as mail;
use homing_core::ports::wire::{MESSAGE_BYTES_MAX, PortMessage};
use homing_core::references::wire as note;
use homing_core::session::frame::{self, Frames};
use homing_core::session::limits::{DETACHED_MAX, REPLAY_BYTES_MAX};
use homing_core::session::{Delivery, Session};
use homing_dht::wire;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[
    ("message_decode", message_decode),
    ("dht_message", dht_message),
    ("gossip_message", gossip_message),
    ("fleet_message", fleet_message),
    ("mail_message", mail_message),
    ("reference_note", reference_note),
    ("port_word", port_word),
    ("availability", availability),
    ("consistency_proof", consistency_proof),
    ("keeper_message", keeper_message),
    ("key_message", key_message),
    ("lan_note", lan_note),
    ("audit_mark", audit_mark),
    ("session_frames", session_frames),
];

/// Checks that a fleet message survives a round trip.
pub fn fleet_message(data: &[u8]) {
    if let Ok(message) = FleetMessage::decode(data) {
        assert_eq!(FleetMessage::decode(&message.encode()), Ok(message));
    }
}

/// Checks that a note for the local network is valid only for its receiver, and within its limits.
pub fn lan_note(data: &[u8]) {
    use homing_core::lan::{ADDRESSES_MAX, Note};
    let key = homing_types::IdentityKey::from_seed([1; 32]);
    let [receiver, other] = [2, 3].map(|n| homing_types::NodeId([n; 32]));
    assert!(Note::verify(data, receiver).is_none());
    if let Ok(note) = homing_types::cbor::decode::<Note>(data, 2_000) {
        let note = Note { from: key.public(), ..note };
        let signed = note.sign(&key, receiver);
        assert_eq!(Note::verify(&signed, receiver).is_some(), note.direct.len() <= ADDRESSES_MAX);
        assert!(Note::verify(&signed, other).is_none());
    }
}

/// Checks that a query about keys, or its reply, survives a round trip.
pub fn key_message(data: &[u8]) {
    if let Ok(message) = KeyMessage::decode(data) {
        assert_eq!(KeyMessage::decode(&message.encode()), Ok(message));
    }
}

/// Checks that mesh messages, introductions and endpoint proofs survive a round trip.
pub fn message_decode(data: &[u8]) {
    if let Ok(message) = Message::decode(data) {
        let bytes = message.encode();
        assert!(bytes.len() <= data.len(), "only unknown keys may be left out");
        assert_eq!(Message::decode(&bytes).as_ref(), Ok(&message));
    }
    if let Ok(message) = IntroductionMessage::decode(data) {
        assert_eq!(IntroductionMessage::decode(&message.encode()), Ok(message));
    }
    if let Ok(welcome) = homing_types::cbor::decode::<Welcome>(data, data.len()) {
        let bytes = homing_types::cbor::encode(&welcome);
        assert_eq!(homing_types::cbor::decode(&bytes, bytes.len()), Ok(welcome));
    }
    if let Ok(proof) = homing_types::cbor::decode::<EndpointProof>(data, 256) {
        let bytes = homing_types::cbor::encode(&proof);
        assert_eq!(homing_types::cbor::decode(&bytes, 256), Ok(proof));
    }
}

/// Checks that DHT messages survive a round trip.
pub fn dht_message(data: &[u8]) {
    if let Ok(message) = wire::decode(data) {
        let again = wire::decode(&wire::encode(&message));
        assert_eq!(again.as_ref(), Ok(&message));
    }
}

/// Checks the round trip and predicted length of gossip messages.
pub fn gossip_message(data: &[u8]) {
    if let Ok(message) = homing_gossip::wire::decode(data) {
        let bytes = homing_gossip::wire::encode(&message);
        assert_eq!(bytes.len(), message.wire_len::<homing_types::Record>());
        assert_eq!(homing_gossip::wire::decode(&bytes).as_ref(), Ok(&message));
    }
}

/// Checks that mail messages survive a round trip.
pub fn mail_message(data: &[u8]) {
    if let Ok(message) = mail::decode(data) {
        assert_eq!(mail::decode(&mail::encode(&message)).as_ref(), Ok(&message));
    }
}

/// Checks that reference messages survive a round trip.
pub fn reference_note(data: &[u8]) {
    if let Ok(note) = note::decode(data) {
        assert_eq!(note::decode(&note::encode(&note)).as_ref(), Ok(&note));
    }
}

/// Checks the round trip and size limit of port prediction messages.
pub fn port_word(data: &[u8]) {
    if let Ok(word) = PortMessage::decode(data) {
        let bytes = word.encode();
        assert!(bytes.len() <= data.len().min(MESSAGE_BYTES_MAX));
        assert_eq!(PortMessage::decode(&bytes).as_ref(), Ok(&word));
    }
}

/// Checks the round trip of what an agent says about the calls that it takes.
pub fn availability(data: &[u8]) {
    if let Ok(message) = AvailabilityMessage::decode(data) {
        assert_eq!(AvailabilityMessage::decode(&message.encode()).as_ref(), Ok(&message));
    }
}

/// Checks that session frames round-trip however they are split, and that a session receiving them
/// stays within its limits.
pub fn session_frames(data: &[u8]) {
    let Some((&piece, data)) = data.split_first() else { return };
    let (mut frames, mut again) = (Frames::default(), Vec::new());
    'all: for bytes in data.chunks(usize::from(piece) + 1) {
        frames.push(bytes);
        loop {
            match frames.poll_frame() {
                Ok(Some(frame)) => frame.write(&mut again),
                Ok(None) => break,
                Err(_) => break 'all,
            }
        }
    }
    assert!(data.starts_with(&again));

    let Some((open, rest)) = data.split_first_chunk() else { return };
    let Ok(open) = frame::read_open(open) else { return };
    let now = homing_types::Mono(0);
    let Ok(mut host) = Session::host(now, &open, DETACHED_MAX) else { return };
    host.accept(now, &open);
    let mut held = 0;
    for bytes in rest.chunks(usize::from(piece) + 1) {
        host.receive(now, bytes);
        while let Some(Delivery::Bytes(bytes)) = host.poll_delivery() {
            held += bytes.len();
        }
        let said = host.poll_transmit().map_or(0, |bytes| bytes.len());
        assert!(said <= 2 * REPLAY_BYTES_MAX && held <= rest.len());
    }
}

/// Checks that a parsed consistency proof prints as the same text.
pub fn consistency_proof(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(proof) = homing_core::audit::ConsistencyProof::parse(&text) {
        assert_eq!(proof.to_string(), text);
    }
}

/// Checks that a keeper's message survives a round trip, and verifies the evidence in it.
pub fn keeper_message(data: &[u8]) {
    use homing_core::audit::history::wire::{KeeperMessage, Reply};
    let Some(message) = KeeperMessage::decode(data) else { return };
    assert_eq!(KeeperMessage::decode(&message.encode()).as_ref(), Some(&message));
    if let KeeperMessage::Reply(_, Reply::Proof(evidence)) = message {
        let _ = evidence.latest(homing_types::IdentityKey::from_seed([7; 32]).node_id());
    }
}

/// Checks that the mark in a key event has exactly one wording.
pub fn audit_mark(data: &[u8]) {
    use homing_core::audit::{Fact, Hash, PURPOSE_LOG, entry::KeyEvent, history::Mark};
    let (event, digest) = (String::from_utf8_lossy(data).into_owned(), Some(Hash::empty()));
    let key = KeyEvent { event: event.clone(), purpose: PURPOSE_LOG.into(), key: None, digest };
    if let Some(mark) = Mark::of(&Fact::Key(key)) {
        assert!(matches!(mark.to_fact(), Fact::Key(again) if again.event == event));
    }
}
