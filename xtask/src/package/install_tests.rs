//! Builds the packages and runs the scripts in `packaging/tests` on them.
//!
//! The Debian roots are cached in `target/roots`, or in `HOMING_TEST_ROOTS`. The scripts never
//! change them.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};

use super::release::Release;
use super::{KINDS, build, target_dir};
use crate::output::say;
use crate::report::Report;
use crate::tally::Tally;
use crate::{foreign, run, typescript};

/// The programs that the tests need, with their Debian packages.
pub const TOOLS: [(&str, &str); 3] =
    [("debootstrap", "debootstrap"), ("systemd-nspawn", "systemd-container"), ("pgrep", "procps")];
/// Debian 12: glibc 2.36 and systemd 252.
const CURRENT: &str = "bookworm";
/// Debian 11: glibc 2.31 and systemd 247.
const OLDER: &str = "bullseye";

/// Downloads what [`quick`] needs, so that this can overlap with compilation.
pub fn prepare(root: &Path) {
    bootstrap(root, CURRENT);
    foreign::install_wheel_tools(root);
}

/// Tests packages of the debug binary on Debian 12.
pub fn quick(root: &Path, binary: &Path, report: &mut Report) {
    let out = target_dir(root).join("test-packages");
    let release = || {
        let stripped = binary.with_extension("stripped");
        run::program(root, "strip", &["-o"]).arg(&stripped).arg(binary).text()?;
        let mut release = Release::read(root, &stripped)?;
        release.fast = true;
        Ok(vec![release])
    };
    test(root, &release, &out, &[CURRENT], report);
}

/// Tests the real packages on Debian 12 and 11. Those of a second binary are tested under QEMU.
pub fn full(root: &Path, binaries: &[PathBuf], out: &Path, report: &mut Report) {
    let suites = [CURRENT, OLDER];
    suites.iter().for_each(|suite| bootstrap(root, suite));
    let releases = || binaries.iter().map(|binary| Release::read(root, binary)).collect();
    test(root, &releases, out, &suites, report);
}

fn test(
    root: &Path,
    releases: &dyn Fn() -> Result<Vec<Release>>,
    out: &Path,
    suites: &[&str],
    report: &mut Report,
) {
    if !run::is_installed("dpkg-deb") || foreign::install_wheel_tools(root).is_none() {
        return report.skip("packages", "dpkg-deb or Python's wheel tools are missing");
    }
    if !typescript::install(root) {
        return report.skip("packages", "npm could not install the TypeScript compiler");
    }
    let mut packages = Vec::new();
    report.part("packages", || {
        let first = releases()?;
        packages = build(&first, &KINDS, out)?;
        // Compressing the debug binary again would be slow, and the .deb has the most parts.
        let repeated: Vec<_> =
            KINDS.into_iter().filter(|(kind, _)| !first[0].fast || *kind == "deb").collect();
        for package in build(&releases()?, &repeated, out)? {
            ensure!(packages.contains(&package), "two builds of {} differ", package.path.display());
        }
        Ok(Tally::one(true))
    });
    let paths: Vec<_> = packages.iter().map(|package| &package.path).collect();
    let [tar, deb, wheel, npm, rootfs, ref emulated @ .., image] = paths[..] else { return };
    let tally = |script: run::Run| Ok(Tally::of_libtest(&script.stream()?));
    report.part("portable packages", || {
        tally(script(root, "portable").arg(tar).arg(wheel).arg(rootfs))
    });
    report.part("npm package", || tally(script(root, "npm").arg(npm)));
    report.part("release files", || tally(script(root, "release").arg(tar)));
    if let [_, other_deb, other_wheel, _, _] = emulated {
        let test = script(root, "emulated").arg(other_deb).arg(other_wheel).arg(image).arg(deb);
        report.part("emulated packages", || tally(test));
    }
    for suite in suites {
        let test = script(root, "debian").arg(debian_root(root, suite)).arg(deb);
        report.part(&format!("install on {suite}"), || tally(test));
    }
}

fn bootstrap(root: &Path, suite: &str) {
    if !script(root, "bootstrap").arg(suite).arg(debian_root(root, suite)).succeeds() {
        say!("could not bootstrap Debian {suite}; its install tests will be skipped");
    }
}

fn debian_root(root: &Path, suite: &str) -> PathBuf {
    let chosen = std::env::var_os("HOMING_TEST_ROOTS");
    chosen.map_or_else(|| target_dir(root).join("roots"), PathBuf::from).join(suite)
}

fn script(root: &Path, name: &str) -> run::Run {
    run::program(root, "bash", &[&format!("packaging/tests/{name}.sh")])
}
