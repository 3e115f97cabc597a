//! Checks formatting, lints, documentation, repository conventions and licences.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::platform::{Arch, Platform};
use crate::report::Report;
use crate::run::{self, Run};
use crate::tally::Tally;
use crate::{console, deny, matrix, sdk, tidy};

/// Selects the program without its tests. `homing-testing` adds the features that only tests need
/// from shared dependencies, so that those are not compiled again.
const PROGRAM: [&str; 4] = ["--package", "homing", "--package", "homing-testing"];

/// Which of the slower checks run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lints {
    /// One pass of clippy, and the quick linters of the other languages.
    Gate,
    All,
}

/// Runs all checks and returns whether they passed.
pub fn all(root: &Path) -> Result<bool> {
    let mut report = Report::default();
    quick(root, &mut report);
    if !report.has_failure() {
        rust(root, Lints::All, &mut report);
        other_languages(root, Lints::All, &mut report);
    }
    Ok(report.finish())
}

/// Runs the checks that take seconds. A failure here ends the run.
pub fn quick(root: &Path, report: &mut Report) {
    report.part("fmt", || whole(run::cargo(root, &["fmt", "--all", "--check"])));
    tidy::check(root, report);
    if report.has_failure() {
        return;
    }
    sdk::check_formatting(root, report);
    console::biome(root, report);
    report.part("Rust version", || rust_version(root));
    report.part("features", || features(root));
}

/// Runs the checks that compile Rust.
pub fn rust(root: &Path, lints: Lints, report: &mut Report) {
    let linted = |selection: &[&str]| {
        let cargo = run::cargo(root, &[&["build", "--quiet"], selection].concat());
        cargo.env("RUSTC_WORKSPACE_WRAPPER", root.join("xtask/lint-crate.sh"))
    };
    let workspace = linted(&["--workspace", "--all-targets"]);
    if lints == Lints::All {
        let docs = root.join(run::target_dir(root)).join("checked-docs");
        report.part("clippy and rustdoc", || whole(workspace.env("DOCS_DIR", &docs)));
        // The program leaves out the simulator's scenarios, which every other build includes.
        report.part("program", || whole(linted(&PROGRAM).env("DOCS_DIR", &docs)));
    } else {
        report.part("clippy", || whole(workspace));
        report.defer_stage("rustdoc");
        report.defer_stage("clippy with fewer features");
    }
    deny::check(root, report);
}

/// Runs the slower checks of Go, Python and JavaScript.
pub fn other_languages(root: &Path, lints: Lints, report: &mut Report) {
    sdk::lint(root, lints, report);
    console::tsc(root, report);
    if lints == Lints::All {
        matrix::mypy(root, report);
    } else {
        report.defer_stage("mypy for the matrix");
        report.defer_stage("mypy for the sandbox");
    }
}

/// Checks that `cargo run`, the lints and xtask use each dependency with the features of the tests.
/// Otherwise cargo compiles it again, along with everything that depends on it.
fn features(root: &Path) -> Result<Tally> {
    let variants = |selection: &[&str], edges: &str| -> Result<BTreeSet<String>> {
        let args = ["tree", "--locked", "--prefix=none", "--format={p} [{f}]", "--edges", edges];
        let tree = run::cargo(root, &[&args, selection].concat()).text()?;
        // Only our own packages have a path.
        let outside = tree.lines().filter(|line| !line.contains(" (/"));
        Ok(outside.map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
    };
    // The first list alone would take a macro's copy of a crate for the program's.
    for edges in ["normal,build", "normal,no-proc-macro"] {
        let tested = variants(&["--workspace"], &format!("{edges},dev"))?;
        for selection in [&[][..], &PROGRAM, &["--package", "xtask"]] {
            let other = variants(selection, edges)?;
            let repeated: Vec<_> = other.difference(&tested).collect();
            ensure!(
                repeated.is_empty(),
                "the tests use {repeated:?} with more features than `cargo build {}`; \
                 turn them on in the manifest of homing-testing or xtask",
                selection.join(" ")
            );
        }
    }
    Ok(Tally::one(true))
}

/// Checks that no dependency needs a newer compiler than the workspace declares.
fn rust_version(root: &Path) -> Result<Tally> {
    let target = Platform::of_static(Arch::NATIVE).target();
    let args = ["metadata", "--locked", "--format-version=1", "--filter-platform", &target];
    let metadata: Value = serde_json::from_str(&run::cargo(root, &args).text()?)?;
    let declared = env!("CARGO_PKG_RUST_VERSION");
    let minor = |version: &str| version.split('.').nth(1).and_then(|n| n.parse::<u32>().ok());
    for package in metadata["packages"].as_array().context("cargo listed no packages")? {
        let (name, needed) = (&package["name"], package["rust_version"].as_str().unwrap_or(""));
        ensure!(
            minor(needed) <= minor(declared),
            "{name} needs Rust {needed}; raise {declared} in Cargo.toml and the docs"
        );
    }
    Ok(Tally::one(true))
}

fn whole(run: Run) -> Result<Tally> {
    Ok(Tally::one(run.stream()?.success))
}
