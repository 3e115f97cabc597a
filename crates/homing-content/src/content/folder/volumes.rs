//! Notices that a volume of a published folder is no longer mounted.
//!
//! Its directory then looks like one that a job has emptied. So the store remembers which
//! directories were mount points when the folder was last published.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use homing_api::content::PublishContent;
use homing_api::{ApiError, Code};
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
/// `would_undo` if a volume has gone, unless the request consents.
pub fn check_volumes(shelves: &Shelves, request: &PublishContent) -> Result<(), ApiError> {
    let Some(root) = request.path.as_deref().filter(|it| Path::new(it).is_dir()) else {
        return Ok(());
    };
    let source = Source::list(root, &request.exclude)?;
    let root = Path::new(root);
    let directories = source.listed.iter().filter(|item| item.stamp.is_none() && !item.is_link);
    let paths = directories.map(|item| ByteVec::from(item.path.clone())).chain([Vec::new().into()]);
    let mut mounted: BTreeSet<_> = paths.filter(|it| is_mount_point(&inside(root, it))).collect();

    let record = records::path(shelves, ".volumes", root);
    let earlier: Option<BTreeSet<ByteVec>> =
        std::fs::read(&record).ok().and_then(|bytes| minicbor::decode(&bytes).ok());
    let earlier = earlier.unwrap_or_default();

    // A volume that this request excludes is remembered for those that do not.
    let excludes = Excludes::parse(&request.exclude, root)?;
    let is_excluded = |volume: &&ByteVec| excludes.covers(Path::new(OsStr::from_bytes(volume)));
    mounted.extend(earlier.iter().filter(is_excluded).cloned());
    if mounted == earlier {
        return Ok(());
    }

    if !request.force
        && let Some(lost) = earlier.difference(&mounted).next()
    {
        return Err(unmounted(&request.name, &inside(root, lost)));
    }

    let bytes = homing_types::cbor::encode(&mounted);
    records::save(shelves, &record, &bytes).map_err(|error| unstored(&error))?;
    records::forget_oldest(&record);
    Ok(())
}

fn unmounted(name: &str, dir: &Path) -> ApiError {
    let message =
        format!("{name} was not published, because {} is no longer mounted", dir.display());
    ApiError::new(Code::WouldUndo, message)
        .why("each reader's next fetch would delete the files that were on that volume")
        .hint("mount it again; or consent with --yes (in the API: force)")
}
