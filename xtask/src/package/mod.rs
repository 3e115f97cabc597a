//! `cargo xtask package` builds the distribution packages in `target/packages`.
//!
//! The same binary, commit and tools give the same bytes: files are sorted, have fixed owners and
//! modes, and carry the commit's time or `SOURCE_DATE_EPOCH`.

mod archives;
mod deb;
pub mod install_tests;
mod manual;
mod release;
mod sbom;
mod staging;
mod wheel;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use self::release::Release;
use crate::output::say;
use crate::report::Report;
use crate::{run, static_binary};

/// Builds one package in the given directory and returns its file name.
type Packager = fn(&Release, &Path) -> Result<String>;

const KINDS: [(&str, Packager); 4] = [
    ("tar", archives::tarball),
    ("deb", deb::build),
    ("wheel", wheel::build),
    ("image", archives::image),
];

/// Builds the requested packages, or builds and tests all of them.
pub fn main(root: &Path, args: &[String]) -> Result<bool> {
    let (mut kinds, mut binary, mut is_test) = (Vec::new(), None, false);
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match (arg.as_str(), KINDS.iter().find(|(name, _)| name == arg)) {
            (_, Some(kind)) => kinds.push(*kind),
            ("--binary", _) => {
                binary = Some(PathBuf::from(args.next().context("--binary needs a path")?))
            }
            ("--test", _) => is_test = true,
            _ => bail!(
                "unknown argument `{arg}`; expected tar, deb, wheel, image, --binary PATH or --test"
            ),
        }
    }
    let binary = binary.map_or_else(|| static_binary::build(root), Ok)?;
    let out = target_dir(root).join("packages");
    if is_test {
        let mut report = Report::default();
        install_tests::full(root, &binary, &out, &mut report);
        return Ok(report.finish());
    }
    build(&Release::read(root, &binary)?, if kinds.is_empty() { &KINDS } else { &kinds }, &out)?;
    Ok(true)
}

/// Builds packages, each with a checksum file, and returns their paths and checksums.
fn build(
    release: &Release,
    kinds: &[(&str, Packager)],
    out: &Path,
) -> Result<Vec<(PathBuf, String)>> {
    fs::create_dir_all(out)?;
    let build_one = |(kind, packager): &(&str, Packager)| {
        let name =
            packager(release, out).with_context(|| format!("building the {kind} package"))?;
        let checksum = run::program(out, "sha256sum", &[&name]).text()?;
        fs::write(out.join(format!("{name}.sha256")), &checksum)?;
        let path = out.join(name);
        say!("{:>6.1} MB  {}", path.metadata()?.len() as f64 / 1e6, path.display());
        Ok((path, checksum))
    };
    kinds.iter().map(build_one).collect()
}

fn target_dir(root: &Path) -> PathBuf {
    root.join(run::target_dir(root))
}
