//! The Python wheel: the SDK, built by its own backend, with the binary added as a script.

use std::path::Path;

use anyhow::{Context, Result, ensure};

use super::release::Release;
use super::staging::Staging;
use crate::foreign;

const BUILD_SDK: &str =
    "import sys, flit_core.buildapi as api; print(api.build_wheel(sys.argv[1]))";
/// Python writes `0.3.0-rc.1` as `0.3.0rc1` (PEP 440).
const SPELL_VERSION: &str =
    "import sys, flit_core.versionno as v; print(v.normalise_version(sys.argv[1]))";

pub fn build(release: &Release, out: &Path) -> Result<String> {
    let python = foreign::install_wheel_tools(&release.root)
        .context("cannot install flit_core and wheel, which needs python3 with venv and pip")?;
    let python = |dir: &Path, args: &[&str]| release.tool(dir, &python.to_string_lossy(), args);
    let staging = Staging::new(out)?;
    let sdk =
        python(&release.root.join("sdk/python"), &["-c", BUILD_SDK]).arg(&staging.dir).text()?;
    let version = python(&staging.dir, &["-c", SPELL_VERSION, &release.version]).text()?;
    let name = format!("homing-{}", version.trim());
    ensure!(
        sdk.starts_with(&format!("{name}-")),
        "the SDK is {}, but the binary is {name}",
        sdk.trim()
    );
    python(&staging.dir, &["-m", "wheel", "unpack", sdk.trim()]).text()?;

    let info = format!("{name}/{name}.dist-info");
    staging.copy_executable(&release.binary, &format!("{name}/{name}.data/scripts/homing"))?;
    staging.copy(release.root.join("LICENSE"), &format!("{info}/licenses/LICENSE"))?;
    staging.write(&format!("{info}/licenses/THIRD-PARTY-NOTICES"), &release.notices)?;
    staging.write(&format!("{info}/sboms/homing.cdx.json"), &release.sbom)?;
    let platforms = release.platform.wheel_tags();
    let tags: String =
        platforms.iter().map(|platform| format!("Tag: py3-none-{platform}\n")).collect();
    let metadata = format!("Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\n{tags}");
    staging.write(&format!("{info}/WHEEL"), &metadata)?;
    staging.normalize(&release.epoch)?;
    python(&staging.dir, &["-m", "wheel", "pack", &name, "--dest-dir"]).arg(out).text()?;
    Ok(format!("{name}-py3-none-{}.whl", platforms.join(".")))
}
