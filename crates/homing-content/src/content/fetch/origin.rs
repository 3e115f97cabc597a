//! Notes who has published what a download has brought.
//!
//! Stored bytes do not travel again. So before they count for a further publisher, the holder shows
//! that it has them too. Otherwise, whoever may store here could read anything by naming its CID.

use std::sync::Arc;

use homing_api::{ApiError, Code};

use super::Fetch;
use crate::content::download::Purpose;
use crate::content::store::versions::{Label, Origin};
use crate::content::store::{Store, unreadable};
use crate::content::wire::Source;

impl Fetch<'_> {
    /// Returns the publisher to add to the content, if one is needed and a holder has shown it.
    pub(super) async fn find_source(&self) -> Result<Option<Source>, ApiError> {
        let cid = self.wanted.cid;
        let known = self.role.store.read_book(|book| book.origins_of(cid));
        let is_kept = matches!(self.wanted.label, Some(Label::Kept(..)));
        let is_lent = self.holders.is_lent();
        let is_needed = match self.wanted.publisher {
            _ if self.wanted.purpose == Purpose::Repair => false,
            // Another keeper has to show that it is one.
            Some((_, false)) if is_lent => true,
            Some((owner, _)) if is_kept => !known.contains(&Origin::Agent(owner)),
            _ => self.permit.is_some() || (is_kept && known.is_empty()),
        };
        if !is_needed {
            return Ok(None);
        }
        match self.proven_source().await {
            Ok(source) => Ok(Some(source)),
            // A keeper's copy without an origin would be of no use to anybody.
            Err(e) if is_lent || (is_kept && known.is_empty() && e.code != Code::NotFound) => {
                Err(e)
            }
            Err(_) => Ok(None),
        }
    }

    async fn proven_source(&self) -> Result<Source, ApiError> {
        let source = self.holders.source().await?;
        let (cid, origin) = (self.wanted.cid, source.origin(self.role.me));
        let list = move |it: &Arc<Store>| it.borrowed(cid, &origin).map_err(|e| unreadable(&e));
        let borrowed = self.role.with_store(list).await?;
        self.holders.prove_possession(&borrowed).await?;
        Ok(source)
    }

    /// Stores the audience before the bytes, so that a change during the download is not dropped.
    pub(super) async fn note_audience(&self) -> Result<(), ApiError> {
        let source = self.holders.source().await?;
        let audience = source.audience.filter(|_| source.publisher != self.role.me);
        let Some(audience) = audience else { return Ok(()) };
        self.role.with_store(move |it| it.edit_book(|book| book.note_audience(audience))).await
    }
}
