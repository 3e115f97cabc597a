//! Bindings for the anchor contract: calls, events and bytecode.

use alloy_primitives::{Address, B256, Bytes, U256, hex};
use alloy_sol_types::{SolCall, SolEvent};
use serde::Deserialize;

use crate::journal::Subject;
use crate::{Point, Update};

mod source {
    #![allow(missing_docs, unreachable_pub, clippy::all)]
    alloy_sol_types::sol!("../../contracts/HomingAnchor.sol");
}
use source::HomingAnchor;

const COMPILED: &str = include_str!("../../../../contracts/HomingAnchor.json");

/// Encodes a call that anchors a checkpoint.
pub(crate) fn anchor_call(origin: B256, point: &Point) -> Bytes {
    HomingAnchor::anchorCall { origin, size: point.size, root: point.root.into() }
        .abi_encode()
        .into()
}

/// Encodes a call that anchors `updates`, numbered from `first`.
pub(crate) fn update_call(origin: B256, first: u64, updates: &[Update]) -> Bytes {
    let updates = updates.iter().map(|u| HomingAnchor::Update {
        previous: u.previous.into(),
        current: u.current.into(),
        time: U256::from(u.time_ms),
        signatureR: B256::from_slice(&u.signature[..32]),
        signatureS: B256::from_slice(&u.signature[32..]),
    });
    HomingAnchor::updateCall { origin, first, updates: updates.collect() }.abi_encode().into()
}

/// Encodes the query for the latest checkpoint.
pub(crate) fn tip_call(owner: Address, origin: B256) -> Bytes {
    HomingAnchor::tipCall { owner, origin }.abi_encode().into()
}

/// Decodes the size and the first 24 bytes of the root.
pub(crate) fn tip_answer(bytes: &[u8]) -> Option<(u64, [u8; 24])> {
    let tip = HomingAnchor::tipCall::abi_decode_returns(bytes).ok()?;
    Some((tip.size, tip.rootStart.0))
}

/// Returns the signature hashes of both events.
pub(crate) fn event_topics() -> [B256; 2] {
    [HomingAnchor::Checkpoint::SIGNATURE_HASH, HomingAnchor::Updated::SIGNATURE_HASH]
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContractEvent {
    pub(crate) owner: Address,
    pub(crate) origin: B256,
    pub(crate) subject: Subject,
    /// The contents of an `Updated` event.
    pub(crate) update: Option<Update>,
}

/// Decodes a contract event, or returns `None` for an unknown one.
pub(crate) fn decode_event(topics: &[B256], data: &[u8]) -> Option<ContractEvent> {
    let topics = || topics.iter().copied();
    if let Ok(event) = HomingAnchor::Checkpoint::decode_raw_log(topics(), data) {
        let point = Point { size: event.size, root: event.root.0 };
        let subject = Subject::Point(point);
        return Some(ContractEvent {
            owner: event.owner,
            origin: event.origin,
            subject,
            update: None,
        });
    }
    let event = HomingAnchor::Updated::decode_raw_log(topics(), data).ok()?;
    let signature = [event.signatureR.0, event.signatureS.0].concat();
    let update = Update {
        previous: event.previous.0,
        current: event.current.0,
        time_ms: event.time,
        signature: signature.try_into().expect("32 + 32 = 64"),
    };
    let subject = Subject::Updates { first: event.index, last: event.index };
    Some(ContractEvent { owner: event.owner, origin: event.origin, subject, update: Some(update) })
}

#[derive(Deserialize)]
struct Compiled {
    bytecode: String,
    deployed: String,
}

fn compiled() -> Compiled {
    serde_json::from_str(COMPILED).expect("the compiled contract is part of this program")
}

/// Returns the bytecode that deploys the contract.
#[must_use]
pub fn creation_code() -> Bytes {
    Bytes::from(hex::decode(compiled().bytecode).expect("hexadecimal"))
}

/// Returns the contract's runtime bytecode.
#[must_use]
pub fn deployed_code() -> Bytes {
    Bytes::from(hex::decode(compiled().deployed).expect("hexadecimal"))
}
