//! Bindings for the anchor contract: calls, events and bytecode.
//!
//! Every value is one 32-byte word of the Solidity ABI. The tests compare this file with bindings
//! generated from the contract's source, which keeps a Solidity parser out of the release build.

use alloy_primitives::{Address, B256, Bytes, hex, keccak256};
use serde::Deserialize;

use crate::journal::Subject;
use crate::{Point, Update};

const COMPILED: &str = include_str!("../../../../contracts/HomingAnchor.json");

/// Encodes a call that anchors a checkpoint.
pub(crate) fn anchor_call(origin: B256, point: &Point) -> Bytes {
    call("anchor(bytes32,uint64,bytes32)", [origin, to_word(point.size), point.root.into()])
}

/// Encodes a call that anchors `updates`, numbered from `first`.
pub(crate) fn update_call(origin: B256, first: u64, updates: &[Update]) -> Bytes {
    // The third argument is the offset of the array, which starts with its length.
    let head = [origin, to_word(first), to_word(3 * 32), to_word(updates.len() as u64)];
    let items = updates.iter().flat_map(|update| {
        let [r, s] = [&update.signature[..32], &update.signature[32..]].map(B256::from_slice);
        [update.previous.into(), update.current.into(), to_word(update.time_ms), r, s]
    });
    let signature = "update(bytes32,uint64,(bytes32,bytes32,uint256,bytes32,bytes32)[])";
    call(signature, head.into_iter().chain(items))
}

/// Encodes the query for the latest checkpoint.
pub(crate) fn tip_call(owner: Address, origin: B256) -> Bytes {
    call("tip(address,bytes32)", [owner.into_word(), origin])
}

/// Decodes the size and the first 24 bytes of the root.
pub(crate) fn tip_answer(bytes: &[u8]) -> Option<(u64, [u8; 24])> {
    let [size, root_start] = bytes.as_chunks().0.first_chunk()?;
    Some((from_word(size)?, *root_start.first_chunk()?))
}

/// Returns the signature hashes of both events.
pub(crate) fn event_topics() -> [B256; 2] {
    [
        keccak256("Checkpoint(address,bytes32,uint64,bytes32)"),
        keccak256("Updated(address,bytes32,uint64,bytes32,bytes32,uint64,bytes32,bytes32)"),
    ]
}

/// An event that the contract emitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContractEvent {
    pub(crate) owner: Address,
    pub(crate) origin: B256,
    pub(crate) subject: Subject,
    /// The contents of an `Updated` event.
    pub(crate) update: Option<Update>,
}

/// Decodes a contract event, or returns `None` for an unknown or malformed one.
#[must_use]
pub fn decode_event(topics: &[B256], data: &[u8]) -> Option<ContractEvent> {
    let [checkpoint, updated] = event_topics();
    let (&[event, owner, origin], indexed) = topics.split_first_chunk()?;
    let (subject, update) = match (indexed, data.as_chunks()) {
        ([], (&[size, root], [])) if event == checkpoint => {
            (Subject::Point(Point { size: from_word(&size)?, root }), None)
        }
        ([index], (&[previous, current, time, r, s], [])) if event == updated => {
            let index = from_word(index)?;
            let signature = [r, s].concat().try_into().ok()?;
            let update = Update { previous, current, time_ms: from_word(&time)?, signature };
            (Subject::Updates { first: index, last: index }, Some(update))
        }
        _ => return None,
    };
    Some(ContractEvent { owner: Address::from_word(owner), origin, subject, update })
}

fn call(signature: &str, arguments: impl IntoIterator<Item = B256>) -> Bytes {
    let selector = keccak256(signature).into_iter().take(4);
    selector.chain(arguments.into_iter().flatten()).collect()
}

fn to_word(number: u64) -> B256 {
    B256::left_padding_from(&number.to_be_bytes())
}

fn from_word(word: &[u8; 32]) -> Option<u64> {
    Some(u64::from_be_bytes(word.strip_prefix(&[0; 24])?.try_into().ok()?))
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

#[cfg(test)]
mod tests {
    use alloy_primitives::U256;
    use alloy_sol_types::{SolCall, SolEvent};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    mod generated {
        #![allow(missing_docs, unreachable_pub, clippy::all)]
        alloy_sol_types::sol!("../../contracts/HomingAnchor.sol");
    }
    use generated::HomingAnchor;

    fn update() -> impl Strategy<Value = Update> {
        any::<([u8; 32], [u8; 32], u64, [u8; 64])>().prop_map(
            |(previous, current, time_ms, signature)| Update {
                previous,
                current,
                time_ms,
                signature,
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 64,
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn calls_match_the_generated_bindings(
            (owner, origin, size, root) in any::<([u8; 20], [u8; 32], u64, [u8; 32])>(),
            updates in prop::collection::vec(update(), 0..4),
        ) {
            let (owner, origin) = (Address::from(owner), B256::from(origin));
            let anchor = HomingAnchor::anchorCall { origin, size, root: root.into() };
            prop_assert_eq!(anchor_call(origin, &Point { size, root }), anchor.abi_encode());

            let items = updates.iter().map(|update| HomingAnchor::Update {
                previous: update.previous.into(),
                current: update.current.into(),
                time: U256::from(update.time_ms),
                signatureR: B256::from_slice(&update.signature[..32]),
                signatureS: B256::from_slice(&update.signature[32..]),
            });
            let batch = HomingAnchor::updateCall { origin, first: size, updates: items.collect() };
            prop_assert_eq!(update_call(origin, size, &updates), batch.abi_encode());

            let query = HomingAnchor::tipCall { owner, origin };
            prop_assert_eq!(tip_call(owner, origin), query.abi_encode());
            let start: [u8; 24] = *root.first_chunk().unwrap();
            let tip = HomingAnchor::tipReturn { size, rootStart: start.into() };
            let mut answer = HomingAnchor::tipCall::abi_encode_returns(&tip);
            prop_assert_eq!(tip_answer(&answer), Some((size, start)));
            prop_assert_eq!(tip_answer(&answer[..63]), None);
            answer[23] = 1;
            prop_assert_eq!(tip_answer(&answer), None, "the size exceeds 64 bits");
        }

        #[test]
        fn generated_events_decode_and_truncated_ones_do_not(
            (owner, origin, size, root) in any::<([u8; 20], [u8; 32], u64, [u8; 32])>(),
            update in update(),
        ) {
            let (owner, origin) = (Address::from(owner), B256::from(origin));
            let checkpoint = HomingAnchor::Checkpoint { owner, origin, size, root: root.into() };
            let updated = HomingAnchor::Updated {
                owner,
                origin,
                index: size,
                previous: update.previous.into(),
                current: update.current.into(),
                time: update.time_ms,
                signatureR: B256::from_slice(&update.signature[..32]),
                signatureS: B256::from_slice(&update.signature[32..]),
            };
            let range = Subject::Updates { first: size, last: size };
            for (log, subject, update) in [
                (checkpoint.encode_log_data(), Subject::Point(Point { size, root }), None),
                (updated.encode_log_data(), range, Some(update)),
            ] {
                let (mut topics, data) = log.split();
                let expected = ContractEvent { owner, origin, subject, update };
                prop_assert_eq!(decode_event(&topics, &data), Some(expected));
                prop_assert_eq!(decode_event(&topics, &data[..data.len() - 1]), None);
                prop_assert_eq!(decode_event(&topics[..topics.len() - 1], &data), None);
                topics[0] = origin;
                prop_assert_eq!(decode_event(&topics, &data), None);
            }
        }
    }
}
