//! `cargo xtask compat COMMIT` runs daemons and relays of a released commit with today's, and
//! type-checks its Rust examples against today's crates.
//!
//! The scenarios are in `crates/homing/tests/flow/compat.rs`. The old binary is kept in
//! `target/compat`, so each commit is built once.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::foreign::Tools;
use crate::old_source::{self, Libraries};
use crate::report::Report;
use crate::run;
use crate::suites::{self, COMPAT};
use crate::tally::Tally;

/// Crates that the simulator needs optimised. A few daemons do not, and they compile slowly.
const UNOPTIMISED: [&str; 2] = ["homing-core", "homing-sim"];

/// Tests against each commit or tag, with `$HOMING_BIN` as the new side if it is set.
pub fn all(root: &Path, revisions: &[String]) -> Result<bool> {
    let commits = revisions.iter().map(|name| commit(root, name)).collect::<Result<Vec<_>>>()?;
    let suite = suites::build_cli(root)?;
    let new = std::env::var_os("HOMING_BIN").map(std::path::absolute).transpose()?;
    let mut report = Report::default();
    for (name, commit) in revisions.iter().zip(commits) {
        report.part(&format!("source of {name}"), || check_source(root, &commit, &[]));
        let old = build(root, &commit).with_context(|| format!("building {name}"))?;
        let mut binaries = Tools::from([("HOMING_TEST_OLD_BINARY", old.into())]);
        binaries.extend(new.iter().map(|path| ("HOMING_TEST_BINARY", path.into())));
        let tests = suite.command(&binaries, &[COMPAT, "--test-threads=2"]);
        report.part(&format!("with {name}"), || Tally::of_libtest(&tests.stream()?).not_empty());
    }
    Ok(report.finish())
}

/// Only type-checks a commit's examples, and the programs whose main files are named.
///
/// The command line has to be named, because it also uses internal crates, which may change.
pub fn source(root: &Path, name: &str, files: &[String]) -> Result<bool> {
    let commit = commit(root, name)?;
    let mut report = Report::default();
    report.part(&format!("source of {name}"), || check_source(root, &commit, files));
    Ok(report.finish())
}

fn check_source(root: &Path, commit: &str, files: &[String]) -> Result<Tally> {
    let programs = [&old_source::examples(root, commit)?, files].concat();
    Libraries::build(root)?.check(&unpack(root, commit)?, &programs)
}

/// Returns the full hash of a commit or tag.
fn commit(root: &Path, name: &str) -> Result<String> {
    let args =
        ["rev-parse", "--verify", "--quiet", "--end-of-options", &format!("{name}^{{commit}}")];
    let hash = run::program(root, "git", &args).quiet()?.lines.pop();
    hash.with_context(|| {
        format!(
            "`{name}` is not a commit or tag here; in a shallow clone, run `git fetch --unshallow`"
        )
    })
}

/// Returns the debug binary of a commit, and builds it unless that has been done before.
fn build(root: &Path, commit: &str) -> Result<PathBuf> {
    let folder = folder(root);
    let binary = folder.join(format!("homing-{commit}"));
    if binary.is_file() {
        return Ok(binary);
    }
    let source = unpack(root, commit)?;
    let mut cargo = run::cargo(&source, &["build", "--locked", "--package", "homing"])
        .env("CARGO_TARGET_DIR", folder.join("build"))
        .env("CARGO_INCREMENTAL", "0")
        .env("CARGO_PROFILE_DEV_DEBUG", "false");
    for name in UNOPTIMISED {
        cargo = cargo.arg(format!("--config=profile.dev.package.{name}.opt-level=0"));
    }
    ensure!(cargo.stream()?.success, "cargo failed");
    // Renaming is atomic, so an interrupted run leaves no partial binary.
    fs::rename(folder.join("build/debug/homing"), &binary)?;
    Ok(binary)
}

/// Writes the files of a commit in place of those of the previous one, and returns their folder.
fn unpack(root: &Path, commit: &str) -> Result<PathBuf> {
    let source = folder(root).join("source");
    let archive = source.with_extension("tar");
    if source.exists() {
        fs::remove_dir_all(&source)?;
    }
    fs::create_dir_all(&source)?;
    run::program(root, "git", &["archive", commit, "--output"]).arg(&archive).text()?;
    // Commits share a build directory, so cargo must see the files as new.
    run::program(&source, "tar", &["--extract", "--touch", "--file"]).arg(&archive).text()?;
    fs::remove_file(archive)?;
    Ok(source)
}

fn folder(root: &Path) -> PathBuf {
    root.join(run::target_dir(root)).join("compat")
}
