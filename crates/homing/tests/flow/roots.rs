//! Backups of a root, and the keys that are issued from it. These tests start no daemon.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use homing_os::clock;
use homing_testing::skip;
use homing_testing::swtpm::program;
use homing_types::root::Predecessor;
use homing_types::{RootKey, identity};
use serde_json::Value;

use crate::support::{Home, Running, binary, converse_with, finished};

/// A test key in the format of age, which is much faster to use than a passphrase.
pub(super) const AGE_KEY: &str =
    "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX";

/// The place where an owner keeps one root.
pub(super) struct Vault {
    backup: String,
    age_key: String,
    dir: Home,
}

impl Vault {
    pub(super) fn new() -> Self {
        let dir = Home::new();
        fs::write(dir.path("age.txt"), AGE_KEY).unwrap();
        Self { backup: file(&dir, "root.age"), age_key: file(&dir, "age.txt"), dir }
    }

    pub(super) fn protect<'a>(&'a self, flags: &[&'a str]) -> Vec<&'a str> {
        [&["key", "protect", &self.backup, "--age-identity", &self.age_key], flags].concat()
    }

    pub(super) fn key<'a>(&'a self, words: &[&'a str]) -> Vec<&'a str> {
        [&["key"], words, &["--root", &self.backup, "--age-identity", &self.age_key]].concat()
    }
}

pub(super) fn file(home: &Home, name: &str) -> String {
    home.path(name).display().to_string()
}

fn unprotected() -> Home {
    let home = Home::new();
    home.json(&["key", "init"]);
    home
}

pub(super) fn protected() -> (Home, Vault) {
    let (home, vault) = (unprotected(), Vault::new());
    home.json(&vault.protect(&[]));
    (home, vault)
}

fn key_text(home: &Home) -> String {
    fs::read_to_string(home.path("identity.json")).unwrap()
}

fn has(tool: &str) -> bool {
    let is_usable = cfg!(target_os = "linux") && program(tool).is_some();
    if !is_usable {
        skip("backups of a root", &format!("`{tool}` for Linux is missing"));
    }
    is_usable
}

fn contains(path: &Path, secret: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| contains(&entry.path(), secret)),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap()).contains(secret),
    }
}

/// Runs a command on a terminal. Each step waits for a text, and answers what it has read.
fn on_terminal(home: &Home, command: &str, steps: &[(&str, Answer<'_>)]) -> bool {
    let mut script = Command::new("script");
    script.args(["-qec", command, "/dev/null"]).env("HOMING_HOME", home.dir());
    let mut child = Running(converse_with(&mut script));
    let (mut screen, mut shown) = (BufReader::new(child.0.stdout.take().unwrap()), Vec::new());
    let mut keyboard = child.0.stdin.take().unwrap();
    for (prompt, answer) in steps {
        let start = shown.len();
        while !shown[start..].ends_with(prompt.as_bytes()) {
            let read = screen.read_until(*prompt.as_bytes().last().unwrap(), &mut shown).unwrap();
            assert!(read > 0, "{}", String::from_utf8_lossy(&shown));
        }
        writeln!(keyboard, "{}", answer(&String::from_utf8_lossy(&shown))).unwrap();
    }
    child.0.wait().unwrap().success()
}

type Answer<'a> = &'a dyn Fn(&str) -> String;

#[test]
fn a_kill_at_any_step_of_protect_keeps_the_root_and_a_second_run_finishes() {
    if !has("strace") {
        return;
    }
    let original = unprotected();
    let (root, id) = (key_text(&original), original.node_id());
    let secret = serde_json::from_str::<Value>(&root).unwrap()["secret_key"].take();
    let mut states = std::collections::BTreeSet::new();
    // One of these calls follows each change to a file. strace counts each of them separately.
    for call in [
        "write",
        "fsync",
        "?rename",
        "?renameat",
        "renameat2",
        "?unlink",
        "unlinkat",
        "fchown",
        "fchmod",
    ] {
        for nth in 1.. {
            let (home, vault) = (original.with_same_key(), Vault::new());
            let mut traced = Command::new("strace");
            traced.args([
                "-f",
                &format!("-etrace={call}"),
                &format!("-einject={call}:signal=KILL:when={nth}"),
            ]);
            let run = traced
                .arg(binary())
                .args(vault.protect(&[]))
                .env("HOMING_HOME", home.dir())
                .output()
                .unwrap();
            if let Some(code) = run.status.code() {
                assert_eq!(code, 0, "{run:?}");
                break;
            }
            let is_root = key_text(&home) == root;
            println!("killed before {call} {nth}; the key file is the root: {is_root}");
            states.insert((is_root, Path::new(&vault.backup).exists()));
            assert_eq!(home.json(&vault.protect(&[]))["changed"], is_root);
            assert_eq!(home.json(&vault.key(&["issue"]))["node_id"], id);
            assert!(
                [home.dir(), vault.dir.dir()]
                    .iter()
                    .all(|dir| !contains(dir, secret.as_str().unwrap()))
            );
        }
    }
    assert_eq!(states, [(true, false), (true, true), (false, true)].into());
}

#[test]
fn age_opens_a_backup_with_its_passphrase_or_as_any_recipient() {
    if !has("age") || !has("script") {
        return;
    }
    let (home, vault) = (unprotected(), Vault::new());
    let (twin, root) = (home.with_same_key(), key_text(&home));
    let (backup, plain) = (file(&vault.dir, "pass.age"), file(&vault.dir, "plain"));
    assert_eq!(home.failure(&["key", "protect", &backup])["code"], "usage");
    fs::write(&plain, "\u{feff}correct horse\r\n").unwrap();
    home.json(&["key", "protect", &backup, "--passphrase-file", &plain]);
    assert!(on_terminal(
        &home,
        &format!("age -d -o {plain} {backup}"),
        &[("passphrase:", &|_| "correct horse".into())]
    ));
    assert_eq!(fs::read_to_string(&plain).unwrap(), root);

    let run =
        |tool, args: &[&str]| finished(Command::new(tool).args(args).output().unwrap()).stdout;
    let second = file(&vault.dir, "second.txt");
    run("age-keygen", &["-o", &second]);
    let [own, other] = [&vault.age_key, &second]
        .map(|key| format!("--recipient={}", run("age-keygen", &["-y", key]).trim()));
    assert_eq!(twin.failure(&vault.protect(&[&other]))["code"], "permission_denied");
    assert_eq!(key_text(&twin), root);
    twin.json(&vault.protect(&[&own, &other]));
    assert_eq!(run("age", &["-d", "-i", &second, &vault.backup]), root);
    run("age", &[&own, "-o", &vault.backup, &plain]);
    twin.json(&vault.key(&["issue", "--renew"]));
}

#[test]
fn words_are_typed_back_before_the_root_goes() {
    if !has("script") {
        return;
    }
    let (home, next) = (unprotected(), Home::new());
    let (root, paper) = (key_text(&home), file(&next, "paper"));
    assert_eq!(home.failure(&["key", "protect", "--words"])["code"], "usage");
    let write_down = |screen: &str| {
        assert_eq!(key_text(&home), root);
        let words = screen.rsplit("address.").next().unwrap().split("Press").next().unwrap();
        fs::write(&paper, words.to_uppercase()).unwrap();
        String::new()
    };
    let read_out = |_: &str| fs::read_to_string(&paper).unwrap().trim().replace('\r', "");
    let wrong = |_: &str| "abandon ".repeat(23) + "art";
    let steps: [(_, Answer<'_>); 4] = [
        ("hide them.", &write_down),
        ("words:", &wrong),
        ("hide them.", &write_down),
        ("words:", &read_out),
    ];
    assert!(on_terminal(&home, &format!("{} key protect --words", binary().display()), &steps));
    assert_ne!(key_text(&home), root);
    let issue = ["key", "issue", "--root", &paper];
    assert_eq!(next.json(&issue)["node_id"], home.node_id());
    let test = format!("{} key protect --words", binary().display());
    assert!(on_terminal(&home, &test, &[("words:", &read_out)]));
    assert!(!on_terminal(&home, &test, &[("words:", &wrong)]));
    assert_eq!(home.failure(&["key", "protect", "--words"])["code"], "usage");
    for (last, why) in [("", "not 23"), ("zoo", "out of order"), ("artt", "word 24")] {
        fs::write(&paper, "abandon ".repeat(23) + last).unwrap();
        assert!(next.failure(&issue)["why"].to_string().contains(why));
    }
}

#[test]
fn no_root_and_no_other_identity_is_overwritten() {
    let (home, (other, vault)) = (unprotected(), protected());
    let (root, copy) = (key_text(&home), file(&vault.dir, "copy.json"));
    home.json(&["key", "backup", &copy]);
    let (inside, working) = (file(&home, "root.age"), file(&vault.dir, "working.json"));
    home.json(&["key", "issue", "--root", &copy, "--output", &working]);
    for (command, code) in [
        (vault.protect(&[]), "already_exists"),
        (vault.key(&["issue"]), "already_exists"),
        (vault.key(&["issue", "--output", &vault.backup]), "identity_invalid"),
        (vault.key(&["issue", "--output", "json"]), "usage"),
        (vault.key(&["issue", "label"]), "usage"),
        (vec!["key", "protect", &copy], "already_exists"),
        (vec!["key", "protect", &inside, "--age-identity", &vault.age_key], "usage"),
        (vec!["key", "issue", "--root", &copy], "already_exists"),
        (vec!["key", "issue", "--root", &working], "usage"),
        (vec!["key", "import", &working], "already_exists"),
        (vec!["key", "backup", &working], "already_exists"),
    ] {
        assert_eq!(home.failure(&command)["code"], code, "{command:?}");
        assert_eq!(key_text(&home), root);
    }
    assert_eq!(other.failure(&Vault::new().protect(&[]))["code"], "already_exists");
}

#[test]
fn a_key_from_a_clock_that_is_ahead_does_not_replace_a_good_one() {
    let (home, usb, root) = (Home::new(), Home::new(), RootKey::from_seed([5; 32]));
    let [good, ahead] = [0_u8, 24].map(|hours| {
        let issued = clock::wall().after(Duration::from_secs(u64::from(hours) * 3_600));
        let key = root.issue(issued, [hours; 32], Predecessor::default()).unwrap();
        let path = file(&usb, &format!("{hours}.json"));
        fs::write(&path, identity::to_json(&key)).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path
    });
    home.json(&["key", "import", &good]);
    let before = key_text(&home);
    assert!(home.failure(&["key", "import", &ahead])["why"].to_string().contains("future"));
    assert_eq!(key_text(&home), before);

    home.json(&["config", "set", "listen", "127.0.0.1:0"]);
    assert!(home.failure(&["up", "--identity", &ahead])["why"].to_string().contains("future"));
    home.json(&["up", "--identity", &good, "--hostname", "a"]);
}

#[test]
fn protect_follows_a_link_but_leaves_the_key_of_another_program_alone() {
    let (home, volume, vault) = (Home::new(), unprotected(), Vault::new());
    std::os::unix::fs::symlink(volume.path("identity.json"), home.path("identity.json")).unwrap();
    home.json(&vault.protect(&[]));
    assert!(home.path("identity.json").is_symlink() && key_text(&volume).contains("certificate"));

    let pem = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
    fs::write(volume.path("identity.json"), &pem).unwrap();
    assert!(home.failure(&Vault::new().protect(&[]))["why"].to_string().contains("PKCS#8"));
    assert_eq!(key_text(&volume), pem);
}

#[test]
fn a_label_keeps_its_address_and_its_epoch() {
    let (mut ci, store, host) = (Home::new(), Home::new(), Home::new());
    let secret = file(&store, "owner");
    ci.json(&["key", "owner-secret", &secret]);
    assert_eq!(ci.json(&["key", "owner-secret", &secret])["changed"], false);
    let text = fs::read_to_string(&secret).unwrap();
    ci.variables.push(("HOMING_OWNER_SECRET", text.clone().into()));
    let [first, second, third] = ["1", "2", "3"].map(|name| file(&store, name));
    let stolen = ci.json(&["key", "issue", "w-1", "--stolen", "--output", &first]);
    assert_ne!(ci.json(&["key", "issue", "w-2", "--output", &third])["address"], stolen["address"]);
    for (label, is_new) in [("w-2", false), ("mistyped", true)] {
        let retired = ci.run(&["key", "retire", label, "--to", &file(&store, label)]);
        for done in [retired, ci.run(&["key", "issue", label, "--stolen", "--output", "-"])] {
            assert_eq!(done.stderr.contains("no earlier key"), is_new, "{}", done.stderr);
        }
    }

    // The epoch comes from the issuer's note, and then from the file that is replaced.
    fs::write(&second, ci.run(&["key", "issue", "w-1", "--output", "-"]).stdout).unwrap();
    host.json(&["key", "import", &first]);
    let imported = host.json(&["key", "import", &second]);
    assert_eq!(host.failure(&["key", "import", &first])["code"], "key_replaced");
    let mut piped = host.command(&["key", "issue", "w-1", "--renew", "--root", "-", "--json"]);
    let output = piped.stdin(fs::File::open(&secret).unwrap()).output().unwrap();
    for key in [imported, serde_json::from_slice(&output.stdout).unwrap()] {
        assert_eq!((&key["address"], &key["changed"]), (&stolen["address"], &true.into()));
        assert_eq!(key["certificate"]["epoch"], stolen["certificate"]["generation"]);
    }
    let unaware = file(&store, "unaware");
    store.json(&["key", "issue", "w-1", "--root", &secret, "--output", &unaware]);
    assert!(host.failure(&["key", "import", &unaware])["hint"].to_string().contains("--epoch"));
    assert_eq!(ci.failure(&["key", "issue"])["code"], "usage");
    assert!(
        !ci.failure(&["key", "issue", "w-1", "--root", text.trim()])
            .to_string()
            .contains(&text[20..40])
    );
    fs::write(&secret, format!("{}00000000{}", &text[..20], &text[28..])).unwrap();
    assert_eq!(ci.failure(&["key", "issue", "w-1", "--root", &secret])["code"], "identity_invalid");
}
