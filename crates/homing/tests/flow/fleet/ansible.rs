//! Runs the playbook of `docs/guides/ansible.md` with real Ansible and a real PostgreSQL.
//!
//! Each host is a home on this machine, which Ansible reaches through an interpreter of its own.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use homing_testing::ReservedPort;
use homing_testing::swtpm::program;
use homing_testing::{postgres, skip, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Home, binary, finished};

const GUIDE: &str = include_str!("../../../../../docs/guides/ansible.md");
const HOSTS: [&str; 4] = ["relay", "admin", "db", "worker"];

fn block(language: &str) -> &'static str {
    let (_, rest) = GUIDE.split_once(&format!("```{language}\n")).unwrap();
    rest.split("```").next().unwrap()
}

fn write_inventory(folder: &Path, homes: &[Home; 4]) {
    symlink(binary(), folder.join("homing")).unwrap();
    let mut inventory = String::new();
    for (host, home) in HOSTS.iter().zip(homes) {
        let python = folder.join(format!("python-{host}"));
        let (home, path) = (home.dir().display(), folder.display());
        let script = format!(
            "#!/bin/sh\nexec env HOMING_HOME={home} PATH={path}:$PATH /usr/bin/python3 \"$@\"\n"
        );
        fs::write(&python, script).unwrap();
        fs::set_permissions(&python, fs::Permissions::from_mode(0o755)).unwrap();
        inventory += &format!(
            "{host} ansible_connection=local ansible_host=127.0.0.1 ansible_python_interpreter={}\n",
            python.display()
        );
    }
    fs::write(folder.join("inventory"), inventory).unwrap();
}

/// Runs the playbook, and returns the tasks that it reports as changed, each with its host.
fn run(folder: &Path, flags: &[&str]) -> BTreeSet<String> {
    let mut command = Command::new("ansible-playbook");
    command.current_dir(folder).stdin(Stdio::null()).env("HOME", folder).env("LC_ALL", "C.UTF-8");
    command.args(["-i", "inventory", "--skip-tags", "systemd", "site.yml"]).args(flags);
    let done = finished(command.output().unwrap());
    assert_eq!(done.code, 0, "{}{}", done.stdout, done.stderr);

    let (mut task, mut changed) = ("", BTreeSet::new());
    for line in done.stdout.lines() {
        if let Some(title) = line.strip_prefix("TASK [") {
            task = title.split(']').next().unwrap();
        } else if let Some(host) = line.strip_prefix("changed: [") {
            changed.insert(format!("{}: {task}", host.split([']', ' ']).next().unwrap()));
        }
    }
    changed
}

/// Cuts a host's power, and starts what its unit would start.
fn reboot(homes: &mut [Home; 4]) {
    for home in &*homes {
        let pid = home.json(&["info"])["pid"].as_i64().unwrap();
        kill(Pid::from_raw(pid.try_into().unwrap()), Signal::SIGKILL).unwrap();
        until("the daemon is gone", || home.run(&["info"]).code != 0);
    }
    for home in homes.iter_mut().rev() {
        home.spawn(&["daemon", "run"]);
    }
}

#[test]
fn a_playbook_changes_nothing_twice_foresees_an_edit_and_outlasts_a_reboot() {
    let (Some(_), Some(psql)) = (program("ansible-playbook"), postgres::psql()) else {
        return skip("the playbook", "Ansible or psql is not installed");
    };
    let cluster = match postgres::start_cluster(false) {
        Ok(cluster) => cluster,
        Err(reason) => return skip("the playbook", &reason),
    };
    let (folder, mut homes) = (tempfile::tempdir().unwrap(), HOSTS.map(|_| Home::new()));
    let folder = folder.path();
    write_inventory(folder, &homes);
    for home in &homes {
        let settings =
            "listen = \"127.0.0.1:0\"\nrelay.quic_port = 0\ngateway.listen = \"127.0.0.1:0\"\n";
        home.configure(settings).unwrap();
    }

    let (relay, local) = (ReservedPort::any(), ReservedPort::any());
    let port = local.address().port().to_string();
    let playbook = block("yaml")
        .replace("no_log: true", "no_log: false")
        .replace("0.0.0.0:", "127.0.0.1:")
        .replace("relay_port: 3340", &format!("relay_port: {}", relay.address().port()))
        .replace("postgres: 5432", &format!("postgres: unix:{}/.s.PGSQL.5432", cluster.display()))
        .replace("local_port: 5432", &format!("local_port: {port}"));
    fs::write(folder.join("site.yml"), &playbook).unwrap();
    fs::write(folder.join("policy.toml"), block("toml")).unwrap();
    let query = || {
        let flags = ["-h", "127.0.0.1", "-p", &port, "-U", "postgres", "-Atc", "select 6 * 7"];
        let done = finished(Command::new(&psql).args(flags).output().unwrap());
        if done.stdout == "42\n" { Ok(()) } else { Err(done) }
    };

    assert_eq!(run(folder, &[]).len(), 8);
    until("psql reaches the database", query);
    assert_eq!(run(folder, &[]), BTreeSet::new());

    let edits = [
        (
            "site.yml",
            playbook.replace("--peer-timeout 10s", "--peer-timeout 20s"),
            "db: Run the member",
        ),
        (
            "policy.toml",
            block("toml").replace("\"postgres\"", "\"postgres\", \"ping\""),
            "admin: Set its policy",
        ),
    ];
    for (file, text, task) in edits {
        fs::write(folder.join(file), text).unwrap();
        let expected = BTreeSet::from([task.to_owned()]);
        assert_eq!(run(folder, &["--check"]), expected);
        assert_eq!(run(folder, &[]), expected);
    }

    reboot(&mut homes);
    until("psql reaches the database again", query);
}
