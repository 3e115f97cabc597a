//! What stays in the store, and what goes.

use std::path::Path;

use tempfile::TempDir;

use super::versions::Label;
use super::*;
use crate::content::Meter;

pub(crate) fn add(
    store: &Store,
    path: &Path,
    label: Option<&Label>,
) -> Result<ContentId, ApiError> {
    let meter = Arc::new(Meter::default());
    let added = store.add(path.to_str().unwrap(), label, &Arc::downgrade(&meter))?;
    store.collect()?;
    Ok(added.cid)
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
        let store = Store::open(&dir.path().join("home"), max_bytes);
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
    job.store = Store::open(&job.dir.path().join("home"), 1 << 20);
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
    assert_eq!(job.stored(&versions[3..]), [true]);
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
