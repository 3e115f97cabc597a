//! Folders on their way into the store and out of it.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use homing_api::{ApiError, Code};
use homing_types::ContentId;
use proptest::prelude::*;
use tempfile::TempDir;

use super::manifest::{Blob, Body, Entry, Manifest};
use super::{Destination, Overwrite, update};
use crate::content::store::Store;
use crate::content::store::shelves::id_of;
use crate::content::store::tests::add;

/// The files of a folder by path; a link is its target's path.
type Files = BTreeMap<String, Vec<u8>>;

struct Bench {
    dir: TempDir,
    store: Store,
}

impl Bench {
    fn new() -> Self {
        let dir = TempDir::new().unwrap();
        let store = Store::open(&dir.path().join("agent"), 1 << 30);
        Self { dir, store }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn publish(&self, files: &Files) -> ContentId {
        let _ = fs::remove_dir_all(self.path("source"));
        write(&self.path("source"), files);
        add(&self.store, &self.path("source"), None).unwrap()
    }

    fn place(&self, cid: ContentId, is_forced: bool) -> Result<(), ApiError> {
        let overwrite = if is_forced { Overwrite::Conflicts } else { Overwrite::Fetched };
        self.destination(overwrite).write(&self.store.shelves, cid).map(drop)
    }

    /// Writes a version of the reference with this name, which has had `earlier` versions.
    fn fetch(&self, name: &str, version: &Files, earlier: &[ContentId]) -> Result<(), ApiError> {
        let mut lineage = vec![format!("hub/{name}")];
        lineage.extend(earlier.iter().map(ContentId::to_string));
        let destination = self.destination(Overwrite::Fetched).following(&lineage);
        destination.write(&self.store.shelves, self.publish(version)).map(drop)
    }

    fn destination(&self, overwrite: Overwrite) -> Destination {
        Destination::open(&self.path("out"), overwrite).unwrap()
    }
}

fn files(pairs: &[(&str, &str)]) -> Files {
    pairs.iter().map(|(path, text)| ((*path).to_owned(), text.as_bytes().to_vec())).collect()
}

fn write(root: &Path, files: &Files) {
    fs::create_dir_all(root).unwrap();
    for (path, bytes) in files {
        fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        fs::write(root.join(path), bytes).unwrap();
    }
}

fn read(root: &Path) -> Files {
    let mut all = Files::new();
    for entry in fs::read_dir(root).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if let Ok(target) = fs::read_link(entry.path()) {
            all.insert(name, target.into_os_string().into_encoded_bytes());
        } else if entry.path().is_dir() {
            all.extend(
                read(&entry.path()).into_iter().map(|(path, it)| (format!("{name}/{path}"), it)),
            );
        } else {
            all.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    all
}

fn any_folder() -> impl Strategy<Value = Files> {
    // These names sort differently with and without regard to `/`, and are files or directories by turns.
    let path = "(a|a-|a\\.b|é)(/(a|a-| b)){0,2}";
    prop::collection::btree_map(path, prop::collection::vec(0..2_u8, 0..3), 0..6).prop_map(
        |mut all| {
            let paths: Vec<_> = all.keys().cloned().collect();
            all.retain(|path, _| !paths.iter().any(|other| other.starts_with(&format!("{path}/"))));
            all
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn each_version_replaces_the_last_and_the_users_files_stay(versions in prop::collection::vec(any_folder(), 1..4)) {
        let bench = Bench::new();
        let own = files(&[("notes.txt", "mine"), ("logs/run", "also mine")]);
        write(&bench.path("out"), &own);
        for version in versions {
            bench.place(bench.publish(&version), false).unwrap();
            prop_assert_eq!(read(&bench.path("out")), own.clone().into_iter().chain(version).collect());
        }
        prop_assert_eq!(fs::read_dir(bench.dir.path()).unwrap().count(), 3, "nothing is left beside it");
    }

    #[test]
    fn an_exact_fetch_leaves_only_the_version(own in any_folder(), version in any_folder()) {
        let bench = Bench::new();
        write(&bench.path("out"), &own);
        let cid = bench.publish(&version);
        bench.destination(Overwrite::All).write(&bench.store.shelves, cid).unwrap();
        prop_assert_eq!(add(&bench.store, &bench.path("out"), None).unwrap(), cid);
    }

    #[test]
    fn crashes_leave_a_marked_folder_that_any_version_completes(
        first in any_folder(),
        crashes in prop::collection::vec((any_folder(), 0..6_usize), 1..3),
        last in any_folder(),
    ) {
        let bench = Bench::new();
        bench.place(bench.publish(&first), false).unwrap();
        for (version, count) in crashes {
            let crash = |root: &Path, cid, steps: &[update::Step]| {
                update::mark(root, cid)?;
                steps.iter().take(count).try_for_each(update::Step::run)?;
                Err(std::io::Error::other("crash"))
            };
            let (cid, out) = (bench.publish(&version), bench.destination(Overwrite::Fetched));
            let error = out.write_with(&bench.store.shelves, cid, crash).unwrap_err();
            prop_assert_eq!(error.why.as_deref(), Some("crash"));
            prop_assert!(add(&bench.store, &bench.path("out"), None).is_err());
        }
        bench.place(bench.publish(&last), false).unwrap();
        prop_assert_eq!(read(&bench.path("out")), last);
    }
}

#[test]
fn a_replaced_file_stays_private_and_may_end_in_a_hole() {
    let bench = Bench::new();
    bench.place(bench.publish(&files(&[("state", "1")])), false).unwrap();
    fs::set_permissions(bench.path("out/state"), fs::Permissions::from_mode(0o600)).unwrap();
    let version = Files::from([("state".to_owned(), vec![0; 1 << 20])]);
    bench.place(bench.publish(&version), false).unwrap();
    assert_eq!(bench.path("out/state").metadata().unwrap().mode() & 0o777, 0o600);
    assert!(read(&bench.path("out")) == version);
}

#[test]
fn a_private_file_arrives_private_also_over_an_open_one() {
    let bench = Bench::new();
    bench.place(bench.publish(&files(&[("changed", "1"), ("same", "1")])), false).unwrap();
    write(&bench.path("source"), &files(&[("changed", "2"), ("dir/run", "2")]));
    let modes = [("changed", 0o600), ("same", 0o600), ("dir", 0o700), ("dir/run", 0o700)];
    for (path, mode) in modes {
        fs::set_permissions(bench.path("source").join(path), fs::Permissions::from_mode(mode))
            .unwrap();
    }
    bench.place(add(&bench.store, &bench.path("source"), None).unwrap(), false).unwrap();
    for (path, mode) in modes {
        assert_eq!(bench.path("out").join(path).metadata().unwrap().mode() & 0o777, mode, "{path}");
    }
}

#[test]
fn an_exact_fetch_refuses_a_checkout() {
    let bench = Bench::new();
    let own = files(&[(".git/HEAD", "main"), ("train.py", "")]);
    write(&bench.path("out"), &own);
    let cid = bench.publish(&files(&[("state", "1")]));
    let refusal = bench.destination(Overwrite::All).write(&bench.store.shelves, cid).unwrap_err();
    assert_eq!((refusal.code, read(&bench.path("out"))), (Code::Usage, own));
}

#[test]
fn only_a_log_may_grow_while_it_is_published() {
    use std::io::Write;
    let bench = Bench::new();
    let root = bench.path("source");
    for (name, is_log) in [
        ("train.log", true),
        ("runs/events.out.tfevents.17.host", true),
        ("metrics.jsonl", true),
        ("logs/model.pt", false),
        ("dialog.jsonl", false),
    ] {
        write(&root, &files(&[(name, "1")]));
        let source = super::Source::list(root.to_str().unwrap(), &[]).unwrap();
        fs::File::options().append(true).open(root.join(name)).unwrap().write_all(b"2").unwrap();
        assert_eq!(source.check_unchanged().is_ok(), is_log, "{name}");
    }
}

#[test]
fn a_users_file_in_the_way_stops_the_whole_fetch_unless_it_is_equal_or_forced() {
    let bench = Bench::new();
    let version = files(&[("config", "theirs"), ("same", "equal"), ("weights", "w")]);
    let cid = bench.publish(&version);
    for own in [("config", "mine"), ("weights/below", "mine")] {
        let _ = fs::remove_dir_all(bench.path("out"));
        let own = files(&[own, ("same", "equal")]);
        write(&bench.path("out"), &own);
        assert_eq!(bench.place(cid, false).unwrap_err().code, Code::AlreadyExists);
        assert_eq!(read(&bench.path("out")), own);
        bench.place(cid, true).unwrap();
        assert_eq!(read(&bench.path("out")), version);
    }
}

#[test]
fn an_edit_is_replaced_only_by_force_and_never_just_deleted() {
    let bench = Bench::new();
    let first = bench.publish(&files(&[("dropped", "1"), ("state", "1"), ("weights", "w")]));
    bench.place(first, false).unwrap();
    let inode = || bench.path("out/weights").metadata().unwrap().ino();
    let before = inode();
    write(&bench.path("out"), &files(&[("dropped", "edited"), ("state", "edited")]));
    assert!(
        bench.store.contents(first).unwrap().iter().all(|it| bench
            .store
            .shelves
            .read(it.cid, it.size)
            .is_ok())
    );

    let second = bench.publish(&files(&[("state", "2"), ("weights", "w")]));
    assert_eq!(bench.place(second, false).unwrap_err().code, Code::AlreadyExists);
    assert_eq!(fs::read_to_string(bench.path("out/state")).unwrap(), "edited");

    bench.place(second, true).unwrap();
    assert_eq!(
        read(&bench.path("out")),
        files(&[("dropped", "edited"), ("state", "2"), ("weights", "w")])
    );
    assert_eq!(inode(), before, "an unchanged file is not written again");
}

#[test]
fn an_edit_that_keeps_size_and_time_is_still_an_edit() {
    let bench = Bench::new();
    bench.place(bench.publish(&files(&[("dropped", "1"), ("state", "1")])), false).unwrap();
    for name in ["out/dropped", "out/state"] {
        let path = bench.path(name);
        let modified = path.metadata().unwrap().modified().unwrap();
        fs::write(&path, "e").unwrap();
        fs::File::open(&path).unwrap().set_modified(modified).unwrap();
    }

    let next = bench.publish(&files(&[("state", "2")]));
    assert_eq!(bench.place(next, false).unwrap_err().code, Code::AlreadyExists);
    bench.place(next, true).unwrap();
    assert_eq!(read(&bench.path("out")), files(&[("dropped", "e"), ("state", "2")]));
}

#[test]
fn a_link_in_the_destination_is_never_written_through() {
    let bench = Bench::new();
    let outside = files(&[("vocab", "precious")]);
    write(&bench.path("outside"), &outside);
    fs::create_dir(bench.path("out")).unwrap();
    symlink(bench.path("outside"), bench.path("out/tokenizer")).unwrap();
    let version = files(&[("tokenizer/vocab", "new")]);
    let cid = bench.publish(&version);
    assert_eq!(bench.place(cid, false).unwrap_err().code, Code::AlreadyExists);
    bench.place(cid, true).unwrap();
    assert_eq!(read(&bench.path("out")), version);
    assert_eq!(read(&bench.path("outside")), outside);
}

#[test]
fn links_are_followed_and_modes_and_empty_directories_arrive() {
    let bench = Bench::new();
    write(&bench.path("blobs"), &files(&[("f00d", "weights")]));
    fs::set_permissions(bench.path("blobs/f00d"), fs::Permissions::from_mode(0o755)).unwrap();
    fs::create_dir_all(bench.path("snapshot/empty")).unwrap();
    symlink("../blobs/f00d", bench.path("snapshot/model")).unwrap();
    bench.place(add(&bench.store, &bench.path("snapshot"), None).unwrap(), false).unwrap();
    assert_eq!(read(&bench.path("out")), files(&[("model", "weights")]));
    assert!(bench.path("out/model").metadata().unwrap().mode() & 0o100 != 0);
    assert!(bench.path("out/empty").is_dir());

    write(&bench.path("agent"), &files(&[("identity.json", "secret"), ("homing.db", "")]));
    for (target, why) in
        [("nowhere", "leads nowhere"), (".", "contains it"), ("../agent/identity.json", "home")]
    {
        symlink(target, bench.path("snapshot/link")).unwrap();
        let refusal = add(&bench.store, &bench.path("snapshot"), None).unwrap_err();
        assert!(refusal.why.as_ref().unwrap().contains(why), "{refusal:?}");
        fs::remove_file(bench.path("snapshot/link")).unwrap();
    }
}

#[test]
fn one_change_among_many_small_files_stores_little() {
    let bench = Bench::new();
    let mut all: Files =
        (0..1_000).map(|n| (format!("{}/{n}", n % 7), format!("{n:>2000}").into_bytes())).collect();
    bench.publish(&all);
    let before = bench.store.recount();
    all.insert("3/500".to_owned(), b"changed".to_vec());
    all.insert("0/new".to_owned(), b"added".to_vec());
    bench.place(bench.publish(&all), false).unwrap();
    let more = bench.store.recount() - before;
    assert!(more < before / 6, "{more} more than {before}");
    assert!(read(&bench.path("out")) == all);
}

#[test]
fn a_manifest_cannot_lead_outside_or_name_a_path_twice() {
    let is_valid = |paths: &[&str]| {
        let mut part = Vec::new();
        for path in paths {
            let (path, body) = match path.strip_prefix("dir ") {
                Some(path) => (path, Body::Directory),
                None => (*path, Body::Inline(b""[..].into())),
            };
            part.extend(homing_types::cbor::encode(&Entry {
                path: path.as_bytes().into(),
                is_executable: false,
                body,
                umask: None,
            }));
        }
        let parts = vec![Blob { cid: id_of(&part), size: part.len() as u64 }];
        let files = paths.iter().filter(|path| !path.starts_with("dir ")).count() as u64;
        let bytes = Manifest { entries: paths.len() as u64, files, size: 0, parts }.to_bytes();
        Manifest::parse(&bytes).and_then(|it| it.walk(|_| Ok(part.clone()), |_| Ok(()))).is_ok()
    };
    assert!(is_valid(&["dir a", "dir a/b", "a/b/c", "a/d", "a-"]));
    let long = "n".repeat(256);
    for paths in [
        &["../x"][..],
        &["/x"],
        &[""],
        &["."],
        &["dir a", "a/../../x"],
        &["dir a", "a//b"],
        &["a\0"],
        &[&long],
        &["a", "a"],
        &["b", "a"],
        &["a/b"],
        &["a", "a/b"],
        &["dir ab", "a/b"],
    ] {
        assert!(!is_valid(paths), "{paths:?}");
    }
}

#[test]
fn the_bytes_of_a_manifest_are_pinned() {
    let bench = Bench::new();
    write(&bench.path("source"), &files(&[("a/b", "x")]));
    for (path, mode) in [("source/a", 0o755), ("source/a/b", 0o644)] {
        fs::set_permissions(bench.path(path), fs::Permissions::from_mode(mode)).unwrap();
    }
    let cid = add(&bench.store, &bench.path("source"), None).unwrap();
    let manifest = Manifest::load(&bench.store.shelves, cid).unwrap().unwrap();
    let part = bench.store.shelves.read(manifest.parts[0].cid, 1_000).unwrap();
    let id = |cid: ContentId| [&b"\x58\x24\x01\x55\x1e\x20"[..], &cid.0].concat();
    let entries = [
        &b"\x83\x41a\xf4\x82\x00\x80\x83\x43a/b\xf4\x82\x02\x81\x82"[..],
        &id(id_of(b"x")),
        b"\x01",
    ];
    assert_eq!(part, entries.concat());
    let top = [&b"homing folder 1\n\x84\x02\x01\x01\x81\x82"[..], &id(id_of(&part)), b"\x18\x38"];
    assert_eq!(manifest.to_bytes(), top.concat());
}

#[test]
fn each_reference_in_a_folder_replaces_and_removes_only_its_own_files() {
    let bench = Bench::new();
    bench.fetch("weights", &files(&[("w/1", "w"), ("LICENSE", "same")]), &[]).unwrap();
    bench.fetch("tokenizer", &files(&[("t/1", "t"), ("LICENSE", "same")]), &[]).unwrap();
    bench.fetch("weights", &files(&[("w/2", "w"), ("w/3", "w")]), &[]).unwrap();
    let both = files(&[("w/2", "w"), ("w/3", "w"), ("t/1", "t"), ("LICENSE", "same")]);
    assert_eq!(read(&bench.path("out")), both);
    for path in ["w/2", "w", "w/2/inner"] {
        let refusal = bench.fetch("tokenizer", &files(&[(path, "other")]), &[]).unwrap_err();
        assert_eq!((refusal.code, read(&bench.path("out"))), (Code::AlreadyExists, both.clone()));
    }
    bench.fetch("tokenizer", &files(&[("t/2", "t")]), &[]).unwrap();
    bench.place(bench.publish(&files(&[("by-cid", "c")])), false).unwrap();
    bench.fetch("next-run", &files(&[("w/2", "n"), ("w/3", "n")]), &[]).unwrap();
    let all = files(&[("w/2", "n"), ("w/3", "n"), ("t/2", "t"), ("by-cid", "c")]);
    assert_eq!(read(&bench.path("out")), all);
}

#[test]
fn a_record_of_0_4_0_belongs_to_the_reference_that_has_had_its_version() {
    let bench = Bench::new();
    let first = bench.publish(&files(&[("w/1", "w")]));
    bench.place(first, false).unwrap();
    // Version 0.4.0 has written an array of the first three fields.
    let record =
        fs::read_dir(bench.path("agent/content/.placed")).unwrap().next().unwrap().unwrap();
    let bytes = fs::read(record.path()).unwrap();
    assert_eq!((bytes[0], &bytes[bytes.len() - 2..]), (0x85, &[0xf6, 0x80][..]));
    fs::write(record.path(), [&[0x83], &bytes[1..bytes.len() - 2]].concat()).unwrap();
    bench.fetch("tokenizer", &files(&[("t", "t")]), &[]).unwrap();
    assert_eq!(read(&bench.path("out")), files(&[("w/1", "w"), ("t", "t")]));
    bench.fetch("weights", &files(&[("w/2", "w")]), &[first]).unwrap();
    assert_eq!(read(&bench.path("out")), files(&[("w/2", "w"), ("t", "t")]));
}
