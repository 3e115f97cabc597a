//! The fuzz target for the messages between a fleet's signer and a relay.

use homing_fleet::desk::wire::{Proof, Reply, Request};
use homing_types::cbor;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] = &[("fleet_desk", fleet_desk)];

/// Checks that requests and replies survive a round trip, and that no proof causes a panic.
pub fn fleet_desk(data: &[u8]) {
    if let Some(request) = Request::parse(data) {
        assert_eq!(Request::parse(&cbor::encode(&request)), Some(request));
    }
    if let Some(reply) = Reply::parse(data) {
        assert_eq!(Reply::parse(&cbor::encode(&reply)), Some(reply));
    }
    drop(Proof::parse(data));
}
