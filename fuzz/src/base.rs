//! Fuzz targets for homing-types.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use homing_types::cbor::check_deterministic;
use homing_types::fleet::{Ledger, Membership, Notice, Selector, Token};
use homing_types::pointer::{Pointer, PointerKey};
use homing_types::sign1::{self, Domain};
use homing_types::time::{Timestamp, parse_duration};
use homing_types::{
    Address, IdentityKey, IpnsName, IpnsRecord, Name, NodeId, Reference, RelayRef, Service, Ticket,
    UnverifiedRecord, UnverifiedStatement, Wall, identity,
};
use homing_types::{Certificate, Generation, Mono, Now, RecordError, RootKey, StatementError};

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[
    ("record_parse", record_parse),
    ("statement_parse", statement_parse),
    ("key_certificate", key_certificate),
    ("fleet_parse", fleet_parse),
    ("address_parse", address_parse),
    ("name_parse", name_parse),
    ("time_parse", time_parse),
    ("identity_json", identity_json),
    ("ticket_parse", ticket_parse),
    ("pointer_parse", pointer_parse),
    ("relay_ref", relay_ref),
    ("ipns_record", ipns_record),
    ("reference_parse", reference_parse),
];

/// Checks that only a fleet's own key is accepted by an empty ledger, and that text forms round-trip.
pub fn fleet_parse(data: &[u8]) {
    if let Ok(notice) = Notice::parse(data) {
        let by_fleet = notice.signer() == notice.fleet().0;
        assert!(Ledger::restore(vec![notice]).is_err() || by_fleet);
    }
    if let Ok(membership) = Membership::parse(data) {
        let invitation = membership.invitation();
        assert!(membership.until <= invitation.expires && membership.tags == invitation.tags);
    }
    let text = String::from_utf8_lossy(data);
    if let Ok(printed) = text.parse::<Token>().map(|token| token.to_string()) {
        assert_eq!(printed.parse::<Token>().map(|token| token.to_string()), Ok(printed));
    }
    if let Ok(selector) = text.parse::<Selector>() {
        assert_eq!(selector.to_string().parse(), Ok(selector));
    }
}

/// Parses the input both as a key certificate and as a payload signed by a root.
pub fn key_certificate(data: &[u8]) {
    let root = IdentityKey::from_seed([1; 32]);
    for bytes in [data.to_vec(), sign1::sign_with_aad(&root, b"homing key certificate v1", data)] {
        let Ok(certificate) = Certificate::verify(&bytes) else { continue };
        let generation = certificate.generation();
        assert!(Generation::ROOT < generation && certificate.epoch() <= generation);
        assert_eq!(certificate.is_retirement(), generation == Generation::RETIRED);
    }
}

/// Parses the input both as a signed record and as a payload signed by an attacker.
pub fn record_parse(data: &[u8]) {
    let attacker = IdentityKey::from_seed([1; 32]);
    for bytes in [data.to_vec(), sign1::sign(&attacker, Domain::AgentRecord, data)] {
        let Ok(record) = UnverifiedRecord::parse(&bytes) else { continue };
        check_deterministic(&bytes).expect("what was parsed is deterministic");
        match record.verify_signature() {
            Ok(record) => {
                assert_eq!(record.bytes(), bytes);
                assert_eq!(record.node_id(), record.public_key.node_id());
                assert!(record.precedence(&record).is_eq() && !record.equivocates(&record));
                let now = Now { mono: Mono(0), wall: record.issued };
                if record.certificate().is_none_or(|key| key.issued() <= now.wall) {
                    record.check_lifetime(now).expect("a record is valid when it is issued");
                }
            }
            Err(RecordError::Signature { .. }) => {}
            Err(error) => panic!("only the signature is left to check: {error}"),
        }
    }
}

/// Checks that accepted durations and timestamps survive a round trip.
pub fn time_parse(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Ok(duration) = parse_duration(&text) {
        assert_eq!(parse_duration(&format!("{duration:?}")), Ok(duration));
    }
    if let Ok(Timestamp { wall, .. }) = text.parse() {
        assert_eq!(wall.to_string().parse(), Ok(wall));
    }
}

/// Checks that accepted IPNS records survive a round trip.
pub fn ipns_record(data: &[u8]) {
    let key = IdentityKey::from_seed([7; 32]);
    let name = IpnsName::of(key.public());
    if let Ok(record) = IpnsRecord::verify_expired(data, &name) {
        assert_eq!(record.bytes(), data);
        assert!(record.precedence(&record).is_eq() && record.signature().len() == 64);
        let _ = (record.ends(), record.value_text());
        // The content must verify after re-signing, unless it exceeds our limits.
        if let Ok(again) = (*record).clone().sign(&key) {
            let read = IpnsRecord::verify_expired(again.bytes(), &name).expect("our own record");
            assert_eq!(*read, *record);
        }
    }
}

/// Fuzzes the wire format of references.
pub fn reference_parse(data: &[u8]) {
    let late = Now { mono: Mono(0), wall: Wall(u64::MAX) };
    if let Ok(reference) = Reference::verify_expired(data, late) {
        assert_eq!(Reference::verify_expired(&reference.to_bytes(), late).as_ref(), Ok(&reference));
        assert!(reference.precedence(&reference).is_eq());
        let _ = (reference.point(), reference.signer(), reference.owner());
    }
}

/// Like [`record_parse`], for trust statements.
pub fn statement_parse(data: &[u8]) {
    let attacker = IdentityKey::from_seed([1; 32]);
    let late = Now { mono: Mono(0), wall: Wall(u64::MAX) };
    for bytes in [data.to_vec(), sign1::sign(&attacker, Domain::TrustStatement, data)] {
        let Ok(statement) = UnverifiedStatement::parse(&bytes) else { continue };
        check_deterministic(&bytes).expect("what was parsed is deterministic");
        match statement.verify(late) {
            Ok(statement) => {
                assert_eq!(statement.bytes(), bytes);
                let _ = (statement.consents(late), statement.scope().to_string());
                // Whatever a thief has signed, a later key must not put it into force.
                let now = Now { mono: Mono(0), wall: Wall(2) };
                let key = RootKey::from_seed([1; 32]).issue(now.wall, [2; 32], Default::default());
                let suspended = statement.suspended(now.wall, &key.expect("a first key"));
                assert!(!suspended.is_ok_and(|suspended| suspended.consents(now)));
            }
            Err(StatementError::Signature { .. }) => {}
            Err(error) => panic!("only the signature is left to check: {error}"),
        }
    }
}

/// Fuzzes the parsers for addresses, node IDs and times.
pub fn address_parse(data: &[u8]) {
    one_text_form::<Address>(data);
    one_text_form::<NodeId>(data);
    one_text_form::<Wall>(data);
}

/// Fuzzes the parsers for names and services.
pub fn name_parse(data: &[u8]) {
    one_text_form::<Name>(data);
    one_text_form::<Service>(data);
}

/// Checks that any parsed relay URL is also valid on the wire.
pub fn relay_ref(data: &[u8]) {
    if let Some(relay) = one_text_form::<RelayRef>(data) {
        assert!(relay.is_well_formed(), "{relay}");
        assert!(!relay.authority().is_empty());
    }
}

/// Checks that codes round-trip, and that a pointer which was read can be signed and read again.
pub fn pointer_parse(data: &[u8]) {
    one_text_form::<PointerKey>(data);
    let identity = IdentityKey::from_seed([3; 32]);
    let key = PointerKey::of(&identity);
    let verified = Pointer::verify(&key, data).map(|(pointer, _)| pointer);
    if let Some(pointer) = verified.or_else(|| Pointer::from_txt(data)) {
        assert_eq!(Pointer::verify(&key, &pointer.sign(&identity, 1)), Some((pointer, 1)));
    }
}

/// Fuzzes the ticket parser.
pub fn ticket_parse(data: &[u8]) {
    one_text_form::<Ticket>(data);
    one_text_form::<homing_types::ticket::ShareTicket>(data);
}

/// Checks that accepted identity files survive a round trip.
pub fn identity_json(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    if let Ok(key) = identity::from_json(text) {
        let again = identity::from_json(&identity::to_json(&key)).expect("own file");
        assert_eq!(again.to_secret_seed(), key.to_secret_seed());
    }
}

/// Checks that a parsed value prints as text that parses to the same value.
fn one_text_form<T>(data: &[u8]) -> Option<T>
where
    T: FromStr<Err: Debug> + Display + PartialEq + Debug,
{
    let value: T = std::str::from_utf8(data).ok()?.parse().ok()?;
    assert_eq!(value.to_string().parse::<T>().as_ref().ok(), Some(&value));
    Some(value)
}
