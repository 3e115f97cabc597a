//! Builds the workspace's test programs and runs them without cargo, whose lock the lints need.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::foreign::Tools;
use crate::run::{self, Run};

/// Tests with this in their name set a limit on a recovery time, so they run alone.
pub const TIMED: &str = "timed::";
/// The suite of the command line and its daemons.
pub const CLI: &str = "homing/tests";
/// The suite of the NAT lab.
pub const LAB: &str = "homing-nat-lab/tests";
/// The suite of the simulations.
pub const SIMULATIONS: &str = "homing-sim/tests";
/// The profile that optimises the simulator and keeps its assertions.
pub const SIMULATOR_PROFILE: &str = "sim";

/// One test program.
#[derive(Clone)]
pub struct Suite {
    /// `PACKAGE/src` for unit tests, and `PACKAGE/tests` for the integration tests.
    pub name: String,
    program: PathBuf,
    folder: PathBuf,
    /// A program that starts this one.
    wrapper: Option<PathBuf>,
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
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Compiles the binaries and all tests.
pub fn build(root: &Path) -> Result<Vec<Suite>> {
    compile(root, &["--workspace"])
}

/// Compiles the named suites, and as few others as cargo allows.
pub fn build_only(root: &Path, names: &BTreeSet<&str>) -> Result<Vec<Suite>> {
    let metadata = run::cargo(root, &["metadata", "--no-deps", "--format-version=1"]).text()?;
    let metadata: Metadata = serde_json::from_str(&metadata)?;
    // Selecting packages instead of targets would compile the dependencies with other features.
    let mut flags = BTreeSet::from(["--workspace".to_owned()]);
    for package in &metadata.packages {
        let is_named = |target: &&Target| names.contains(target.suite(&package.name).as_str());
        flags.extend(package.targets.iter().filter(is_named).filter_map(Target::flag));
    }
    let mut suites = compile(root, &flags.iter().map(String::as_str).collect::<Vec<_>>())?;
    suites.retain(|suite| names.contains(suite.name.as_str()));
    Ok(suites)
}

/// Compiles the binary and the tests of the command line.
pub fn build_cli(root: &Path) -> Result<Suite> {
    build_only(root, &[CLI].into())?.pop().context("cargo built no tests of `homing`")
}

/// Compiles the simulations and the simulator's program with optimisation.
pub fn build_simulator(root: &Path) -> Result<Suite> {
    let flags = ["--profile", SIMULATOR_PROFILE, "--package=homing-sim", "--test=worlds"];
    Ok(compile(root, &flags)?.remove(0))
}

fn compile(root: &Path, flags: &[&str]) -> Result<Vec<Suite>> {
    let command = ["test", "--no-run", "--message-format=json-render-diagnostics"];
    let built = run::cargo(root, &[&command, flags].concat()).quiet()?;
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

/// Returns where the build leaves the `homing` binary.
pub fn debug_binary() -> Result<PathBuf> {
    Ok(std::env::current_exe()?.with_file_name("homing"))
}

impl Target {
    fn suite(&self, package: &str) -> String {
        let folder = if self.kind == ["test"] { "tests" } else { "src" };
        format!("{package}/{folder}")
    }

    /// Returns the flag that selects this target's tests. Cargo cannot select a library by name.
    fn flag(&self) -> Option<String> {
        match self.kind.first()?.as_str() {
            "lib" => Some("--lib".into()),
            kind @ ("bin" | "test") => Some(format!("--{kind}={}", self.name)),
            _ => None,
        }
    }
}

impl Suite {
    fn of(artifact: Artifact) -> Result<Self> {
        let folder = artifact.manifest_path.parent().context("a manifest has no folder")?;
        // The ID is `…/FOLDER#NAME@VERSION`, or `…/NAME#VERSION` if the two names are equal.
        let (path, fragment) =
            artifact.package_id.rsplit_once('#').context("an unknown package ID")?;
        let named = fragment.split_once('@').map(|(name, _)| name);
        let package = named.or(path.rsplit('/').next()).unwrap_or(path);
        let name = artifact.target.suite(package);
        Ok(Self { name, program: artifact.executable, folder: folder.into(), wrapper: None })
    }

    /// Returns this suite inside a user namespace, if NATs can be built there.
    pub fn in_user_namespace(&self, root: &Path) -> Option<Self> {
        let wrapper = root.join("xtask/user-namespace.sh");
        let probe = ["sh", "-c", "ip netns add a && ip netns exec a nft add table nat && ping -V"];
        let works = run::program(root, &wrapper.to_string_lossy(), &probe).succeeds();
        works.then(|| Self { wrapper: Some(wrapper), ..self.clone() })
    }

    /// Prepares a run with libtest's arguments.
    pub fn command(&self, tools: &Tools, args: &[&str]) -> Run {
        let mut run = run::program(&self.folder, &self.program.to_string_lossy(), args);
        if let Some(wrapper) = &self.wrapper {
            run = run.under(wrapper);
        }
        run.env("CARGO_MANIFEST_DIR", &self.folder).envs(tools)
    }

    /// Prepares a run of the named tests that prints the time of each.
    pub fn exactly(&self, tests: &[String], tools: &Tools, threads: usize) -> Run {
        let threads = format!("--test-threads={threads}");
        let mut args = vec!["-Zunstable-options", "--report-time", &threads, "--exact"];
        args.extend(tests.iter().map(String::as_str));
        // A stable libtest reports times only with this variable. No compiler sees it.
        self.command(tools, &args).env("RUSTC_BOOTSTRAP", "1")
    }

    /// Lists the names of all tests.
    pub fn tests(&self) -> Result<Vec<String>> {
        let listed = self.command(&Tools::new(), &["--list"]).text()?;
        Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(Into::into).collect())
    }

    pub fn package(&self) -> &str {
        self.name.split('/').next().unwrap_or_default()
    }
}
