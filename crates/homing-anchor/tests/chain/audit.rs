//! Verification by an auditor who has only the evidence and the contract's address.

use std::assert_matches;

use homing_anchor::evm::{Mode, block_status};
use homing_anchor::{Evidence, EvidenceError, Point, VerifiedAnchor};
use homing_testing::anvil::{Anvil, CHAIN_ID, binary};

use crate::chain::worker::{ORIGIN, Worker, config, contract, point, update, updates};

#[tokio::test]
async fn evidence_holds_offline_and_the_chain_agrees() {
    let Some(binary) = binary("an auditor") else { return };
    let dir = tempfile::tempdir().unwrap();
    let chain = Anvil::start(&binary);
    let contract = contract(&chain, dir.path()).await;
    let config = config(&chain.url(), contract, dir.path(), Mode::Checkpoint);
    let mut worker = Worker::new(config, &dir.path().join("anchor.db"));
    worker.journal.enqueue_point(point(1_000), "", worker.now_ms).unwrap();
    worker.finish(&chain, true).await;
    let (covered, evidence) =
        worker.journal.evidence_of_entry(17).unwrap().expect("entry 17 is covered");
    let covered = covered.point;
    assert_eq!(covered, point(1_000));
    assert!(worker.journal.evidence_of_entry(1_000).unwrap().is_none(), "the next entry is not");

    let bytes = evidence.to_bytes();
    let evidence = Evidence::from_bytes(&bytes).unwrap();
    let verified_anchor = evidence.confirm_point(ORIGIN, &covered, &[]).unwrap();
    let VerifiedAnchor::Chain { chain_id, contract: said_by, owner, .. } = &verified_anchor else {
        panic!("{verified_anchor:?}")
    };
    assert_eq!((*chain_id, *said_by, *owner), (CHAIN_ID, contract, worker.anchor.owner()));
    println!("evidence of a checkpoint: {} bytes", bytes.len());

    let wrong = |result: Result<VerifiedAnchor, EvidenceError>| {
        assert_matches!(result, Err(EvidenceError::Subject(_)))
    };
    wrong(evidence.confirm_point("homing.example/log/2", &covered, &[]));
    wrong(evidence.confirm_point(ORIGIN, &Point { size: 999, ..covered }, &[]));
    wrong(evidence.confirm_point(ORIGIN, &Point { root: [0; 32], ..covered }, &[]));

    let there = block_status(&chain.url(), &verified_anchor, contract).await.unwrap();
    assert!(there.depth >= 3, "{there:?}");
    assert!(
        block_status(&chain.url(), &verified_anchor, [7; 20]).await.is_err(),
        "another contract was expected"
    );
    let elsewhere = Anvil::start(&binary);
    elsewhere.mine(10);
    assert!(
        block_status(&elsewhere.url(), &verified_anchor, contract).await.is_err(),
        "a chain without that block"
    );
}

#[tokio::test]
async fn no_byte_of_evidence_can_be_changed() {
    let Some(binary) = binary("tampered evidence") else { return };
    let dir = tempfile::tempdir().unwrap();
    let chain = Anvil::start(&binary);
    let contract = contract(&chain, dir.path()).await;
    let config = config(&chain.url(), contract, dir.path(), Mode::Update { batch: 3 });
    let mut worker = Worker::new(config, &dir.path().join("anchor.db"));
    worker.journal.enqueue_updates(0, &updates(0, 3), worker.now_ms).unwrap();
    worker.finish(&chain, false).await;
    let evidence = worker.journal.evidence_of_update(2).unwrap().expect("update 2 is final");
    let verified_anchor = evidence.confirm_update(ORIGIN, 2, &update(2)).unwrap();
    assert!(evidence.confirm_update(ORIGIN, 2, &update(1)).is_err(), "another update");
    assert!(evidence.confirm_update(ORIGIN, 3, &update(2)).is_err(), "another number");

    let bytes = evidence.to_bytes();
    let mut changed = 0;
    for at in 0..bytes.len() {
        let mut copy = bytes.clone();
        copy[at] ^= 1;
        let Ok(read) = Evidence::from_bytes(&copy) else { continue };
        let Ok(found) = read.confirm_update(ORIGIN, 2, &update(2)) else { continue };
        // No hash covers the chain ID, contract, transaction hash or log index. A changed header
        // yields a block that is not on the chain.
        assert!(found != verified_anchor || read != evidence, "byte {at}");
        if found != verified_anchor {
            assert!(
                block_status(&chain.url(), &found, contract).await.is_err()
                    || is_hint(&found, &verified_anchor),
                "byte {at}"
            );
        }
        changed += 1;
    }
    println!("{changed} of {} changes of one byte need the chain to be found", bytes.len());
}

/// Returns whether only the unverified transaction hash differs.
fn is_hint(found: &VerifiedAnchor, verified_anchor: &VerifiedAnchor) -> bool {
    match (found.clone(), verified_anchor) {
        (
            VerifiedAnchor::Chain { chain_id, contract, owner, block, block_hash, time_ms, .. },
            VerifiedAnchor::Chain { transaction, .. },
        ) => {
            let transaction = *transaction;
            VerifiedAnchor::Chain {
                chain_id,
                contract,
                owner,
                transaction,
                block,
                block_hash,
                time_ms,
            } == *verified_anchor
        }
        _ => false,
    }
}
