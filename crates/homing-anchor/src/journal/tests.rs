//! Tests of the journal's ordering, limits and ownership.

use std::assert_matches;

use super::*;

fn update(n: u8) -> Update {
    Update { previous: [n; 32], current: [n + 1; 32], time_ms: u64::from(n), signature: [n; 64] }
}

fn journal(dir: &tempfile::TempDir) -> Journal {
    Journal::open(&dir.path().join("anchor.db"), "a/log").unwrap()
}

#[test]
fn numbers_of_updates_leave_no_gap() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = journal(&dir);
    journal.enqueue_updates(0, &[update(0), update(1)], 5).unwrap();
    journal.enqueue_updates(1, &[update(1), update(2)], 6).unwrap();
    let gap = journal.enqueue_updates(4, &[update(4)], 7);
    assert_matches!(gap, Err(JournalError::Gap { expected: 3, got: 4 }));
    assert_eq!(journal.waiting(false).unwrap().since_ms, Some(5));
}

#[test]
fn a_smaller_checkpoint_does_not_replace_the_newest() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = journal(&dir);
    let (small, large) = (Point { size: 3, root: [3; 32] }, Point { size: 9, root: [9; 32] });
    journal.enqueue_point(large, "note", 1).unwrap();
    journal.enqueue_point(small, "note", 2).unwrap();
    assert_eq!(journal.newest_point().unwrap(), Some((large, 1)));
    assert_eq!(journal.waiting(true).unwrap().entries, 9);
}

#[test]
fn updates_come_back_as_they_were() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = journal(&dir);
    journal.enqueue_updates(0, &[update(0), update(1)], 5).unwrap();
    journal.enqueue_updates(1, &[update(1), update(2)], 6).unwrap();
    let all = [update(0), update(1), update(2)];
    assert_eq!(journal.updates(0, 9).unwrap(), all, "known numbers are skipped");
}

#[test]
fn a_transaction_survives_a_restart_and_can_be_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let mut sent = SentTransaction {
        nonce: 7,
        subject: Subject::Updates { first: 2, last: 4 },
        fee: u128::MAX - 1,
        priority: 3,
        sent_ms: 11,
        raw: vec![1, 2, 3],
        hashes: vec![[1; 32]],
    };
    journal(&dir).save_transaction(&sent).unwrap();
    assert_eq!(journal(&dir).sent(7).unwrap().as_ref(), Some(&sent), "after a restart");
    sent.hashes.push([2; 32]);
    sent.fee = 9;
    journal(&dir).save_transaction(&sent).unwrap();
    assert_eq!(journal(&dir).unsettled(8).unwrap(), [sent]);
    journal(&dir).settle(7).unwrap();
    assert!(journal(&dir).unsettled(8).unwrap().is_empty());
}

#[test]
fn the_journal_of_another_log_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    drop(journal(&dir));
    let other = Journal::open(&dir.path().join("anchor.db"), "another/log");
    assert_matches!(other, Err(JournalError::Foreign { ref origin, .. }) if origin == "a/log");
}

#[test]
fn a_file_that_is_not_a_database_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("anchor.db"), [b'x'; 4_096]).unwrap();
    let opened = Journal::open(&dir.path().join("anchor.db"), "a/log");
    assert_matches!(opened, Err(JournalError::Sqlite { .. }));
}

#[test]
fn a_duplicate_update_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = journal(&dir);
    let mark = |tx: u8, first, last| Mark {
        id: 0,
        subject: Subject::Updates { first, last },
        block: u64::from(tx),
        block_hash: [tx; 32],
        transaction: [tx; 32],
    };
    journal.notice(&mark(1, 0, 4)).unwrap();
    journal.notice(&mark(1, 0, 4)).unwrap();
    journal.notice(&mark(2, 5, 9)).unwrap();
    assert_eq!(journal.waiting(false).unwrap().duplicates, 0, "seen again is not twice");
    journal.notice(&mark(3, 9, 9)).unwrap();
    assert_eq!(journal.waiting(false).unwrap().duplicates, 1);
    assert_eq!(journal.reached(false, false).unwrap(), 10);
}

#[test]
fn a_failed_write_changes_nothing_and_can_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let mut journal = journal(&dir);
    for (pragma, normal) in [("max_page_count", 1 << 20), ("query_only", 0)] {
        let first = journal.updates_wanted().unwrap();
        journal.connection.pragma_update(None, pragma, 1).unwrap();
        assert!(journal.enqueue_updates(first, &[update(1); 100], 5).is_err(), "{pragma}");
        assert_eq!(journal.updates_wanted().unwrap(), first);
        journal.connection.pragma_update(None, pragma, normal).unwrap();
        journal.enqueue_updates(first, &[update(1); 100], 5).unwrap();
        assert_eq!(journal.updates_wanted().unwrap(), first + 100);
    }
}
