//! Keys from other tools, outside the home directory, and mounted as secrets.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use data_encoding::HEXLOWER;
use homing_testing::skip;

use crate::support::{Home, finished};

fn shell(dir: &Home, script: &str) -> Vec<u8> {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir.dir()).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    output.stdout
}

fn path(dir: &Home, file: &str) -> String {
    dir.path(file).display().to_string()
}

fn is_installed(program: &str) -> bool {
    let found = Command::new(program).arg("-?").output().is_ok();
    if !found {
        skip("keys", &format!("{program} is not installed"));
    }
    found
}

/// Imports `file` and compares the result with the last 32 bytes of the tool's public key.
fn assert_imports(dir: &Home, file: &str, public: &[u8]) {
    let (home, file) = (Home::new(), path(dir, file));
    assert_eq!(home.json(&["key", "import", &file])["changed"], true);
    assert_eq!(home.json(&["key", "import", &file])["changed"], false);
    assert_eq!(
        home.json(&["key", "show"])["public_key"],
        HEXLOWER.encode(&public[public.len() - 32..])
    );
}

fn assert_refused(dir: &Home, cases: &[(&str, &str)]) {
    for (file, cause) in cases {
        let error = dir.failure(&["key", "check", &path(dir, file)]);
        assert!(error["why"].as_str().unwrap().contains(cause), "{file}: {error}");
    }
}

#[test]
fn openssh_keys_are_imported_or_refused_with_the_cause() {
    if !is_installed("ssh-keygen") {
        return;
    }
    let dir = Home::new();
    let public = shell(
        &dir,
        r"ssh-keygen -q -t ed25519 -N '' -f plain
        ssh-keygen -q -t ed25519 -N secret -a 1 -f locked
        ssh-keygen -q -t ecdsa -N '' -f ecdsa
        ssh-keygen -q -t rsa -b 1024 -N '' -f rsa
        sed 's/^/  /; s/$/\r/' plain > pasted
        head -4 plain > cut
        cut -d' ' -f2 plain.pub | base64 -d",
    );
    assert_imports(&dir, "plain", &public);
    assert_imports(&dir, "pasted", &public);
    assert_refused(
        &dir,
        &[
            ("locked", "passphrase"),
            ("ecdsa", "Ed25519"),
            ("rsa", "Ed25519"),
            ("plain.pub", "public key"),
            ("cut", "incomplete"),
        ],
    );
    dir.json(&["key", "init"]);
    assert_eq!(dir.failure(&["key", "import", &path(&dir, "plain")])["code"], "already_exists");
}

#[test]
fn pkcs8_keys_are_imported_or_refused_with_the_cause() {
    if !is_installed("openssl") {
        return;
    }
    let dir = Home::new();
    let public = shell(
        &dir,
        "openssl genpkey -algorithm ed25519 -out pem
        openssl pkey -in pem -outform DER -out der
        openssl pkey -in pem -text -out annotated
        openssl pkey -in pem -aes128 -passout pass:secret -out locked
        openssl pkey -in pem -pubout -out public
        openssl genpkey -algorithm x25519 -out x25519
        openssl pkey -in pem -pubout -outform DER",
    );
    for file in ["pem", "der", "annotated"] {
        assert_imports(&dir, file, &public);
    }
    assert_refused(
        &dir,
        &[("locked", "passphrase"), ("x25519", "Ed25519"), ("public", "public key")],
    );
}

#[test]
fn key_and_configuration_are_read_as_windows_saves_them() {
    let home = Home::new();
    home.json(&["key", "init"]);
    let (id, key) = (home.node_id(), fs::read_to_string(home.path("identity.json")).unwrap());
    for utf_16 in [false, true] {
        for (file, text) in [("identity.json", key.as_str()), ("config.toml", "name = \"a\"\n")] {
            let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
            let wide = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            fs::write(home.path(file), if utf_16 { wide } else { text.into_bytes() }).unwrap();
        }
        assert_eq!(home.node_id(), id);
        assert_eq!(home.run(&["config", "get", "name"]).stdout, "a\n");
    }
}

#[test]
fn a_key_outside_the_home_is_used_by_every_command() {
    let (keys, home) = (Home::new(), Home::new());
    let (file, other, card) =
        (path(&keys, "identity.json"), path(&keys, "other"), path(&keys, "card"));
    let up = ["up", "--listen", "127.0.0.1:0", "--identity", &file];
    home.follow_hint(&home.failure(&up));
    home.json(&up);
    home.json(&["card", "init", &card]);
    home.json(&["card", "publish", &card]);
    home.json(&["key", "init", "--identity", &other]);
    assert_eq!(home.failure(&["status", "--identity", &other])["code"], "already_exists");
    home.json(&["down", "--identity", &file]);
    assert_eq!(home.json(&["key", "init"])["changed"], false);
    assert_eq!(home.json(&["up"])["info"]["node_id"], keys.node_id());
    home.json(&["down"]);
    fs::remove_file(&file).unwrap();
    assert_eq!(
        home.failure(&["key", "init"])["code"],
        "identity_invalid",
        "a lost key is not replaced"
    );
    assert!(!home.path("identity.json").exists());
}

#[test]
fn a_mounted_secret_works_with_a_warning() {
    if !nix::unistd::geteuid().is_root() {
        return skip("keys", "creating a root-owned key requires root");
    }
    let home = Home::new();
    home.json(&["key", "init"]);
    shell(&home, "chmod 444 identity.json");
    let started = home.run(&["up", "--listen", "127.0.0.1:0"]);
    assert!(started.code == 0 && started.stderr.contains("defaultMode"), "{started:?}");
    for (mode, item) in [("440", "key_group_readable"), ("466", "key_permissions"), ("400", "")] {
        shell(&home, &format!("chmod {mode} identity.json"));
        let health = home.json(&["info"])["health"].to_string();
        for code in ["key_world_readable", "key_group_readable", "key_permissions"] {
            assert_eq!(health.contains(code), code == item, "{mode}: {health}");
        }
    }
}

#[test]
fn an_unwritable_home_is_a_permission_error() {
    let home = Home::new();
    // Root ignores permissions, and another user may be unable to enter the build directory.
    shell(&home, &format!("ln '{0}' . || cp '{0}' .; chmod 555 .", env!("CARGO_BIN_EXE_homing")));
    let mut command = home.program(home.path("homing"));
    command.args(["up", "--json"]);
    if nix::unistd::geteuid().is_root() {
        command.uid(65_534);
    }
    let done = finished(command.output().unwrap());
    fs::set_permissions(home.dir(), PermissionsExt::from_mode(0o700)).unwrap();
    assert_eq!(done.error()["code"], "permission_denied", "{done:?}");
}

#[test]
fn a_backup_is_private_restores_the_address_and_replaces_nothing() {
    let (home, disk, other) = (Home::new(), Home::new(), Home::new());
    let (address, copy) = (home.json(&["key", "init"])["address"].clone(), path(&disk, "copy"));
    assert_eq!(home.failure(&["key", "backup", &path(&home, "copy")])["code"], "usage");
    assert!(!home.path("key-backed-up").exists());
    assert_eq!(home.json(&["key", "backup", &copy])["changed"], true);
    assert_eq!(home.json(&["key", "backup", &copy])["changed"], false);
    assert!(home.path("key-backed-up").exists());
    assert_eq!(fs::metadata(&copy).unwrap().permissions().mode() & 0o777, 0o600);
    other.json(&["key", "init"]);
    assert_eq!(other.failure(&["key", "backup", &copy])["code"], "already_exists");
    assert_eq!(Home::new().json(&["key", "import", &copy])["address"], address);
}
