//! The tarball and the container image's root filesystem.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::release::Release;
use super::staging::Staging;

pub const CONTAINERFILE: &str = "packaging/Containerfile";
/// The image's user and group; `packaging/Containerfile` names the same.
const IMAGE_UID: u32 = 65_532;
const IMAGE_HOME: &str = "var/lib/homing";

pub fn tarball(release: &Release, out: &Path) -> Result<String> {
    let name = format!("homing-{}-{}", release.version, release.platform.target());
    let staging = Staging::new(out)?;
    staging.copy_executable(&release.binary, &format!("{name}/homing"))?;
    for file in ["LICENSE", "README.md", "CHANGELOG.md"] {
        staging.copy(release.root.join(file), &format!("{name}/{file}"))?;
    }
    release.add_notices(&staging, &name)?;
    release.add_manual(&staging, &format!("{name}/share"))?;
    staging.normalize(&release.epoch)?;
    fs::write(out.join(format!("{name}.cdx.json")), &release.sbom)?;
    append(release, &staging, 0, &[&name])?;
    compress(release, &staging, out, format!("{name}.tar.gz"))
}

/// The image needs no CA bundle because the binary contains Mozilla's root certificates.
pub fn root_filesystem(release: &Release, out: &Path) -> Result<String> {
    let staging = Staging::new(out)?;
    staging.copy_executable(&release.binary, "usr/bin/homing")?;
    add_libraries(&staging, &release.libraries)?;
    staging.copy(release.root.join("LICENSE"), "usr/share/doc/homing/LICENSE")?;
    release.add_notices(&staging, "usr/share/doc/homing")?;
    staging.write("etc/passwd", &format!("homing:x:{IMAGE_UID}:{IMAGE_UID}::/{IMAGE_HOME}:\n"))?;
    staging.write("etc/group", &format!("homing:x:{IMAGE_UID}:\n"))?;
    for dir in ["dev", "proc", "sys", "tmp", IMAGE_HOME] {
        fs::create_dir_all(staging.dir.join(dir))?;
    }
    staging.normalize(&release.epoch)?;
    let home = format!("./{IMAGE_HOME}");
    append(release, &staging, 0, &["--exclude", "./tmp", "--exclude", &home, "."])?;
    append(release, &staging, 0, &["--mode=1777", "./tmp"])?;
    append(release, &staging, IMAGE_UID, &["--mode=700", &home])?;
    fs::copy(release.root.join(CONTAINERFILE), out.join("Containerfile"))?;
    let name = format!("homing-rootfs-{}", release.platform.arch.package_name());
    compress(release, &staging, out, format!("{name}.tar.gz"))
}

/// Adds files to the archive next to the staging directory.
pub fn append(release: &Release, staging: &Staging, owner: u32, args: &[&str]) -> Result<()> {
    let (user, group) = (format!("--owner={owner}"), format!("--group={owner}"));
    let options = ["--append", "--format=gnu", "--sort=name", "--numeric-owner", &user, &group];
    let tar = release.tool(&staging.dir, "tar", &[&options, args, &["--file"]].concat());
    tar.arg(staging.dir.with_added_extension("tar")).text().map(drop)
}

/// Compresses that archive into `out`, and returns its file name.
pub fn compress(release: &Release, staging: &Staging, out: &Path, name: String) -> Result<String> {
    let gzip = release.tool(
        out,
        "gzip",
        &["--no-name", "--force", if release.fast { "-1" } else { "-9" }],
    );
    gzip.arg(staging.dir.with_added_extension("tar")).text()?;
    fs::rename(staging.dir.with_added_extension("tar.gz"), out.join(&name))?;
    Ok(name)
}

/// Copies the loader and the shared libraries of a dynamically linked binary.
///
/// The image has no `ld.so.conf`, so a compiler's own `libgcc_s` would not be found at its path.
/// Every library goes beside the C library, where the loader looks by itself.
fn add_libraries(staging: &Staging, libraries: &[String]) -> Result<()> {
    let Some(folder) = libraries.iter().find_map(|path| path.strip_suffix("/libc.so.6")) else {
        return Ok(());
    };

    for library in libraries {
        let (_, name) = library.rsplit_once('/').unwrap_or_default();
        let is_loader = name.starts_with("ld-");
        let place = if is_loader { library.clone() } else { format!("{folder}/{name}") };
        staging.copy_executable(library, &place)?;
    }
    Ok(())
}
