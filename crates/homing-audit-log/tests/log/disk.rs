//! Write errors that go away again.

use std::sync::mpsc;

use homing_audit_log::{Log, Options, Reader};
use homing_testing::until;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{SigSet, Signal};

use super::support::{BEGUN, fact, fault, identity, open, record};

fn limit_file_size(bytes: u64) {
    let (_, hard) = getrlimit(Resource::RLIMIT_FSIZE).unwrap();
    setrlimit(Resource::RLIMIT_FSIZE, bytes.min(hard), hard).unwrap();
}

#[test]
fn a_partial_write_is_completed_when_space_returns() {
    // The size limit applies to the whole process, so the test runs in a child.
    if std::env::var_os("HOMING_AUDIT_CHILD").is_none() {
        let child = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "disk::a_partial_write_is_completed_when_space_returns"])
            .env("HOMING_AUDIT_CHILD", "1")
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&child.stdout).contains(" 1 passed"), "{child:?}");
        return;
    }
    SigSet::from(Signal::SIGXFSZ).thread_block().unwrap();
    for (held, file) in [(false, "wal/0000000000000000.wal"), (true, "pending")] {
        let dir = tempfile::tempdir().unwrap();
        record(&open(dir.path()).unwrap(), 0, 1);
        let options = Options { held, ..Options::default() };
        let log = Log::open(dir.path(), &identity(), BEGUN, options).unwrap();
        record(&log, 1, 2);
        let fill = || limit_file_size(dir.path().join(file).metadata().unwrap().len() + 20);
        let append = |n| {
            let (sender, ack) = mpsc::channel();
            log.record(BEGUN, fact(n), move |ack| drop(sender.send(ack)));
            ack
        };
        fill();
        let acks: Vec<_> = (2..10).map(append).collect();
        until("the write fails", || log.write_error().is_some());
        assert!(acks[0].try_recv().is_err(), "acknowledged before it was durable");
        limit_file_size(u64::MAX);
        assert!(acks.iter().all(|ack| ack.recv().unwrap().is_ok()));
        assert_eq!(log.write_error(), None);
        // Closing does not wait for the disk, and the torn write is discarded.
        fill();
        let lost = append(10);
        drop(log);
        limit_file_size(u64::MAX);
        assert!(lost.recv().unwrap().is_err());
        drop(open(dir.path()).unwrap());
        assert_eq!((Reader::open(dir.path()).unwrap().size(), fault(dir.path())), (10, None));
    }
}

#[test]
fn appends_continue_while_tiles_cannot_be_written() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).unwrap();
    std::fs::write(dir.path().join("tile"), "not a directory").unwrap();
    assert!(record(&log, 0, 600).iter().all(Result::is_ok));
    until("the write fails", || log.write_error().is_some());
    std::fs::remove_file(dir.path().join("tile")).unwrap();
    until("the tile is written", || dir.path().join("tile/0/001").exists());
    assert_eq!((log.write_error(), fault(dir.path())), (None, None));
}
