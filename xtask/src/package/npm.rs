//! The npm package: the TypeScript SDK, with the binary as its command.
//!
//! Each platform has one whole package, as with the wheel. A shared package would have to name the
//! others as dependencies, which npm would fetch from any owner of those names in its registry.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};

use super::archives;
use super::release::Release;
use super::staging::Staging;
use crate::platform::{Arch, System};
use crate::typescript;

/// Where the SDK's `launch.ts` looks for the binary.
const PROGRAM: &str = "bin/homing";

pub fn build(release: &Release, out: &Path) -> Result<String> {
    let os = if release.platform.system == System::Mac { "darwin" } else { "linux" };
    let cpu = match release.platform.arch {
        Arch::X86_64 => "x64",
        Arch::Aarch64 => "arm64",
    };
    let sdk = release.root.join(typescript::FOLDER);
    let mut manifest: Map<_, _> = serde_json::from_slice(&fs::read(sdk.join("package.json"))?)?;
    let version = &release.version;
    let declared = &manifest["version"];
    ensure!(declared == version, "the SDK is {declared}, but the binary is {version}");
    manifest.retain(|key, _| !["scripts", "devDependencies", "files"].contains(&key.as_str()));
    manifest.insert("bin".into(), json!({ "homing": PROGRAM }));
    manifest.insert("os".into(), json!([os]));
    manifest.insert("cpu".into(), json!([cpu]));

    let staging = Staging::new(out)?;
    let dist = staging.dir.join("package/dist");
    typescript::tsc(&release.root, &["--outDir", &dist.to_string_lossy()])?;
    staging.write("package/package.json", &format!("{:#}\n", Value::Object(manifest)))?;
    staging.copy_executable(&release.binary, &format!("package/{PROGRAM}"))?;
    staging.copy(sdk.join("README.md"), "package/README.md")?;
    staging.copy(release.root.join("LICENSE"), "package/LICENSE")?;
    release.add_notices(&staging, "package")?;
    staging.normalize(&release.epoch)?;
    archives::append(release, &staging, 0, &["package"])?;
    archives::compress(release, &staging, out, format!("homing-{version}-{os}-{cpu}.tgz"))
}
