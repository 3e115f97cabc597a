//! Reading during writes, and proofs at every size.

use std::assert_matches;

use homing_audit_log::{LogError, Reader};
use homing_core::audit::{Checkpoint, UnverifiedEntry};
use homing_types::{IdentityKey, Wall};

use super::support::{BEGUN, chain, open, record, record_singly};

#[test]
fn a_reader_follows_the_writer() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    record(&log, 0, 1);
    let mut reader = Reader::open(dir.path()).unwrap();
    let mut size = 1;
    for step in [1, 254, 1, 300, 700] {
        record(&log, size, size + step);
        size += step;
        reader.refresh().unwrap();
        assert_eq!(reader.size(), size);
        let head = Checkpoint::verify(reader.head().unwrap(), reader.key()).unwrap();
        assert_eq!(head.size, size);
        for index in [0, size / 2, size - 1] {
            let verified = reader.prove(index).unwrap().verify().unwrap();
            assert_eq!(verified.checkpoint, head);
            assert_eq!(verified.entry.sequence, index);
        }
    }
}

#[test]
fn older_heads_are_proven_consistent() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    let mut reader = None;
    let mut heads: Vec<Checkpoint> = Vec::new();
    for (from, to) in [(0, 3), (3, 256), (256, 257), (257, 700)] {
        record(&log, from, to);
        let reader = reader.get_or_insert_with(|| Reader::open(dir.path()).unwrap());
        reader.refresh().unwrap();
        let head = Checkpoint::verify(reader.head().unwrap(), reader.key()).unwrap();
        for old in &heads {
            assert!(reader.consistency(old.size, head.size).unwrap().proves(old, &head));
        }
        heads.push(head);
    }
}

#[test]
fn entries_of_others_are_verified_and_chained_all_or_none() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    let other = IdentityKey::from_seed([9; 32]);
    let entries = chain(&other, &log.keys().key().name, 5);
    let append = |bytes: Vec<Vec<u8>>| {
        let (sender, acked) = std::sync::mpsc::channel();
        let parsed = bytes.iter().map(|b| UnverifiedEntry::parse(b).unwrap()).collect();
        log.append(parsed, move |ack| drop(sender.send(ack)));
        acked.recv().unwrap()
    };
    let bytes: Vec<Vec<u8>> = entries.iter().map(|e| e.bytes().to_vec()).collect();
    let mut forged = bytes.clone();
    let last = forged[4].len() - 1;
    forged[4][last] ^= 1;
    assert_matches!(append(forged), Err(LogError::Entry(_)));
    assert_matches!(append(bytes[1..].to_vec()), Err(LogError::Chain(_)));
    let elsewhere = chain(&other, "homing.audit/elsewhere", 1);
    assert_matches!(append(vec![elsewhere[0].bytes().to_vec()]), Err(LogError::Chain(_)));
    assert_eq!(append(bytes.clone()).unwrap().size, 5);
    assert_matches!(append(bytes), Err(LogError::Chain(_)));
}

#[test]
fn startup_and_time_queries_do_not_read_old_entries() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    let mut reader = Reader::open(dir.path()).unwrap();
    record_singly(&log, 0, 1_030);
    drop(log);
    let segments = std::fs::read_dir(dir.path().join("wal")).unwrap();
    let replayed: u64 = segments.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!(replayed < 10_000, "{replayed} bytes");
    reader.refresh().expect("a reader survives missing a whole segment");
    assert_eq!(reader.count_before(BEGUN).unwrap(), 0);
    std::fs::remove_file(dir.path().join("tile/entries/000")).unwrap();
    for count in [600, 1_024, 1_029, 1_030] {
        assert_eq!(reader.count_before(Wall(BEGUN.0 + count)).unwrap(), count);
    }
    record_singly(&open(dir.path()).unwrap(), 1_030, 1_031);
}
