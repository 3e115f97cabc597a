//! Checks formatting, lints, documentation, repository conventions and licences.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::run::{self, Run};
use crate::static_binary::TARGET;
use crate::tally::{Report, Tally};
use crate::tidy;

/// Runs all checks, continuing after failures, and returns whether they passed.
pub fn all(root: &Path) -> Result<bool> {
    let mut report = Report::default();
    report.part("fmt", || whole(run::cargo(root, &["fmt", "--all", "--check"])));
    report.part("clippy", || {
        let args = ["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"];
        whole(run::cargo(root, &args))
    });
    // Check without tests too, because dev-dependencies enable extra features.
    report
        .part("program", || whole(run::cargo(root, &["check", "--package", "homing", "--quiet"])));
    report.part("Rust version", || rust_version(root));
    report.part("rustdoc", || {
        let doc = run::cargo(
            root,
            &["doc", "--no-deps", "--workspace", "--document-private-items", "--quiet"],
        );
        whole(doc.env("RUSTDOCFLAGS", "-D warnings -A rustdoc::private-intra-doc-links"))
    });
    if let Some(ruff) = crate::foreign::install_ruff(root) {
        let args = ["check", "--no-cache", "crates/homing/tests/python", "crates/homing-registry"];
        report.part("ruff", || whole(run::program(root, &ruff.to_string_lossy(), &args)));
    } else {
        report.skip("ruff", "it could not be installed");
    }
    crate::sdk::lint(root, &mut report);
    report.part("tidy", || tidy::check(root));
    crate::console::check(root, &mut report);
    if run::is_installed("cargo-deny") || home_has_cargo_deny() {
        report.part("deny", || {
            whole(run::cargo(root, &["deny", "check", "bans", "licenses", "sources"]))
        });
    } else {
        report.skip("deny", "cargo-deny is not installed");
    }
    Ok(report.finish())
}

/// Checks that no dependency needs a newer compiler than the workspace declares.
fn rust_version(root: &Path) -> Result<Tally> {
    let args = ["metadata", "--locked", "--format-version=1", "--filter-platform", TARGET];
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

fn home_has_cargo_deny() -> bool {
    std::env::home_dir().is_some_and(|home| home.join(".cargo/bin/cargo-deny").is_file())
}
