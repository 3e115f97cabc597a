//! `cargo xtask test` builds everything, then runs the workspace tests, simulator sweep and NAT
//! lab.
//!
//! Third-party tools are installed during the build; system packages require root on a Debian-like
//! system. All tests use the debug binary, which has overflow checks and assertions. A release
//! build would double the total time.

use std::path::{Path, PathBuf};
use std::thread;

use anyhow::{Result, anyhow, ensure};

use crate::console;
use crate::foreign::{self, Tools};
use crate::package::install_tests;
use crate::run::{self, Completion, Run};
use crate::tally::{Report, Tally};
use crate::tidy::Workspace;

/// The set of tests to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    /// All tests.
    Full,
    /// Without the simulator sweep and the lab.
    Quick,
}

/// Seeds and agents per seed of the sweep.
const SWEEP: [&str; 2] = ["100", "200"];
const LAB: &str = "homing-lab";
/// Tools that the NAT lab requires, with their packages.
const LAB_TOOLS: [(&str, &str); 2] = [("ip", "iproute2"), ("nft", "nftables")];
/// Optional tools; scenarios that need a missing one are skipped.
const LAB_CLIENTS: [(&str, &str); 2] = [("ping", "iputils-ping"), ("curl", "curl")];
/// The path and package of the SSH server.
const SSHD: (&str, &str) = ("/usr/sbin/sshd", "openssh-server");
/// The software TPM and its tools, with their packages.
const TPM_TOOLS: [(&str, &str); 3] =
    [("swtpm", "swtpm"), ("swtpm_setup", "swtpm-tools"), ("tpm2_quote", "tpm2-tools")];
/// The name and package of the DNS client.
const DIG: (&str, &str) = ("dig", "bind9-dnsutils");
/// The package needed for the registry's PostgreSQL tests.
const POSTGRES_PACKAGE: &str = "postgresql";
/// The connection pooler that the registry is tested behind, and its package.
const PGBOUNCER: (&str, &str) = ("/usr/sbin/pgbouncer", "pgbouncer");

/// Runs every stage that was built, continuing after failures, and returns whether all passed.
pub fn all(root: &Path, extent: Extent) -> Result<bool> {
    let members = Workspace::read(root)?;
    let is_full = extent == Extent::Full;
    let has_lab = members.package(LAB).is_some();
    let lacking = missing_packages(&members, is_full && has_lab);
    let mut report = Report::default();
    let (mut is_built, mut tools) = (false, Tools::new());
    report.part("build", || {
        let (built, installed) = build(root, &lacking, is_full);
        (is_built, tools) = (built?, installed);
        Ok(Tally::one(is_built))
    });
    if !is_built {
        return Ok(report.finish());
    }
    let sweeping = is_full.then(|| start_sweep(root));
    report.part("workspace tests", || workspace(root, &tools, has_lab));
    crate::sdk::test(root, &built("homing")?, &tools, &mut report);
    if let Some(sweeping) = sweeping {
        report.part("simulator sweep", || {
            let ended = sweeping.join().map_err(|_| anyhow!("the sweep panicked"))??;
            ended.lines.iter().for_each(|line| println!("{line}"));
            Ok(of_sweep(&ended))
        });
    }
    if is_full {
        console::test(root, &built("homing")?, &mut report);
        install_tests::quick(root, &built("homing")?, &mut report);
    }
    if is_full && has_lab {
        lab(root, &tools, &mut report);
    }
    Ok(report.finish())
}

/// Returns the Debian packages that the tests need but that are not installed.
fn missing_packages(members: &Workspace, with_lab: bool) -> Vec<&'static str> {
    let mut packages = Vec::new();
    if with_lab {
        packages.extend((!run::is_installed(console::BROWSER)).then_some(console::BROWSER));
        packages.extend(missing_tools().iter().map(|(_, package)| *package));
        packages.extend(absent(&install_tests::TOOLS).map(|(_, package)| package));
        packages.extend(absent(&LAB_CLIENTS).map(|(_, package)| package));
    }
    if members.package("homing-registry").is_some() && !has_postgres() {
        packages.push(POSTGRES_PACKAGE);
    }
    for (program, package) in [SSHD, PGBOUNCER] {
        packages.extend((!Path::new(program).is_file()).then_some(package));
    }
    packages.extend(absent(&TPM_TOOLS).map(|(_, package)| package));
    if !run::is_installed(DIG.0) {
        packages.push(DIG.1);
    }
    packages
}

/// Compiles the workspace while installing tools in parallel.
fn build(root: &Path, packages: &[&str], is_full: bool) -> (Result<bool>, Tools) {
    thread::scope(|scope| {
        let installing = scope.spawn(|| {
            prepare(root, packages);
            if is_full {
                console::install(root);
                install_tests::prepare(root);
            }
            crate::sdk::install_python(root);
            foreign::install(root)
        });
        let built = run::cargo(root, &["test", "--workspace", "--no-run"]).stream();
        (built.map(|ended| ended.success), installing.join().unwrap_or_default())
    })
}

/// Returns the path of a binary from the same build as xtask.
fn built(name: &str) -> Result<PathBuf> {
    let path = std::env::current_exe()?.with_file_name(name);
    ensure!(path.is_file(), "{} was not built", path.display());
    Ok(path)
}

/// Installs missing tools if possible. Each stage reports the tools it still lacks.
fn prepare(root: &Path, packages: &[&str]) {
    if packages.is_empty() || !is_root() || !run::is_installed("apt-get") {
        return;
    }
    // Fail quickly when offline so that the build is not delayed.
    let quick = ["-q", "-o", "Acquire::Retries=0", "-o", "Acquire::http::Timeout=20"];
    let apt = |args: &[&str]| {
        let args = [&quick[..], args].concat();
        run::program(root, "apt-get", &args).env("DEBIAN_FRONTEND", "noninteractive").succeeds()
    };
    let install = [&["install", "-y", "--no-install-recommends"], packages].concat();
    if !apt(&["update"]) || !apt(&install) {
        println!("could not install {}; tests that need it will be skipped", packages.join(", "));
    }
}

/// Returns whether a PostgreSQL client and server are available.
fn has_postgres() -> bool {
    let named = std::env::var_os("HOMING_TEST_POSTGRES").is_some();
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let installed = versions.map(|v| v.path().join("bin/initdb")).any(|initdb| initdb.is_file());
    run::is_installed("psql") && (named || installed || run::is_installed("initdb"))
}

fn missing_tools() -> Vec<(&'static str, &'static str)> {
    absent(&LAB_TOOLS).collect()
}

/// Returns the tools that are not installed.
fn absent(
    tools: &'static [(&'static str, &'static str)],
) -> impl Iterator<Item = (&'static str, &'static str)> {
    tools.iter().copied().filter(|(tool, _)| !run::is_installed(tool))
}

fn is_root() -> bool {
    use std::os::unix::fs::MetadataExt;
    std::fs::metadata("/proc/self").is_ok_and(|m| m.uid() == 0)
}

fn workspace(root: &Path, tools: &Tools, has_lab: bool) -> Result<Tally> {
    let mut args = vec!["test", "--workspace", "--no-fail-fast"];
    if has_lab {
        args.extend(["--exclude", LAB]);
    }
    Ok(Tally::of_libtest(&with(tools, run::cargo(root, &args)).stream()?))
}

fn with(tools: &Tools, run: Run) -> Run {
    tools.iter().fold(run, |run, (name, folder)| run.env(name, folder))
}

/// Starts the sweep from the debug build, at low priority so that timing-sensitive tests are
/// unaffected.
fn start_sweep(root: &Path) -> thread::JoinHandle<Result<Completion>> {
    let root = root.to_owned();
    thread::spawn(move || {
        let sim = built("homing-sim")?.to_string_lossy().into_owned();
        let [seeds, agents] = SWEEP;
        let command = ["nice", "-n", "19", &sim, "sweep", "--seeds", seeds, "--agents", agents];
        let command = if run::is_installed("nice") { &command[..] } else { &command[3..] };
        run::program(&root, command[0], &command[1..]).quiet()
    })
}

/// Parses a summary such as `200 seeds, 1 failed`, counting each seed as a test.
fn of_sweep(ended: &Completion) -> Tally {
    let counted = ended.lines.iter().find_map(|line| {
        let (seeds, failed) = line.strip_suffix(" failed")?.split_once(" seeds, ")?;
        let (seeds, failed): (usize, usize) = (seeds.parse().ok()?, failed.parse().ok()?);
        Some(Tally { passed: seeds.checked_sub(failed)?, failed, skipped: 0 })
    });
    match counted {
        Some(tally) if ended.success == (tally.failed == 0) && tally != Tally::default() => tally,
        _ => Tally::one(false),
    }
}

fn lab(root: &Path, tools: &Tools, report: &mut Report) {
    if let Some((tool, package)) = missing_tools().first() {
        return report.skip("NAT lab", &format!("`{tool}` is missing (package {package})"));
    }
    report.part("NAT lab", || {
        // Select the whole workspace, because different features would force a rebuild.
        let scenarios = ["test", "--workspace", "--test", "lab", "--no-fail-fast"];
        let args = [&scenarios[..], &["--", "--test-threads=1", "--nocapture"]].concat();
        let lab = run::cargo(root, &args).env("HOMING_BIN", built("homing")?);
        Ok(Tally::of_libtest(&with(tools, lab).stream()?))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sweeps_own_count_is_taken_when_it_agrees_with_its_exit() {
        let ended = |success, line: &str| Completion { success, lines: vec![line.into()] };
        let counted = Tally { passed: 199, failed: 1, skipped: 0 };
        assert_eq!(of_sweep(&ended(false, "200 seeds, 1 failed")), counted);
        assert_eq!(of_sweep(&ended(true, "200 seeds, 1 failed")), Tally::one(false));
        assert_eq!(of_sweep(&ended(true, "0 seeds, 0 failed")), Tally::one(false), "nothing ran");
        assert_eq!(of_sweep(&ended(false, "error: no such scenario")), Tally::one(false));
    }
}
