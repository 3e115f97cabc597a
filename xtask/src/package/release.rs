//! The inputs that all packages share: the binary, its version and its bill of materials.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::manual;
use super::sbom::Dependencies;
use super::staging::Staging;
use crate::platform::{Platform, System};
use crate::run::{self, Run};

/// Each shell and the file below `share` from which it loads completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/homing"),
    ("fish", "fish/vendor_completions.d/homing.fish"),
    ("zsh", "zsh/vendor-completions/_homing"),
];

/// A binary and the files that are distributed with it.
pub struct Release {
    pub root: PathBuf,
    pub binary: PathBuf,
    pub version: String,
    pub platform: Platform,
    /// The shared libraries that a dynamically linked Linux binary needs.
    pub libraries: Vec<String>,
    /// The time of every packaged file, in Unix seconds.
    pub epoch: String,
    pub sbom: String,
    /// The licences of all third-party code in the binary.
    pub notices: String,
    /// Trades size for speed, for tests.
    pub fast: bool,
    manual: Vec<manual::Page>,
}

impl Release {
    pub fn read(root: &Path, binary: &Path) -> Result<Self> {
        let binary =
            binary.canonicalize().with_context(|| format!("reading {}", binary.display()))?;
        let platform = Platform::of_binary(&binary)?;
        if let Some(emulator) = platform.emulator() {
            ensure!(platform.system == System::StaticLinux, "only a static binary can be emulated");
            ensure!(
                run::is_installed(&emulator),
                "{emulator} is missing; run `apt install qemu-user`"
            );
        }
        let version = homing(&binary, platform, &["--version"])?;
        let version =
            version.strip_prefix("homing ").and_then(|rest| rest.split_whitespace().next());
        let version = version.context("the binary is not Homing")?;
        let linked = match platform.system {
            System::DynamicLinux => run::program(root, "ldd", &[]).arg(&binary).text()?,
            System::StaticLinux | System::Mac => String::new(),
        };
        let libraries = linked.split_whitespace().filter(|word| word.starts_with('/'));
        let epoch = std::env::var("SOURCE_DATE_EPOCH")
            .or_else(|_| run::program(root, "git", &["log", "-1", "--format=%ct"]).text())
            .context("outside a git checkout, set SOURCE_DATE_EPOCH")?;
        let dependencies = Dependencies::read(root, &platform.target())?;
        Ok(Self {
            root: root.into(),
            manual: manual::pages(version, &|args| homing(&binary, platform, args))?,
            sbom: dependencies.cyclonedx(),
            notices: dependencies.notices()?,
            version: version.into(),
            epoch: epoch.trim().into(),
            fast: false,
            binary,
            platform,
            libraries: libraries.map(str::to_owned).collect(),
        })
    }

    /// Runs the binary and returns its output.
    pub fn homing(&self, args: &[&str]) -> Result<String> {
        homing(&self.binary, self.platform, args)
    }

    /// Prepares a packaging tool so that its output does not depend on the time or locale.
    pub fn tool(&self, dir: &Path, name: &str, args: &[&str]) -> Run {
        run::program(dir, name, args)
            .env("SOURCE_DATE_EPOCH", &self.epoch)
            .env("LC_ALL", "C")
            .env("TZ", "UTC")
    }

    /// Adds the third-party licences and the bill of materials to `dir`.
    pub fn add_notices(&self, staging: &Staging, dir: &str) -> Result<()> {
        staging.write(&format!("{dir}/THIRD-PARTY-NOTICES"), &self.notices)?;
        staging.write(&format!("{dir}/homing.cdx.json"), &self.sbom)
    }

    /// Adds the man pages and shell completions below `share`.
    pub fn add_manual(&self, staging: &Staging, share: &str) -> Result<()> {
        for page in &self.manual {
            staging.write(&format!("{share}/man/man1/{}.1", page.name), &page.text)?;
        }
        for (shell, file) in COMPLETIONS {
            staging.write(&format!("{share}/{file}"), &self.homing(&["completions", shell])?)?;
        }
        Ok(())
    }
}

/// The version, the manual and the units are what the binary itself prints.
fn homing(binary: &Path, platform: Platform, args: &[&str]) -> Result<String> {
    let (emulator, binary) = (platform.emulator(), binary.to_string_lossy());
    let words: Vec<&str> = emulator.as_deref().into_iter().chain([&*binary]).collect();
    let run = run::program(Path::new("/"), words[0], &[&words[1..], args].concat());
    // The width leaves room for the margins of a man page on an 80-column terminal.
    run.env("COLUMNS", "70").text()
}
