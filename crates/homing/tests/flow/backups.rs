//! One backup of every key on a machine, its reminder, and its restore.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::Value;

use super::roots::{AGE_KEY, file, protected};
use crate::support::{Home, agent, finished, relay};

const KEY: &str = "fleets/research/key.json";
const LEDGER: &str = "fleets/research/ledger";

/// Creates a home with an identity and a fleet key, and no daemon.
fn administrator() -> Home {
    let home = Home::new();
    home.json(&["key", "init"]);
    home.json(&["fleet", "create", "research"]);
    home
}

fn back_up(home: &Home, disk: &Home, name: &str) -> String {
    let copy = file(disk, name);
    home.json(&["key", "backup", &copy]);
    copy
}

fn read(home: &Home, path: &str) -> Vec<u8> {
    fs::read(home.path(path)).unwrap()
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Returns what the daemon's reminder says, if there is one.
fn reminder(home: &Home) -> Option<String> {
    let info = home.json(&["info"]);
    let item =
        info["health"].as_array().unwrap().iter().find(|it| it["code"] == "key_not_backed_up");
    item.map(|item| item["text"].to_string())
}

fn actions(report: &Value) -> Vec<&str> {
    report["keys"].as_array().unwrap().iter().map(|key| key["action"].as_str().unwrap()).collect()
}

#[test]
fn a_lost_administrator_returns_from_one_file_and_each_new_key_is_due() {
    let (_relay, url) = relay();
    let (mut laptop, disk) = (agent("laptop", &url), Home::new());
    let copy = back_up(&laptop, &disk, "copy");
    assert_eq!(reminder(&laptop), None);
    for change in [["create", "research"], ["rotate", "--yes"]] {
        laptop.json(&[&["fleet"], change.as_slice()].concat());
        assert!(reminder(&laptop).unwrap().contains("fleet research"));
        assert_eq!(laptop.json(&["key", "backup", &copy])["changed"], true);
        assert_eq!(reminder(&laptop), None);
    }
    let id = laptop.node_id();
    laptop.kill();

    let mut spare = Home::new();
    assert_eq!(actions(&spare.json(&["key", "restore", &copy])), ["restored", "restored"]);
    assert_eq!(read(&spare, KEY), read(&laptop, KEY));
    assert_eq!(mode(&spare.path("fleets/research")), 0o700);
    assert_eq!([mode(&spare.path(KEY)), mode(&spare.path("identity.json"))], [0o600; 2]);
    spare.start(&["--hostname", "laptop", "--listen", "127.0.0.1:0", "--relay", &url]);
    assert_eq!((spare.node_id(), reminder(&spare)), (id, None));
    spare.until_ok(&["fleet", "invite", "research", "--tag", "worker"]);
}

#[test]
fn a_backup_with_a_fleet_key_is_still_an_identity() {
    let (home, disk) = (administrator(), Home::new());
    let copy = back_up(&home, &disk, "copy");
    let shown = Home::new().json(&["key", "show", "--identity", &copy]);
    assert_eq!(shown["node_id"], home.node_id());
    assert_eq!(Home::new().json(&["key", "import", &copy])["node_id"], home.node_id());
    assert_eq!(home.json(&["key", "backup", &copy])["changed"], false);
}

#[test]
fn an_old_backup_undoes_nothing_and_a_new_one_replaces_a_retired_key() {
    let (home, disk, behind) = (administrator(), Home::new(), Home::new());
    let old = back_up(&home, &disk, "old");
    behind.json(&["key", "restore", &old]);
    home.json(&["fleet", "invite", "research", "--tag", "worker"]);
    home.json(&["fleet", "rotate", "--yes"]);
    let before = (read(&home, KEY), read(&home, LEDGER));
    assert_eq!(actions(&home.json(&["key", "restore", &old])), ["unchanged", "kept"]);
    assert_eq!((read(&home, KEY), read(&home, LEDGER)), before);

    let new = back_up(&home, &disk, "new");
    assert_eq!(behind.failure(&["key", "backup", &new])["code"], "already_exists");
    assert_eq!(actions(&behind.json(&["key", "restore", &new])), ["unchanged", "replaced"]);
    assert_eq!((read(&behind, KEY), read(&behind, LEDGER)), before);
}

#[test]
fn a_different_key_stops_the_restore_before_anything_is_written() {
    let (home, disk, other, namesake) =
        (administrator(), Home::new(), Home::new(), administrator());
    let copy = back_up(&home, &disk, "copy");
    let id = other.json(&["key", "init"])["node_id"].clone();
    assert_eq!(other.failure(&["key", "restore", &copy])["code"], "already_exists");
    assert!(!other.path("fleets").exists());
    let report = other.json(&["key", "restore", &copy, "--skip-existing"]);
    assert_eq!(actions(&report), ["skipped", "restored"]);
    assert_eq!(id, other.node_id());
    let report = namesake.json(&["key", "restore", &copy, "--skip-existing"]);
    assert_eq!(actions(&report), ["skipped", "skipped"]);
    assert_eq!(namesake.failure(&["key", "backup", &copy])["code"], "already_exists");
}

#[test]
fn an_update_keeps_a_key_that_was_moved_offline() {
    let (home, disk, spare) = (administrator(), Home::new(), Home::new());
    let (copy, key) = (back_up(&home, &disk, "copy"), read(&home, KEY));
    fs::remove_dir_all(home.path("fleets")).unwrap();
    home.json(&["fleet", "create", "second"]);
    home.json(&["key", "backup", &copy]);
    assert_eq!(actions(&spare.json(&["key", "restore", &copy])), ["restored"; 3]);
    assert_eq!(read(&spare, KEY), key);
}

#[test]
fn an_encrypted_backup_of_only_a_fleet_opens_from_a_password_manager() {
    let (home, disk, spare) = (administrator(), Home::new(), Home::new());
    fs::remove_file(home.path("identity.json")).unwrap();
    fs::write(home.path("fleets/research/notes"), [0xff, 0, b'"']).unwrap();
    let (copy, age) = (file(&disk, "copy"), file(&disk, "age.txt"));
    fs::write(&age, AGE_KEY).unwrap();
    assert_eq!(home.json(&["key", "backup", &copy, "--age-identity", &age])["encrypted"], true);
    let text = fs::read_to_string(&copy).unwrap();
    assert!(!text.contains("secret_key"));
    assert_eq!(home.failure(&["key", "backup", &copy])["code"], "already_exists");
    fs::write(&copy, serde_json::json!({"title": "Homing", "notes": text}).to_string()).unwrap();
    spare.json(&["key", "restore", &copy, "--age-identity", &age]);
    assert_eq!(read(&spare, "fleets/research/notes"), [0xff, 0, b'"']);
    assert!(!spare.path("identity.json").exists());
    spare.json(&["fleet", "invite", "research"]);
}

#[test]
fn a_relay_beside_the_agent_returns_to_its_own_home() {
    let ((mut relay, _), old, new) = (relay(), Home::new(), Home::new());
    relay.kill();
    fs::create_dir(old.path(".homing-relay")).unwrap();
    let names = ["identity.json", "relay-certificate.pem"];
    for name in names {
        fs::copy(relay.path(name), old.path(".homing-relay").join(name)).unwrap();
    }
    let copy = file(&old, "copy");
    for (user, verb) in [(&old, "backup"), (&new, "restore")] {
        let mut command = user.command(&["key", verb, &copy]);
        let done =
            finished(command.env_remove("HOMING_HOME").env("HOME", user.dir()).output().unwrap());
        assert_eq!(done.code, 0, "{done:?}");
    }
    for name in names {
        assert_eq!(read(&new, &format!(".homing-relay/{name}")), read(&relay, name));
    }
    assert!(!new.path(".homing").exists());
}

#[test]
fn a_copied_directory_or_a_fleet_key_alone_restores_an_administrator() {
    let (home, disk, spare) = (administrator(), Home::new(), Home::new());
    for source in ["", "fleets", "fleets/research", KEY] {
        let spare = Home::new();
        spare.json(&["key", "restore", &file(&home, source)]);
        spare.json(&["fleet", "invite", "research"]);
    }
    let (key, update) = (file(&disk, "key.json"), file(&disk, "update"));
    fs::copy(home.path(KEY), &key).unwrap();
    assert_eq!(spare.failure(&["key", "restore", &key])["code"], "usage");
    fs::write(&update, home.run(&["fleet", "export", "research"]).stdout).unwrap();
    for source in [&key, &update] {
        spare.json(&["key", "restore", source, "--fleet", "research"]);
    }
    spare.json(&["fleet", "invite", "research"]);
}

#[test]
fn a_working_key_is_due_after_an_issue_and_its_root_stays_offline() {
    let ((mut home, vault), disk, spare) = (protected(), Home::new(), Home::new());
    home.start(&["--listen", "127.0.0.1:0"]);
    assert_eq!(reminder(&home), None);
    let old = back_up(&home, &disk, "old");
    home.json(&vault.key(&["issue", "--renew"]));
    assert!(reminder(&home).is_some());
    assert_eq!(actions(&home.json(&["key", "restore", &old])), ["kept"]);
    home.json(&["key", "backup", &old]);
    assert_eq!(reminder(&home), None);
    let mut restore = vault.protect(&[]);
    restore[1] = "restore";
    assert!(spare.json(&restore)["certificate"].is_object());
}

#[test]
fn the_printed_commands_lead_from_a_new_fleet_to_its_restore() {
    let disk = Home::new();
    let paste = |home: &Home, printed: &str| {
        let line = printed.lines().find_map(|line| line.split_once(": homing key ")).unwrap().1;
        // A shell would do this.
        let line = line.replace('~', disk.dir().to_str().unwrap());
        let args: Vec<_> = ["key"].into_iter().chain(line.split(' ')).collect();
        let done = finished(home.command(&args).current_dir(disk.dir()).output().unwrap());
        assert_eq!(done.code, 0, "{done:?}");
        done.stdout
    };
    let home = Home::new();
    home.json(&["key", "init"]);
    let created = home.run(&["fleet", "create", "research"]);
    let saved = paste(&home, &(created.stdout + &created.stderr));
    assert!(disk.path("keys.json").exists());
    let restored = paste(&Home::new(), &saved);
    assert!(restored.contains(": homing up\n"), "{restored}");
}

#[test]
fn a_fleet_key_outside_the_home_is_copied_or_its_absence_is_an_error() {
    let (home, disk) = (Home::new(), Home::new());
    let (drive, moved) = (file(&disk, "drive"), file(&disk, "moved"));
    home.json(&["key", "init"]);
    home.json(&["fleet", "create", "research", "--keys", &drive, "--no-join"]);
    let new = Home::new();
    new.json(&["key", "restore", &back_up(&home, &disk, "first.json")]);
    assert_eq!(read(&new, KEY), read(&disk, "drive/research/key.json"));

    fs::rename(&drive, &moved).unwrap();
    back_up(&home, &disk, "first.json");
    let second = file(&disk, "second.json");
    assert!(home.failure(&["key", "backup", &second]).to_string().contains("fleet research"));
    assert_eq!(home.json(&["key", "backup", &second, "--keys", &moved])["keys"][1]["path"], KEY);

    fs::remove_dir_all(&moved).unwrap();
    home.json(&["key", "backup", "--done"]);
    back_up(&home, &disk, "third.json");
}

#[test]
fn a_public_age_key_alone_encrypts_a_backup_and_replaces_none() {
    const RECIPIENT: &str = "age1zvkyg2lqzraa2lnjvqej32nkuu0ues2s82hzrye869xeexvn73equnujwj";
    let (home, disk) = (administrator(), Home::new());
    let (copy, secret) = (file(&disk, "keys.age"), file(&disk, "age.txt"));
    let backup = ["key", "backup", &copy, "--recipient", RECIPIENT];
    assert_eq!(home.json(&backup)["encrypted"], true);
    assert_eq!(home.failure(&backup)["code"], "already_exists");

    fs::write(&secret, AGE_KEY).unwrap();
    let new = Home::new();
    new.json(&["key", "restore", &copy, "--age-identity", &secret]);
    assert_eq!(read(&new, KEY), read(&home, KEY));
}

#[test]
fn a_relay_at_a_new_address_makes_a_backup_due() {
    let (mut home, disk) = (administrator(), Home::new());
    back_up(&home, &disk, "keys.json");
    let (_relay, url) = relay();
    home.json(&["fleet", "relay", "add", &url]);
    home.start(&["--listen", "127.0.0.1:0"]);
    assert!(reminder(&home).unwrap().contains("a new relay of fleet research"));
    back_up(&home, &disk, "keys.json");
    assert_eq!(reminder(&home), None);
}
