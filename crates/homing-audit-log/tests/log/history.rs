//! Copies at a keeper, and the history that they prove.

use std::assert_matches;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use homing_audit_log::{Copies, Log, LogKeys, Logs, Options, Quota, Reader, store_recalled};
use homing_core::audit::history::wire::{KeeperMessage, Refusal, Reply, Request, Upload};
use homing_core::audit::history::{
    Collection, Ending, GapKind, HistoryBundle, HistoryError, Link, LogEvidence, Mark,
};
use homing_core::audit::{Fact, UnverifiedEntry};
use homing_types::root::Predecessor;
use homing_types::{IdentityKey, Mono, NodeId, Now, RootKey, Wall};

use crate::support::{BEGUN, fact, fault, identity, record};

const ROOMY: Quota = Quota { bytes_per_agent: 1 << 24, bytes_max: 1 << 24 };

/// One host of the agent.
struct Host {
    reader: Reader,
    keys: LogKeys,
    _dir: tempfile::TempDir,
}

struct Keeper {
    copies: Copies,
    dir: tempfile::TempDir,
}

fn owner() -> NodeId {
    identity().node_id()
}

fn keeper_key() -> IdentityKey {
    IdentityKey::from_seed([8; 32])
}

fn day(n: u64) -> Wall {
    Wall(BEGUN.0 + n * 86_400_000)
}

/// Writes a log of a first entry, `count` ordinary facts and then `last`.
fn host(begun: Wall, link: Link, count: u64, last: &[Fact]) -> Host {
    host_of(&identity(), begun, link, count, last)
}

fn host_of(key: &IdentityKey, begun: Wall, link: Link, count: u64, last: &[Fact]) -> Host {
    let dir = tempfile::tempdir().unwrap();
    let options = Options { awaits_first: true, ..Options::default() };
    let log = Log::open(dir.path(), key, begun, options).unwrap();
    assert_eq!(record(&log, 0, 1)[0].as_ref().unwrap().first, None, "it waits for the first entry");
    let place = Some("a; on b".to_owned());
    log.begin(begun, Mark::Began { instance: "0123456789".into(), link, place }.to_fact());
    record(&log, 1, count);
    last.iter().for_each(|fact| log.record(begun, fact.clone(), drop));
    let keys = log.keys().clone();
    drop(log);
    Host { reader: Reader::open(dir.path()).unwrap(), keys, _dir: dir }
}

impl Host {
    fn upload(&mut self, first: u64, end: u64) -> Upload {
        let upload = self.reader.upload(&self.keys, first, end).unwrap();
        let message = KeeperMessage::Request(1, Request::Store(upload.clone()));
        assert_eq!(KeeperMessage::decode(&message.encode()), Some(message));
        upload
    }

    /// Returns the link to this log at `size`, as a witness would know it.
    fn link(&mut self, size: u64) -> Link {
        let Upload { delegation, checkpoint, .. } = self.upload(size, size);
        let witnessed = LogEvidence::of_checkpoint(&delegation, checkpoint);
        Link::Continues(witnessed.latest(owner()).unwrap())
    }
}

impl Keeper {
    fn new(quota: Quota) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self { copies: Copies::new(dir.path().to_owned(), quota), dir }
    }

    fn copy(&mut self, host: &mut Host, mut stored: u64, end: u64) -> Result<(), Refusal> {
        while stored < end {
            let before = stored;
            stored = self.copies.store(Mono(0), owner(), &host.upload(stored, end))?;
            assert!(stored > before);
        }
        Ok(())
    }

    fn path(&self, begun: Wall) -> PathBuf {
        self.dir.path().join(format!("{}/{}", owner(), begun.0))
    }

    fn bundle(&self) -> HistoryBundle {
        let mut collection = Collection::new(owner());
        let mut replies = vec![Reply::Logs(self.copies.holdings(owner()))];
        for log in self.copies.logs(owner()) {
            let evidence = self.copies.evidence(owner(), log, &collection.sizes(log));
            let evidence = evidence.unwrap().unwrap();
            replies.push(Reply::Proof(Box::new(evidence.clone())));
            collection.add(keeper_key().node_id(), evidence);
        }
        for message in replies.into_iter().map(|reply| KeeperMessage::Reply(1, reply)) {
            assert_eq!(KeeperMessage::decode(&message.encode()), Some(message));
        }
        collection.seal(day(9), &keeper_key()).unwrap()
    }
}

fn gaps(bundle: &HistoryBundle) -> Vec<GapKind> {
    bundle.verify().unwrap().gaps.iter().map(|gap| gap.kind).collect()
}

/// Returns a keeper with three logs: one stopped, one killed, and one that found its link late.
fn three_places() -> Keeper {
    let mut keeper = Keeper::new(ROOMY);
    let mut first = host(day(0), Link::First, 5, &[Mark::Stopped.to_fact()]);
    let mut second = host(day(1), first.link(3), 5, &[]);
    let mut third = host(day(2), Link::Unanswered, 5, &[Mark::Linked(second.link(6)).to_fact()]);
    for (host, size) in [(&mut first, 7), (&mut second, 6), (&mut third, 7)] {
        keeper.copy(host, 0, size).unwrap();
    }
    keeper
}

#[test]
fn a_copy_grows_across_tiles_and_verifies_as_an_export() {
    let (mut host, mut keeper) = (host(BEGUN, Link::First, 300, &[]), Keeper::new(ROOMY));
    for (from, to) in [(0, 1), (1, 255), (255, 256), (256, 301)] {
        keeper.copy(&mut host, from, to).unwrap();
        assert_eq!(fault(&keeper.path(BEGUN)), None, "at {to}");
    }
    let repeated = keeper.copies.store(Mono(0), owner(), &host.upload(3, 9));
    assert_eq!(repeated, Ok(301));
    assert_eq!(keeper.bundle().verify().unwrap().places[0].entries, 301);
    let first = UnverifiedEntry::parse(&host.reader.entry(0).unwrap()).unwrap();
    assert_eq!(first.claimed().fact.kind(), "key", "stored logs use this kind");
}

#[test]
fn a_keeper_refuses_changed_entries_and_the_logs_of_others() {
    let (mut host, mut keeper) = (host(BEGUN, Link::First, 3, &[]), Keeper::new(ROOMY));
    let (mut upload, stranger) = (host.upload(0, 4), keeper_key().node_id());
    assert_eq!(keeper.copies.store(Mono(0), stranger, &upload), Err(Refusal::Invalid));
    upload.entries.swap(1, 2);
    assert_eq!(keeper.copies.store(Mono(0), owner(), &upload), Err(Refusal::Diverged));
    keeper.copy(&mut host, 0, 4).unwrap();
    assert!(keeper.copies.holdings(stranger).copies.is_empty());
}

#[test]
fn a_full_keeper_refuses_until_its_operator_makes_room() {
    for quota in [Quota { bytes_per_agent: 60_000, ..ROOMY }, Quota { bytes_max: 60_000, ..ROOMY }]
    {
        let mut keeper = Keeper::new(quota);
        keeper.copy(&mut host(day(0), Link::First, 3, &[]), 0, 4).unwrap();
        let upload = host(day(1), Link::NoneFound, 3, &[]).upload(0, 4);
        assert_eq!(keeper.copies.store(Mono(0), owner(), &upload), Err(Refusal::Full));
        assert_eq!(fault(&keeper.path(day(0))), None);
        std::fs::remove_dir_all(keeper.path(day(0))).unwrap();
        assert_eq!(keeper.copies.store(Mono(u64::MAX / 2), owner(), &upload), Ok(4));
    }
}

#[test]
fn a_bundle_proves_every_place_and_reveals_only_the_marks() {
    let bundle = three_places().bundle();
    let json = serde_json::to_string(&bundle).unwrap();
    let history = serde_json::from_str::<HistoryBundle>(&json).unwrap().verify().unwrap();
    let ended: Vec<_> = history.places.iter().map(|place| place.ended).collect();
    assert_eq!(ended, [Ending::Stopped, Ending::Abrupt, Ending::Open]);
    assert_eq!((history.gaps, history.compiled_by), (Vec::new(), keeper_key().node_id()));
    assert_eq!(history.places[1].place.as_deref(), Some("a; on b"));
    let revealed = bundle.logs.iter().map(|log| log.copy.as_ref().unwrap().entries.len());
    assert_eq!(revealed.collect::<Vec<_>>(), [2, 1, 2]);
}

#[test]
fn a_changed_bundle_is_rejected_or_has_a_gap_even_if_it_is_sealed_again() {
    let bundle = three_places().bundle();
    let changed = |change: fn(&mut Vec<LogEvidence>)| {
        let mut changed = bundle.clone();
        change(&mut changed.logs);
        assert_eq!(changed.verify(), Err(HistoryError::Seal));
        HistoryBundle::seal(day(9), owner(), changed.logs, &keeper_key())
    };
    assert_eq!(changed(|logs| logs.swap(0, 1)).verify(), Err(HistoryError::Order));
    assert_eq!(gaps(&changed(|logs| drop(logs.remove(0)))), [GapKind::MissingLog]);
    assert_eq!(gaps(&changed(|logs| drop(logs.remove(1)))), [GapKind::MissingLog]);
    let unlinked = changed(|logs| logs[2].copy.as_mut().unwrap().entries.truncate(1));
    assert_eq!(gaps(&unlinked), [GapKind::Unlinked]);
    let moved = changed(|logs| logs[0].copy.as_mut().unwrap().entries[1].index = 5);
    assert_matches!(moved.verify(), Err(HistoryError::Log { part: "entry", .. }));
}

#[test]
fn entries_after_the_last_copy_are_a_gap() {
    let (mut first, mut keeper) = (host(day(0), Link::First, 5, &[]), Keeper::new(ROOMY));
    keeper.copy(&mut first, 0, 4).unwrap();
    keeper.copy(&mut host(day(1), first.link(6), 1, &[]), 0, 2).unwrap();
    assert_eq!(gaps(&keeper.bundle()), [GapKind::MissingEntries]);
    assert_eq!(keeper.bundle().verify().unwrap().places[0].ended, Ending::Unknown);
}

#[test]
fn a_second_version_of_a_log_is_refused_and_proven_as_a_fork() {
    let mut keeper = Keeper::new(ROOMY);
    keeper.copy(&mut host(BEGUN, Link::First, 5, &[]), 0, 6).unwrap();
    let other = host(BEGUN, Link::First, 2, &[fact(77)]).upload(4, 4);
    assert_eq!(keeper.copies.store(Mono(0), owner(), &other), Err(Refusal::Diverged));
    assert_eq!(gaps(&keeper.bundle()), [GapKind::Fork]);
}

fn key_after_theft() -> IdentityKey {
    let theft = Predecessor { stolen: true, ..Predecessor::default() };
    RootKey::from_seed([7; 32]).issue(day(2), [9; 32], theft).unwrap()
}

#[test]
fn a_thief_who_fills_the_quota_and_takes_the_origin_does_not_keep_the_new_log_out() {
    let mut keeper = Keeper::new(Quota { bytes_per_agent: 200_000, ..ROOMY });
    let mut old = host(day(0), Link::First, 3, &[]);
    keeper.copy(&mut old, 0, 4).unwrap();
    let mut link = old.link(4);
    let refusal = (1..20).find_map(|n| {
        let mut stolen = host(day(n), link, 3, &[]);
        link = stolen.link(4);
        keeper.copy(&mut stolen, 0, 4).err()
    });
    assert_eq!(refusal, Some(Refusal::Full));
    assert!(keeper.path(day(3)).exists());

    keeper.copy(&mut host_of(&key_after_theft(), day(2), old.link(4), 3, &[]), 0, 4).unwrap();
    keeper.copies = Copies::new(keeper.dir.path().to_owned(), ROOMY);
    assert_eq!(keeper.copy(&mut host(day(99), link, 3, &[]), 0, 4), Err(Refusal::Invalid));
    assert_eq!(keeper.copies.logs(owner())[0], day(2));
    let history = keeper.bundle().verify().unwrap();
    let (new, earlier) = history.places.split_last().unwrap();
    assert_eq!((new.from, new.ended), (day(2), Ending::Open));
    assert!(history.gaps.iter().all(|gap| gap.log != new.log), "{history:?}");
    assert_eq!(
        history.gaps.iter().filter(|gap| gap.kind == GapKind::StolenKey).count(),
        earlier.len()
    );
    let by_thief = HistoryBundle::seal(day(9), owner(), keeper.bundle().logs, &identity());
    assert_eq!(by_thief.verify(), Err(HistoryError::Stolen));
}

#[test]
fn a_full_history_leaves_out_a_thiefs_logs_first() {
    let (mut old, mut collection) = (host(day(0), Link::First, 1, &[]), Collection::new(owner()));
    let mut new = host_of(&key_after_theft(), day(2), old.link(2), 1, &[]);
    for host in [&mut old, &mut new] {
        collection.add(owner(), host.reader.evidence(&[]).unwrap().unwrap());
    }
    for n in 10..210 {
        let stolen = old.reader.upload(&LogKeys::new(&identity(), day(n)), 1, 1).unwrap();
        collection.add(owner(), LogEvidence::of_checkpoint(&stolen.delegation, stolen.checkpoint));
    }
    let places = collection.seal(day(9), &keeper_key()).unwrap().verify().unwrap().places;
    assert_eq!((places.len(), places[0].entries, places[199].from), (200, 2, day(2)));
}

#[test]
fn a_recalled_log_is_verified_and_its_entries_come_first() {
    let (mut old, mut keeper) = (host(day(0), Link::First, 599, &[]), Keeper::new(ROOMY));
    keeper.copy(&mut old, 0, 600).unwrap();
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join("audit");
    std::fs::rename(host(day(1), old.link(600), 4, &[]).reader.dir(), &dir).unwrap();
    assert_eq!(Logs::open(&dir).unwrap().gaps().len(), 1);

    let page = |first: usize| keeper.copies.read(owner(), day(0), first as u64).unwrap().0;
    let mut all = page(0);
    while all.entries.len() < 600 {
        all.entries.extend(page(all.entries.len()).entries);
    }
    let mut forged = all.clone();
    forged.entries.swap(7, 8);
    assert_eq!(store_recalled(&dir, owner(), &forged), Err(Refusal::Diverged));
    assert_eq!(Logs::open(&dir).unwrap().size(), 5);

    store_recalled(&dir, owner(), &all).unwrap();
    let mut logs = Logs::open(&dir).unwrap();
    assert_eq!((logs.size(), logs.gaps()), (605, Vec::new()));
    for (number, expected) in [(0, 0), (300, 300), (599, 599), (600, 0), (604, 4)] {
        let (reader, index) = logs.locate(number).unwrap();
        assert_eq!(reader.prove(index).unwrap().verify().unwrap().index, expected);
    }
    assert!(logs.locate(605).is_err());
}

#[test]
fn a_full_keeper_deletes_only_copies_that_have_long_had_no_entry() {
    let mut keeper = Keeper::new(Quota { bytes_per_agent: 80 * 1_024, ..ROOMY });
    let mut hosts = [0, 1, 2].map(|n| host(day(n), Link::Unanswered, 2, &[]));
    let results = hosts.each_mut().map(|host| keeper.copy(host, 0, 3));
    assert_eq!(results, [Ok(()), Ok(()), Err(Refusal::Full)]);
    let (upload, keep_for) = (hosts[2].upload(0, 3), Duration::from_secs(1_000));
    for n in 0..2 {
        let file = std::fs::File::open(keeper.path(day(n)).join("checkpoint")).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(n)).unwrap();
    }
    let after = |time| Now { mono: Mono(0).after(time), wall: Wall(0).after(time) };
    assert!(!keeper.copies.make_room(after(keep_for / 2), owner(), &upload, keep_for));
    assert!(keeper.copies.make_room(after(keep_for * 2), owner(), &upload, keep_for));
    keeper.copy(&mut hosts[2], 0, 3).unwrap();
    assert_eq!(keeper.copies.sizes(owner()), [(day(1), 3), (day(2), 3)]);
}
