//! `cargo xtask mac` keeps the code compiling for macOS, on a Linux machine.
//!
//! Zig compiles the C code and links. Apple's SDK may be used only on Apple's computers, so the
//! system's frameworks are replaced by stubs that list the names in `xtask/mac-symbols.txt`. The
//! binary shows that every symbol is accounted for. It is not meant to be run or released.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use crate::report::Report;
use crate::run::{self, Run};
use crate::tally::Tally;
use crate::{foreign, sdk};

const ARM: &str = "aarch64-apple-darwin";
const INTEL: &str = "x86_64-apple-darwin";
const SYMBOLS: &str = include_str!("../mac-symbols.txt");
/// The first bytes of a 64-bit Mach-O file for ARM.
const MACH_O_ARM: [u8; 8] = [0xcf, 0xfa, 0xed, 0xfe, 0x0c, 0, 0, 1];

/// Lints every crate for both targets, links the binary for ARM and checks the SDKs' types.
pub fn all(root: &Path) -> Result<bool> {
    let path = foreign::install_zig(root).context("cannot install Zig, which needs pip")?;
    [ARM, INTEL].into_iter().try_for_each(|target| ensure_std(root, target))?;
    let dir = root.join(run::target_dir(root)).join("mac");
    write_stubs(&dir.join("stubs"))?;
    let mut report = Report::default();
    // As in `ci`, the wrapper lets clippy use the dependencies that the link needs anyway.
    let lint =
        zig(root, &dir, &path, "zigbuild", ARM, &["--workspace", "--all-targets", "--keep-going"])
            .env("RUSTC_WORKSPACE_WRAPPER", root.join("xtask/lint-crate.sh"));
    report.part("clippy for ARM", || Ok(Tally::one(lint.stream()?.success)));
    report.part("link for ARM", || link(root, &dir, &path));
    sdk::check_for_mac(root, &mut report);
    let check =
        zig(root, &dir, &path, "check", INTEL, &["--workspace", "--all-targets", "--keep-going"]);
    report.part("check for Intel", || Ok(Tally::one(check.stream()?.success)));
    Ok(report.finish())
}

fn ensure_std(root: &Path, target: &str) -> Result<()> {
    let libraries = run::program(root, "rustc", &["--print=target-libdir", "--target", target]);
    ensure!(
        Path::new(libraries.text()?.trim()).is_dir(),
        "Rust's standard library for {target} is missing; run `rustup target add {target}`"
    );
    Ok(())
}

/// Prepares a cargo command with zig's tools. The flags override all optimisation in `Cargo.toml`.
fn zig(root: &Path, dir: &Path, path: &OsStr, command: &str, target: &str, args: &[&str]) -> Run {
    let args = [&[command, "--locked", "--target", target], args].concat();
    run::program(root, "cargo-zigbuild", &args)
        .without_package_variables()
        .env("PATH", path)
        .env("CARGO_TARGET_DIR", dir)
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env("CARGO_INCREMENTAL", "0")
        .env("RUSTFLAGS", "-Copt-level=0 -Cdebug-assertions=off")
        .env("TARGET_CFLAGS", "-O0")
        .env("RUSTC_WRAPPER", root.join("xtask/mac-link.sh"))
        .env("STUBS_DIR", dir.join("stubs"))
}

fn link(root: &Path, dir: &Path, path: &OsStr) -> Result<Tally> {
    // Selecting an example gives the dependencies the features that they had for clippy.
    let targets = ["--workspace", "--bin", "homing", "--example", "dht_closest"];
    let build = zig(root, dir, path, "zigbuild", ARM, &targets);
    ensure!(build.stream()?.success, "the build failed; new symbols go in xtask/mac-symbols.txt");
    let binary = fs::read(dir.join(ARM).join("debug/homing"))?;
    Ok(Tally::one(binary.starts_with(&MACH_O_ARM)))
}

/// Writes a text-based stub for each paragraph of the list: a library's path, then its symbols.
fn write_stubs(dir: &Path) -> Result<()> {
    for paragraph in SYMBOLS.split("\n\n").filter(|text| !text.starts_with('#')) {
        let mut words = paragraph.split_whitespace();
        let path = words.next().context("an empty paragraph")?;
        let name = path.rsplit('/').next().unwrap_or(path);
        let file = match name.split_once('.') {
            Some((library, _)) => dir.join(format!("{library}.tbd")),
            None => dir.join(format!("{name}.framework/{name}.tbd")),
        };
        let symbols = words.map(|word| format!("_{word}")).collect::<Vec<_>>().join(", ");
        let text = format!(
            "--- !tapi-tbd\ntbd-version: 4\ntargets: [ arm64-macos ]\ninstall-name: {path}\n\
             exports:\n  - targets: [ arm64-macos ]\n    symbols: [ {symbols} ]\n...\n"
        );
        fs::create_dir_all(file.parent().unwrap_or(dir))?;
        fs::write(file, text)?;
    }
    Ok(())
}
