//! Finds the content that a reference's value names.

use homing_types::{Cid, ContentId, Reference};

/// Returns the CID in a reference's value. A folder's ends in `/`.
#[must_use]
pub fn cid_in(value: &str) -> Option<Cid> {
    let text = value.trim_prefix("/ipfs/");
    text.trim_suffix('/').parse().ok()
}

/// Returns the content that a value names, if it is of the kind that agents store.
#[must_use]
pub fn content_in(value: &str) -> Option<ContentId> {
    ContentId::try_from(&cid_in(value)?).ok()
}

pub(super) fn content_of(reference: &Reference) -> Option<ContentId> {
    content_in(&reference.record.value_text()).filter(|_| !reference.is_withdrawn())
}
