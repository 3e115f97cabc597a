//! Combines root filesystems into one container image for several architectures.
//!
//! The archive has the OCI image layout. Its settings come from `packaging/Containerfile`, so that
//! it equals the image that Docker or Podman builds from that file.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use super::archives;
use super::release::Release;
use super::staging::Staging;

const MEDIA: &str = "application/vnd.oci.image";
const BLOBS: &str = "blobs/sha256";

/// Writes the image to `out` and returns its file name. Each release comes with its compressed root
/// filesystem.
pub fn combine(layers: &[(&Release, PathBuf)], out: &Path) -> Result<String> {
    let (release, _) = layers.first().context("an image needs a binary")?;
    let settings = settings(&fs::read_to_string(release.root.join(archives::CONTAINERFILE))?)?;
    let layout = Layout { release, staging: Staging::new(out)? };
    let date = ["--utc", "+%FT%TZ", "--date", &format!("@{}", release.epoch)];
    let created = release.tool(out, "date", &date).text()?;
    let mut manifests = Vec::new();
    for (release, layer) in layers {
        let architecture = release.platform.arch.package_name();
        let unpacked = layout.digest("gzip --decompress --stdout", layer)?;
        let config = json!({
            "architecture": architecture, "os": "linux", "created": created.trim(), "config": settings,
            "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{unpacked}")]},
        });
        let manifest = json!({
            "schemaVersion": 2, "mediaType": format!("{MEDIA}.manifest.v1+json"),
            "config": layout.add_json("config", &config)?,
            "layers": [layout.add("layer.v1.tar+gzip", &fs::read(layer)?)?],
        });
        let mut descriptor = layout.add_json("manifest", &manifest)?;
        descriptor["platform"] = json!({"architecture": architecture, "os": "linux"});
        manifests.push(descriptor);
    }
    let mut image = layout.add_json("index", &index(manifests))?;
    let reference = format!("localhost/homing:{}", release.version);
    image["annotations"] = json!({
        "org.opencontainers.image.ref.name": reference, "io.containerd.image.name": reference,
    });
    layout.staging.write("index.json", &index(vec![image]).to_string())?;
    layout.staging.write("oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#)?;
    layout.staging.normalize(&release.epoch)?;
    archives::append(release, &layout.staging, 0, &["oci-layout", "index.json", "blobs"])?;
    let name = format!("homing-{}-image.tar", release.version);
    fs::rename(layout.staging.dir.with_added_extension("tar"), out.join(&name))?;
    Ok(name)
}

fn index(manifests: Vec<Value>) -> Value {
    json!({"schemaVersion": 2, "mediaType": format!("{MEDIA}.index.v1+json"), "manifests": manifests})
}

/// The directory that becomes the archive.
struct Layout<'a> {
    release: &'a Release,
    staging: Staging,
}

impl Layout<'_> {
    fn add_json(&self, kind: &str, value: &Value) -> Result<Value> {
        self.add(&format!("{kind}.v1+json"), value.to_string().as_bytes())
    }

    /// Stores a blob under its digest, and returns its descriptor.
    fn add(&self, kind: &str, bytes: &[u8]) -> Result<Value> {
        let (blobs, new) = (self.staging.dir.join(BLOBS), self.staging.dir.join("new"));
        fs::create_dir_all(&blobs)?;
        fs::write(&new, bytes)?;
        let digest = self.digest("cat", &new)?;
        fs::rename(new, blobs.join(&digest))?;
        let (kind, digest) = (format!("{MEDIA}.{kind}"), format!("sha256:{digest}"));
        Ok(json!({"mediaType": kind, "digest": digest, "size": bytes.len()}))
    }

    /// Returns the SHA-256 of what `filter` prints for a file.
    fn digest(&self, filter: &str, file: &Path) -> Result<String> {
        let script = format!("set -o pipefail; {filter} \"$0\" | sha256sum");
        let line =
            self.release.tool(&self.staging.dir, "bash", &["-c", &script]).arg(file).text()?;
        Ok(line.get(..64).context("sha256sum printed no digest")?.to_owned())
    }
}

/// Converts the instructions of our `Containerfile` to an image's settings.
fn settings(containerfile: &str) -> Result<Value> {
    let mut settings = json!({});
    let lines = containerfile.lines().filter(|line| !line.starts_with('#'));
    for (instruction, rest) in lines.filter_map(|line| line.split_once(' ')) {
        let words = |text: &str| serde_json::from_str::<Vec<String>>(text);
        match instruction {
            "FROM" | "ARG" | "ADD" => {}
            "USER" => settings["User"] = json!(rest),
            "ENV" => settings["Env"] = json!(Vec::from_iter(rest.split(' '))),
            "VOLUME" => settings["Volumes"] = json!({rest: {}}),
            "ENTRYPOINT" => settings["Entrypoint"] = json!(words(rest)?),
            "CMD" => settings["Cmd"] = json!(words(rest)?),
            "HEALTHCHECK" => {
                let test = [vec!["CMD".into()], words(rest.trim_start_matches("CMD "))?].concat();
                settings["Healthcheck"] = json!({"Test": test});
            }
            _ => bail!("the image cannot repeat `{instruction}` from the Containerfile"),
        }
    }
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_image_has_the_settings_of_the_containerfile() {
        let settings = settings(include_str!("../../../packaging/Containerfile")).unwrap();
        assert_eq!(settings["User"], "65532:65532");
        assert_eq!(settings["Cmd"], json!(["daemon", "run"]));
        assert_eq!(settings["Volumes"], json!({"/var/lib/homing": {}}));
        assert_eq!(settings["Healthcheck"]["Test"][1], "/usr/bin/homing");
        assert!(super::settings("RUN true").is_err());
    }
}
