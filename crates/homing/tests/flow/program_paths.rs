//! Units, entries and restarts outlast what package managers do to the program's file.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::support::{Home, binary};

/// A user's home directory, into which versions of the program are installed.
struct Prefix(TempDir);

impl Prefix {
    fn new() -> Self {
        Self(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap())
    }

    fn path(&self, rest: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(rest)
    }

    fn install(&self, folder: &str) -> PathBuf {
        fs::create_dir_all(self.path(folder)).unwrap();
        let file = self.path(folder).join("homing");
        if fs::hard_link(binary(), &file).is_err() {
            // A child of this process could inherit a file that it writes, which then cannot run.
            assert!(Command::new("cp").arg(binary()).arg(&file).status().unwrap().success());
        }
        file
    }

    fn home(&self, program: &Path) -> Home {
        let mut home = Home::of(program);
        home.variables.push(("HOME", self.path("").into()));
        home
    }
}

fn entry(home: &Home) -> PathBuf {
    home.json(&["mcp", "install", "worker"])["entry"]["command"].as_str().unwrap().into()
}

#[test]
fn a_profile_is_named_instead_of_the_store() {
    let prefix = Prefix::new();
    let file = prefix.install("nix/store/one/bin");
    symlink("nix/store/one", prefix.path("profile")).unwrap();
    let link = prefix.path("profile/bin/homing");
    let search = ["nix/store/one/bin", "profile/bin"].map(|dir| prefix.path(dir));
    let mut by_path = prefix.home(&file);
    by_path.variables.push(("PATH", std::env::join_paths(search).unwrap()));
    for home in [prefix.home(&link), by_path] {
        assert_eq!(entry(&home), link);
        let unit = home.run(&["service", "install", "--print"]);
        assert!(unit.stdout.contains(link.to_str().unwrap()), "{unit:?}");
    }
}

#[test]
fn a_program_in_a_cache_is_copied() {
    for cache in ["npm/_npx/1f/node_modules/homing/bin", "uv/archive-v0/1f/bin"] {
        let prefix = Prefix::new();
        let mut home = prefix.home(&prefix.install(cache));
        let printed = home.run(&["service", "install", "--print"]);
        assert!(printed.stderr.contains("may remove"), "{printed:?}");
        assert!(!prefix.path(".local").exists());
        home.binary = entry(&home);
        fs::remove_dir_all(prefix.path(cache)).unwrap();
        assert_eq!(entry(&home), prefix.path(".local/lib/homing/homing"));
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_restart_in_place_runs_the_new_version() {
    let prefix = Prefix::new();
    let link = prefix.path("homing");
    let old = prefix.install("Cellar/homing/1/bin");
    symlink(&old, &link).unwrap();
    let mut home = prefix.home(&link);
    home.spawn(&["daemon", "run", "--listen", "127.0.0.1:0"]);
    home.until_ok(&["info"]);
    let new = prefix.install("Cellar/homing/2/bin");
    fs::remove_file(old).unwrap();
    fs::remove_file(&link).unwrap();
    symlink(&new, &link).unwrap();
    let restarted = home.run(&["restart", "--takeover"]);
    assert!(restarted.code == 0 && restarted.stderr.contains("may pause"), "{restarted:?}");
    let pid = &home.json(&["info"])["pid"];
    assert_eq!(fs::read_link(format!("/proc/{pid}/exe")).unwrap(), new);
}
