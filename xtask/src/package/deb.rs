//! The Debian package: the binary, systemd units, man pages and completions.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::release::Release;
use super::staging::Staging;

const DOC: &str = "usr/share/doc/homing";

pub fn build(release: &Release, out: &Path) -> Result<String> {
    let staging = Staging::new(out)?;
    let tool = |name, args: &[&str]| release.tool(&staging.dir, name, args).text();
    let source = release.root.join("packaging/debian");
    add_contents(release, &staging, &source)?;
    let architecture = release.platform.arch.package_name();
    let date = tool("date", &["--rfc-email", "--date", &format!("@{}", release.epoch)])?;
    // A tilde sorts a pre-release before its release.
    let version = release.version.replace('-', "~");
    let maintainer = maintainer(release)?;
    let template = |name| -> Result<String> {
        let text = fs::read_to_string(source.join(name))?.replace("@VERSION@", &version);
        let text = text.replace("@MAINTAINER@", &maintainer);
        Ok(text.replace("@ARCHITECTURE@", architecture).replace("@DATE@", date.trim()))
    };
    let (changelog, news) = (format!("{DOC}/changelog"), format!("{DOC}/NEWS"));
    staging.write(&changelog, &template("changelog")?)?;
    staging.copy(release.root.join("CHANGELOG.md"), &news)?;
    tool("gzip", &["-9", "--no-name", "--recursive", "usr/share/man", &changelog, &news])?;

    let listing = tool("find", &["usr", "-type", "f"])?;
    let mut files: Vec<_> = listing.lines().collect();
    files.sort_unstable();
    staging.write("DEBIAN/md5sums", &tool("md5sum", &files)?)?;
    let size_kib = |file: &&str| Ok(staging.dir.join(file).metadata()?.len().div_ceil(1_024));
    let installed_kib = files.iter().map(size_kib).sum::<Result<u64>>()?;
    let mut control = format!("{}Installed-Size: {installed_kib}\n", template("control")?);
    if !release.libraries.is_empty() {
        let glibc = tool("getconf", &["GNU_LIBC_VERSION"])?.replace("glibc", "");
        control += &format!("Depends: libc6 (>= {}), libgcc-s1\n", glibc.trim());
    }
    staging.write("DEBIAN/control", &control)?;
    for script in ["postinst", "prerm", "postrm"] {
        staging.copy_executable(source.join(script), &format!("DEBIAN/{script}"))?;
    }
    staging.normalize(&release.epoch)?;

    // GitHub renames a file with `~`, which would then be missing from the checksums.
    let name = format!("homing_{}_{architecture}.deb", release.version);
    let compression = if release.fast { "-Znone" } else { "-Zxz" };
    tool("dpkg-deb", &["--root-owner-group", compression, "--build", ".", &format!("../{name}")])?;
    Ok(name)
}

/// Returns a name and an address that receives mail (Debian Policy §3.3): those in Debian's usual
/// variables, or else the committer of the packaged commit.
fn maintainer(release: &Release) -> Result<String> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let Some(address) = variable("DEBEMAIL") else {
        let committer = release.tool(&release.root, "git", &["log", "-1", "--format=%cn <%ce>"]);
        let committer = committer.text().context("outside a git checkout, set DEBEMAIL")?;
        return Ok(committer.trim().to_owned());
    };
    if address.contains('<') {
        return Ok(address);
    }
    let name = variable("DEBFULLNAME").context("set DEBFULLNAME as well as DEBEMAIL")?;
    Ok(format!("{name} <{address}>"))
}

fn add_contents(release: &Release, staging: &Staging, source: &Path) -> Result<()> {
    staging.copy_executable(&release.binary, "usr/bin/homing")?;
    let units: BTreeMap<String, String> =
        serde_json::from_str(&release.homing(&["service", "packaged"])?)?;
    for (path, text) in units {
        staging.write(&format!("usr/lib/systemd/{path}"), &text)?;
    }
    staging.copy(source.join("copyright"), &format!("{DOC}/copyright"))?;
    staging.copy(source.join("lintian-overrides"), "usr/share/lintian/overrides/homing")?;
    staging.copy(
        release.root.join("packaging/systemd/tun.conf"),
        &format!("{DOC}/examples/tun.conf"),
    )?;
    for page in ["install.md", "service.md"] {
        staging.copy(release.root.join("docs/guides").join(page), &format!("{DOC}/{page}"))?;
    }
    release.add_notices(staging, DOC)?;
    release.add_manual(staging, "usr/share")
}
