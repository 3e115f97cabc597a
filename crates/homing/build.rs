//! Sets `HOMING_BUILD` to the text of `homing --version`, such as `0.2.0 (f9b3bdd7 2026-12-25)`.
//!
//! The date is the commit's, in UTC, so that the same source gives the same binary.

use std::path::Path;
use std::process::Command;

/// The root of the repository, relative to this package.
const ROOT: &str = "../..";

fn main() {
    let version = env!("CARGO_PKG_VERSION");
    match commit() {
        Some(commit) => println!("cargo::rustc-env=HOMING_BUILD={version} ({commit})"),
        None => println!("cargo::rustc-env=HOMING_BUILD={version}"),
    }
    println!("cargo::rerun-if-changed=build.rs");
    // The tests start the debug binary thousands of times, and a fixed address saves relocating it.
    let is = |name, value: &str| std::env::var(name).is_ok_and(|actual| actual == value);
    if is("PROFILE", "debug") && is("TARGET", "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

/// Returns the commit and its date, unless the source is not a git checkout.
fn commit() -> Option<String> {
    // An unpacked archive may lie inside some other repository.
    if !Path::new(ROOT).join(".git").exists() {
        return None;
    }
    // A new commit changes at least one of these. Cargo treats a missing file as changed.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        let file = Path::new(ROOT).join(git(&["rev-parse", "--git-path", name])?);
        if file.exists() {
            println!("cargo::rerun-if-changed={}", file.display());
        }
    }
    let format = ["--abbrev=8", "--date=format-local:%F", "--format=%h %cd"];
    git(&[&["log", "-1", "--no-show-signature"], &format[..]].concat())
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(ROOT).env("TZ", "UTC").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
