//! What stays in the store, and what goes.

use std::path::Path;

use tempfile::TempDir;

use super::versions::Label;
use super::*;
use crate::content::{Draft, Meter, Selection};

pub(crate) fn add(
    store: &Store,
    path: &Path,
    label: Option<&Label>,
) -> Result<ContentId, ApiError> {
    let draft = draft(store, path, label.is_some())?;
    if let Some(label) = label {
        store.edit_book(|book| book.complete(label, draft.added.cid))?;
    }
    let added = draft.settle(store);
    store.collect()?;
    Ok(added.cid)
}

fn draft(store: &Store, path: &Path, is_version: bool) -> Result<Draft, ApiError> {
    let meter = Arc::new(Meter::default());
    let what = Selection { path: path.display().to_string(), ..Selection::default() };
    store.add(&what, is_version, &Arc::downgrade(&meter))
}

/// Opens a store whose agent has no records.
fn open(home: &Path, max_bytes: u64) -> Store {
    let store = Store::open(home, max_bytes);
    store.set_named(BTreeMap::new());
    store
}

/// A job whose checkpoint has 1,000 bytes that stay and 1,000 that change.
struct Job {
    dir: TempDir,
    store: Store,
    label: Label,
}

impl Job {
    fn new(max_bytes: u64) -> Self {
        let dir = TempDir::new().unwrap();
        std::fs::create_dir(dir.path().join("ckpt")).unwrap();
        std::fs::write(dir.path().join("ckpt/weights"), [255; 1_000]).unwrap();
        let store = open(&dir.path().join("home"), max_bytes);
        Self { dir, store, label: Label::Own("model".to_owned()) }
    }

    fn save(&self, step: u8) -> Result<ContentId, ApiError> {
        std::fs::write(self.dir.path().join("ckpt/state"), [step; 1_000]).unwrap();
        add(&self.store, &self.dir.path().join("ckpt"), Some(&self.label))
    }

    fn stored(&self, versions: &[ContentId]) -> Vec<bool> {
        versions.iter().map(|cid| self.store.has_all(*cid)).collect()
    }
}

#[test]
fn a_job_that_saves_for_ever_keeps_three_versions_and_one_copy_of_what_they_share() {
    let mut job = Job::new(1 << 20);
    let mut versions: Vec<_> = (0..3).map(|step| job.save(step).unwrap()).collect();
    let used = job.store.recount();
    assert!((4_000..5_000).contains(&used), "{used}");
    job.store = open(&job.dir.path().join("home"), 1 << 20);
    versions.extend((3..5).map(|step| job.save(step).unwrap()));
    assert_eq!(job.stored(&versions), [false, false, true, true, true]);
    assert_eq!(job.store.recount(), used);
}

#[test]
fn earlier_versions_make_room_but_the_latest_never_does() {
    let job = Job::new(3_600);
    let versions: Vec<_> = (0..4).map(|step| job.save(step).unwrap()).collect();
    assert_eq!(job.stored(&versions), [false, false, true, true]);
    std::fs::write(job.dir.path().join("ckpt/more"), [7; 2_000]).unwrap();
    assert_eq!(job.save(4).unwrap_err().code, Code::LimitReached);
    assert_eq!(job.stored(&versions[2..]), [true, true], "a refusal deletes nothing");
}

#[test]
fn a_version_that_is_not_signed_displaces_none_and_a_named_one_stays() {
    let job = Job::new(1 << 20);
    let sign = |cid| job.store.edit_book(|book| book.set_current(&job.label, Some(cid)));
    let versions: Vec<_> = (0..3).map(|step| job.save(step).unwrap()).collect();
    sign(versions[2]).unwrap();
    job.save(3).unwrap();
    assert_eq!(job.stored(&versions), [true; 3]);
    job.store.set_named([(Label::Own("best".to_owned()), versions[0])].into());
    sign(job.save(4).unwrap()).unwrap();
    job.store.collect().unwrap();
    assert_eq!(job.stored(&versions), [true, false, true]);
}

#[test]
fn a_last_version_makes_room_only_after_a_chosen_lifetime_and_not_after_the_expiry_of_0_3_0() {
    for (field, goes) in [("expires_ms", false), ("ends_ms", true)] {
        let job = Job::new(3_000);
        let kept = job.save(0).unwrap();
        let path = job.dir.path().join("home/content/.versions");
        let book = std::fs::read_to_string(&path).unwrap();
        std::fs::write(&path, book.replace(r#""ends_ms":null"#, &format!(r#""{field}":1"#)))
            .unwrap();
        let store = open(&job.dir.path().join("home"), 3_000);
        assert_eq!(store.make_room("another", 2_000, None).is_ok(), goes);
        assert_eq!(store.has_all(kept), !goes);
    }
}

#[test]
fn the_signed_version_outlasts_later_ones_that_were_never_signed() {
    let job = Job::new(1 << 20);
    let signed = job.save(0).unwrap();
    job.store.edit_book(|book| book.entry(&job.label).current = Some(signed)).unwrap();
    for step in 1..6 {
        job.save(step).unwrap();
    }
    assert!(job.store.has_all(signed));
}

#[test]
fn what_a_user_has_added_stays_whether_a_reference_had_it_before_or_after() {
    let job = Job::new(1 << 20);
    let weights = add(&job.store, &job.dir.path().join("ckpt/weights"), None).unwrap();
    let first = job.save(0).unwrap();
    assert_eq!(add(&job.store, &job.dir.path().join("ckpt"), None).unwrap(), first);
    assert_eq!(job.save(0).unwrap(), first);
    let versions: Vec<_> = (1..5).map(|step| job.save(step).unwrap()).collect();
    assert_eq!(job.stored(&[weights, first, versions[0]]), [true, true, false]);
    // A folder keeps a file that is removed under its own CID.
    assert!(job.store.remove(weights).unwrap());
    assert_eq!(job.stored(&[weights, first]), [false, true]);
    for cid in versions.into_iter().chain([first]) {
        job.store.remove(cid).unwrap();
    }
    assert_eq!(job.store.recount(), 0);
}

#[test]
fn a_running_operation_keeps_what_it_relies_on() {
    let job = Job::new(1 << 20);
    let first = job.save(0).unwrap();
    let lease = job.store.lease();
    job.store.protect(&lease, [first]);
    for step in 1..5 {
        job.save(step).unwrap();
    }
    assert!(job.store.has_all(first));
    drop(lease);
    job.store.collect().unwrap();
    assert!(!job.store.has_all(first));
}

#[test]
fn a_draft_that_is_refused_leaves_a_full_store_as_it_was() {
    let job = Job::new(3_600);
    let versions: Vec<_> = (0..2).map(|step| job.save(step).unwrap()).collect();
    let used = job.store.recount();
    std::fs::write(job.dir.path().join("ckpt/state"), [9; 1_000]).unwrap();
    let refused = draft(&job.store, &job.dir.path().join("ckpt"), true).unwrap();
    job.store.collect().unwrap();
    assert!(job.store.has_all(refused.added.cid));
    drop(refused);
    job.store.collect().unwrap();
    assert_eq!((job.stored(&versions), job.store.recount()), (vec![true; 2], used));
}

#[test]
fn a_version_that_was_never_signed_does_not_block_the_next() {
    let job = Job::new(3_600);
    let signed = job.save(0).unwrap();
    job.store.edit_book(|book| book.set_current(&job.label, Some(signed))).unwrap();
    let versions = [signed, job.save(1).unwrap(), job.save(2).unwrap()];
    assert_eq!(job.stored(&versions), [true, false, true]);
}

#[test]
fn a_folder_keeps_its_files_while_its_manifest_waits_for_a_repair() {
    let job = Job::new(1 << 20);
    let version = job.save(0).unwrap();
    let used = job.store.recount();
    job.store.demote(version).unwrap();
    job.store.tidy().unwrap();
    assert_eq!(job.store.recount(), used);
}
