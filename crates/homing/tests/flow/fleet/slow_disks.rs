//! Members whose disk finishes no sync for as long as the test wants.

use std::process::{Command, Stdio};

use homing_testing::{skip, until};
use tempfile::TempDir;

use super::{Fleet, LOOPBACK, echoes, expose_echo, invite, open, ping, set_policy};
use super::{until_confirmed, until_open, wait_until_closed};
use crate::support::{Home, Running};

const ALLOW_ALL: &str = "default = \"allow\"\n";

struct Disk(TempDir);

impl Disk {
    fn new() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("disk.c"), include_str!("slow_disks.c")).unwrap();
        let mut cc = Command::new("cc");
        cc.args(["-std=c23", "-shared", "-fPIC", "-o", "disk.so", "disk.c"])
            .current_dir(dir.path());
        let Some(built) = cc.output().ok().filter(|_| cfg!(target_os = "linux")) else {
            skip("a blocked disk", "it needs Linux and the C compiler `cc`");
            return None;
        };
        assert!(built.status.success(), "{built:?}");
        Some(Self(dir))
    }

    /// Starts a member on this disk. It has one thread for tasks, which no sync may occupy.
    fn member(&self, name: &str, token: &str) -> Home {
        let mut home = Home::new();
        home.variables = vec![
            ("LD_PRELOAD", self.0.path().join("disk.so").into()),
            ("TEST_DISK_BLOCKED", self.0.path().join("blocked").into()),
            ("TOKIO_WORKER_THREADS", "1".into()),
        ];
        home.start(&[&["--hostname", name, "--join", token], &LOOPBACK[..]].concat());
        until_confirmed(&home);
        home
    }

    fn block(&self) {
        std::fs::write(self.0.path().join("blocked"), "").unwrap();
    }

    fn release(&self) {
        std::fs::remove_file(self.0.path().join("blocked")).unwrap();
    }
}

fn begin(home: &Home, args: &[&str]) -> Running {
    Running(home.command(args).stdout(Stdio::null()).spawn().unwrap())
}

#[test]
fn calls_and_removals_go_on_while_only_the_changes_wait_for_the_disk() {
    let Some(disk) = Disk::new() else { return };
    let Fleet { admin, .. } = &Fleet::new();
    set_policy(admin, ALLOW_ALL);
    let token = invite(admin, &[]);
    let caller = disk.member("caller", &token);
    let host = disk.member("host", &token);
    expose_echo(&host, &["echo"]);

    disk.block();
    let mut changes = vec![begin(&host, &["expose", "9", "--name", "later", "--tcp"])];
    for home in [&caller, &host] {
        changes.push(begin(home, &["name", "alias", "boss", "laptop.research"]));
        home.until_json(&["name", "list"], |names| names.to_string().contains("boss"));
    }
    let first = until_open(&caller, "host.research", "echo");
    assert!(echoes(&first) && echoes(&open(&caller, "host.research", "echo").unwrap()));
    ping(&host, "caller.research");
    admin.json(&["fleet", "remove", "caller"]);
    wait_until_closed(&first);
    assert!(changes.iter_mut().all(|change| change.0.try_wait().unwrap().is_none()));

    disk.release();
    assert!(changes.iter_mut().all(|change| change.0.wait().unwrap().success()));
}

#[test]
fn a_message_is_neither_shown_nor_confirmed_until_it_is_saved() {
    let Some(disk) = Disk::new() else { return };
    let Fleet { admin, .. } = &Fleet::new();
    set_policy(admin, ALLOW_ALL);
    let host = disk.member("host", &invite(admin, &[]));
    ping(admin, "host.research");

    disk.block();
    admin.json(&["send", "host.research", "hello"]);
    admin.until_json(&["outbox"], |outbox| outbox["messages"][0]["state"] == "sending");
    // The ping follows the message on its link.
    ping(admin, "host.research");
    let mut reading = begin(&host, &["recv", "--peek"]);
    ping(&host, "laptop.research");
    assert_eq!(admin.json(&["outbox"])["messages"].as_array().unwrap().len(), 1);
    assert!(reading.0.try_wait().unwrap().is_none());

    disk.release();
    until("the outbox is empty", || admin.run(&["outbox", "-o", "name"]).stdout.is_empty());
    assert_eq!(host.run(&["recv", "--peek", "--json"]).stdout.matches("hello").count(), 1);
}
