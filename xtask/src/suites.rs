//! Builds the workspace's test programs and runs them without cargo, whose lock the lints need.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::foreign::Tools;
use crate::run::{self, Run};

/// Tests with this in their name set a limit on a recovery time, so they run alone.
pub const TIMED: &str = "timed::";
/// Tests with this in their name need an older release; `cargo xtask compat` runs them.
pub const COMPAT: &str = "flow::compat::";
/// The command that builds everything. Selecting less would compile dependencies with other features.
const BUILD: [&str; 4] =
    ["test", "--workspace", "--no-run", "--message-format=json-render-diagnostics"];

/// One test program.
pub struct Suite {
    /// The package, followed by `unit` for the tests inside its source.
    pub name: String,
    program: PathBuf,
    folder: PathBuf,
}

/// A message about something that cargo has built.
#[derive(Deserialize)]
struct Artifact {
    package_id: String,
    manifest_path: PathBuf,
    executable: PathBuf,
    target: Target,
    profile: Profile,
}

#[derive(Deserialize)]
struct Target {
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Compiles the binaries and all tests.
pub fn build(root: &Path) -> Result<Vec<Suite>> {
    let built = run::cargo(root, &BUILD).quiet()?;
    ensure!(built.success, "the build failed");
    let artifacts = built.lines.iter().filter_map(|line| serde_json::from_str(line).ok());
    let tests = artifacts.filter(|artifact: &Artifact| artifact.profile.test);
    let mut suites = tests.map(Suite::of).collect::<Result<Vec<_>>>()?;
    ensure!(!suites.is_empty(), "cargo listed no test programs");
    suites.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(suites)
}

/// Prepares a run of the examples in doc comments, whose names all contain `(line`.
pub fn doc_tests(root: &Path) -> Run {
    // `--doc` would also process the crates that have no examples and say so in their manifest.
    run::cargo(root, &["test", "--workspace", "--no-fail-fast", "--quiet", "--", "(line"])
}

/// Returns the path of a binary that [`build`] has made.
pub fn binary(name: &str) -> Result<PathBuf> {
    let path = std::env::current_exe()?.with_file_name(name);
    ensure!(path.is_file(), "{} was not built", path.display());
    Ok(path)
}

impl Suite {
    fn of(artifact: Artifact) -> Result<Self> {
        let folder = artifact.manifest_path.parent().context("a manifest has no folder")?;
        // The ID is `…/FOLDER#NAME@VERSION`, or `…/NAME#VERSION` if the two names are equal.
        let (path, fragment) =
            artifact.package_id.rsplit_once('#').context("an unknown package ID")?;
        let named = fragment.split_once('@').map(|(name, _)| name);
        let package = named.or(path.rsplit('/').next()).unwrap_or(path);
        let name = match artifact.target.kind.first().map(String::as_str) {
            Some("test") => package.to_owned(),
            Some("bin") if folder.join("src/lib.rs").is_file() => format!("{package} program"),
            _ => format!("{package} unit"),
        };
        Ok(Self { name, program: artifact.executable, folder: folder.into() })
    }

    /// Prepares a run with libtest's arguments.
    pub fn command(&self, tools: &Tools, args: &[&str]) -> Run {
        let run = run::program(&self.folder, &self.program.to_string_lossy(), args);
        run.env("CARGO_MANIFEST_DIR", &self.folder).envs(tools)
    }

    /// Returns whether any test has `word` in its name.
    pub fn has(&self, word: &str) -> Result<bool> {
        let listed = self.command(&Tools::new(), &["--list", word]).text()?;
        Ok(listed.lines().any(|line| line.ends_with(": test")))
    }
}
