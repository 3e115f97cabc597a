//! The fuzz targets for the manifests of folders and the conversations with keepers.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path};

use homing_content::content::folder::manifest::Manifest;
use homing_content::content::keepers::wire::{Recalled, Step};
use homing_content::content::wire::Request;
use homing_core::io::Audience;
use homing_types::cbor;

use super::replay::Target;

/// The targets in this file, keyed by corpus name.
pub const TARGETS: &[Target] =
    &[("folder_manifest", folder_manifest), ("keeper_frames", keeper_frames)];

/// Reads a manifest, whose length is the first byte, and takes the rest for each of its parts.
/// No entry that is passed on may lead outside the folder, or come twice.
pub fn folder_manifest(data: &[u8]) {
    let Some((length, rest)) = data.split_first() else { return };
    let (top, part) = rest.split_at(rest.len().min(usize::from(*length)));
    let Ok(manifest) = Manifest::parse(top) else { return };
    assert_eq!(Manifest::parse(&manifest.to_bytes()).ok().as_ref(), Some(&manifest));
    let mut seen = std::collections::BTreeSet::new();
    drop(manifest.walk(
        |_| Ok(part.to_vec()),
        |entry| {
            let path = Path::new(OsStr::from_bytes(entry.path));
            assert!(path.components().all(|it| matches!(it, Component::Normal(_))));
            assert!(path.file_name().is_some() && seen.insert(path.to_owned()));
            Ok(())
        },
    ));
}

/// Checks that the frames survive a round trip.
pub fn keeper_frames(data: &[u8]) {
    if let Ok(request) = Request::decode(data) {
        assert_eq!(Request::decode(&cbor::encode(&request)), Ok(request));
    }
    if let Some(audience) = Audience::verify(data) {
        assert_eq!(audience.bytes(), data);
    }
    if let Some(step) = Step::parse(data) {
        assert_eq!(Step::parse(&cbor::encode(&step)), Some(step));
    }
    if let Some(recalled) = Recalled::parse(data) {
        assert_eq!(Recalled::parse(&cbor::encode(&recalled)), Some(recalled));
    }
}
