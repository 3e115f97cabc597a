//! `cargo xtask package` builds the distribution packages in `target/packages`.
//!
//! The same binary, commit and tools give the same bytes: files are sorted, have fixed owners and
//! modes, and carry the commit's time or `SOURCE_DATE_EPOCH`.

mod archives;
mod deb;
mod image;
pub mod install_tests;
mod manual;
mod npm;
mod release;
mod sbom;
mod staging;
mod wheel;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use self::release::Release;
use crate::output::say;
use crate::platform::{Arch, Platform, System};
use crate::report::Report;
use crate::{run, static_binary};

/// Builds one package in the given directory and returns its file name.
type Packager = fn(&Release, &Path) -> Result<String>;

const IMAGE: &str = "image";
const KINDS: [(&str, Packager); 5] = [
    ("tar", archives::tarball),
    ("deb", deb::build),
    ("wheel", wheel::build),
    ("npm", npm::build),
    (IMAGE, archives::root_filesystem),
];
const MAC_KINDS: [&str; 3] = ["tar", "wheel", "npm"];

/// A file in the packages' directory.
#[derive(PartialEq)]
struct Package {
    path: PathBuf,
    checksum: String,
}

/// Builds the requested packages, or builds and tests all of them.
pub fn main(root: &Path, args: &[String]) -> Result<bool> {
    let (mut kinds, mut binaries, mut targets) = (Vec::new(), Vec::new(), vec![Arch::NATIVE]);
    let (mut args, mut is_test) = (args.iter(), false);
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("{arg} needs a value"));
        match (arg.as_str(), KINDS.iter().find(|(name, _)| name == arg)) {
            (_, Some(kind)) => kinds.push(*kind),
            ("--binary", _) => binaries.push(PathBuf::from(value()?)),
            ("--target", _) => targets.push(value()?.parse()?),
            ("--test", _) => is_test = true,
            _ => bail!(
                "unknown argument `{arg}`; expected tar, deb, wheel, npm, image, --target ARCH, \
                 --binary PATH or --test"
            ),
        }
    }
    let (binaries, out) = (complete(root, binaries, &targets)?, target_dir(root).join("packages"));
    if is_test {
        let mut report = Report::default();
        install_tests::full(root, &binaries, &out, &mut report);
        return Ok(report.finish());
    }
    let releases: Result<Vec<_>> = binaries.iter().map(|path| Release::read(root, path)).collect();
    build(&releases?, &kinds, &out)?;
    Ok(true)
}

/// Adds a static binary for each target that has none, and puts this machine's first.
fn complete(root: &Path, given: Vec<PathBuf>, targets: &[Arch]) -> Result<Vec<PathBuf>> {
    let mut all: Vec<(Arch, PathBuf)> = Vec::new();
    for path in given {
        let platform = Platform::of_binary(&path);
        let arch = platform.with_context(|| format!("reading {}", path.display()))?.arch;
        ensure!(all.iter().all(|(other, _)| *other != arch), "two binaries for {}", arch.name());
        all.push((arch, path));
    }
    for arch in targets {
        if all.iter().all(|(other, _)| other != arch) {
            all.push((*arch, static_binary::build(root, *arch)?));
        }
    }
    all.sort_by_key(|(arch, _)| *arch != Arch::NATIVE);
    Ok(all.into_iter().map(|(_, path)| path).collect())
}

/// Builds the packages of each release in turn, and then one image for all of them. No `kinds` means
/// all that a release's system has.
fn build(releases: &[Release], kinds: &[(&str, Packager)], out: &Path) -> Result<Vec<Package>> {
    fs::create_dir_all(out)?;
    let (mut packages, mut layers) = (Vec::new(), Vec::new());
    for release in releases {
        ensure!(release.version == releases[0].version, "the binaries have different versions");
        for (kind, packager) in if kinds.is_empty() { &KINDS } else { kinds } {
            if release.platform.system == System::Mac && !MAC_KINDS.contains(kind) {
                ensure!(kinds.is_empty(), "macOS has no {kind} package");
                continue;
            }
            let name =
                packager(release, out).with_context(|| format!("building the {kind} package"))?;
            layers.extend((*kind == IMAGE).then(|| (release, out.join(&name))));
            packages.push(with_checksum(out, &name)?);
        }
    }
    if !layers.is_empty() {
        packages.push(with_checksum(out, &image::combine(&layers, out)?)?);
    }
    Ok(packages)
}

/// Writes a package's checksum file.
fn with_checksum(out: &Path, name: &str) -> Result<Package> {
    let checksum = run::program(out, "sha256sum", &[name]).text()?;
    fs::write(out.join(format!("{name}.sha256")), &checksum)?;
    let path = out.join(name);
    say!("{:>6.1} MB  {}", path.metadata()?.len() as f64 / 1e6, path.display());
    Ok(Package { path, checksum })
}

fn target_dir(root: &Path) -> PathBuf {
    root.join(run::target_dir(root))
}
