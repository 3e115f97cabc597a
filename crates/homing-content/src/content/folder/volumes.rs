//! Notices that a volume inside a published folder is no longer mounted.
//!
//! Its directory then looks like one that a job has emptied. So the store remembers which
//! directories were mount points when the folder was last published.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use homing_api::ApiError;
use homing_api::content::PublishContent;
use homing_home::outgoing::Excludes;
use minicbor::bytes::ByteVec;

use super::manifest::inside;
use super::records;
use super::source::Source;
use super::staging::is_mount_point;
use crate::content::store::shelves::Shelves;
use crate::content::store::unstored;

/// Checks the folder of a request, and remembers its volumes. Only a process that has the folder's
/// own mounts can tell.
///
/// # Errors
/// `would_undo` if a volume has gone with all its files, unless the request consents.
pub fn check_volumes(shelves: &Shelves, request: &PublishContent) -> Result<(), ApiError> {
    let Some(root) = request.path.as_deref().filter(|it| Path::new(it).is_dir()) else {
        return Ok(());
    };
    let source = Source::list(root, &request.exclude)?;
    let root = Path::new(root);
    let directories = source.listed.iter().filter(|item| item.stamp.is_none() && !item.is_link);
    let mounted: BTreeSet<ByteVec> = directories
        .filter(|item| is_mount_point(&inside(root, &item.path)))
        .map(|item| item.path.clone().into())
        .collect();

    let record = records::path(shelves, ".volumes", root);
    let earlier: Option<BTreeSet<ByteVec>> =
        std::fs::read(&record).ok().and_then(|bytes| minicbor::decode(&bytes).ok());
    let earlier = earlier.unwrap_or_default();
    if mounted == earlier {
        return Ok(());
    }

    // A directory that has files again has been restored, and an excluded one is left out on purpose.
    let excludes = Excludes::parse(&request.exclude, root)?;
    let is_lost = |volume: &&ByteVec| {
        let below = [volume, &b"/"[..]].concat();
        let has_files =
            source.listed.iter().any(|item| item.stamp.is_some() && item.path.starts_with(&below));
        let mut dirs = Path::new(OsStr::from_bytes(volume)).ancestors();
        !has_files && !dirs.any(|dir| !dir.is_empty() && excludes.omission(dir).is_some())
    };
    if !request.force
        && let Some(lost) = earlier.difference(&mounted).find(is_lost)
    {
        let path = inside(root, lost);
        return Err(PublishContent::empty_folder(&request.name, &path.to_string_lossy()));
    }

    let bytes = homing_types::cbor::encode(&mounted);
    records::save(shelves, &record, &bytes).map_err(|error| unstored(&error))?;
    records::forget_oldest(&record);
    Ok(())
}
