//! The operations behind `content` and `fetch`.

use homing_api::agent::Done;
use homing_api::content::{
    AddContentRequest, AddedContent, ContentList, FetchProgress, FetchRequest, Fetched,
    RemoveContentRequest,
};
use homing_api::references::ResolveReference;
use homing_api::{ApiError, Code, Schema};
use homing_base::{ContentId, Service};
use homing_transfer::content::FetchSpec;

use crate::node::Node;

/// The timeout for resolving a reference.
const RESOLVE_MS: u64 = 10_000;

impl Node {
    /// Stores a copy of a file and serves it to trusted peers.
    ///
    /// # Errors
    /// `usage` if it is not a regular file; `limit_reached` or `disk_full` if it does not fit.
    pub async fn add_content(&self, request: AddContentRequest) -> Result<AddedContent, ApiError> {
        let (cid, size_bytes, changed) = self.shared.content.keep_content(request.path).await?;
        Ok(AddedContent { schema: Schema::new(), cid, size_bytes, changed })
    }

    /// Lists complete and partial content.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub async fn content(&self) -> Result<ContentList, ApiError> {
        self.shared.content.kept_content().await
    }

    /// Removes stored content.
    ///
    /// # Errors
    /// `already_exists` while it is being downloaded.
    pub async fn remove_content(&self, request: RemoveContentRequest) -> Result<Done, ApiError> {
        let changed = self.shared.content.drop_content(request.cid).await?;
        Ok(Done { schema: Schema::new(), changed })
    }

    /// Resolves a CID or reference to a content ID and its likely holders.
    ///
    /// # Errors
    /// `usage` if it does not identify content; `not_found` or `withdrawn` for a reference.
    pub(crate) async fn resolve_content(
        &self,
        what: &str,
    ) -> Result<(ContentId, Vec<String>), ApiError> {
        if what.starts_with('b')
            && let Ok(cid) = what.parse::<homing_base::Cid>()
        {
            return Ok((content_id(what, &cid)?, Vec::new()));
        }
        let request = ResolveReference { reference: what.to_owned(), timeout_ms: RESOLVE_MS };
        let found = self.resolve_reference(request).await?;
        let not_content = |why: &str| {
            ApiError::new(Code::Usage, format!("{what} points to {}", found.value)).why(why)
        };
        let text = found.value.strip_prefix("/ipfs/").unwrap_or(&found.value);
        let cid: homing_base::Cid =
            text.parse().map_err(|_| not_content("that value is not a CID"))?;
        let peers = found.owner.iter().chain(&found.peers);
        Ok((content_id(what, &cid)?, peers.map(|peer| peer.node_id.to_string()).collect()))
    }

    /// Downloads and verifies content. Dropping the future keeps the partial download.
    ///
    /// # Errors
    /// `not_found` if no peer has it, `content_invalid` if only invalid data arrived,
    /// `limit_reached`, `disk_full`, `peer_offline`, or a peer's refusal.
    pub async fn fetch(&self, request: FetchRequest) -> Result<Fetched, ApiError> {
        let begun = self.shared.clock.mono();
        let (cid, likely) = self.resolve_content(&request.what).await?;
        let mut from = Vec::new();
        for holder in request.from {
            // Any one member of a tag may be the only one that has the content.
            match self.tagged(&holder, Service::CONTENT).await? {
                Some(members) => from.extend(members.iter().map(|member| member.peer.to_string())),
                None => from.push(holder),
            }
        }
        from.extend(likely);
        let wanted = FetchSpec { cid, from, size_max: request.max_size_bytes };
        let done = self.shared.content.clone().fetch_content(wanted).await?;
        let elapsed = self.shared.clock.mono().since(begun);
        Ok(Fetched {
            schema: Schema::new(),
            cid,
            size_bytes: done.size,
            path: self.shared.content.content_path(cid).to_string_lossy().into_owned(),
            fetched_bytes: done.fetched,
            from: self.summaries(&done.from).await?,
            blamed: self.summaries(&done.blamed).await?,
            elapsed_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
            changed: done.fetched > 0,
        })
    }

    /// Returns the download progress of `cid`.
    pub(crate) async fn progress_of(&self, cid: ContentId) -> Result<FetchProgress, ApiError> {
        let progress = self.shared.content.fetch_progress(cid);
        let from = self.maybe_summary(progress.from).await?;
        let (received_bytes, size_bytes) = (progress.received, progress.size);
        Ok(FetchProgress { schema: Schema::new(), cid, received_bytes, size_bytes, from })
    }
}

/// Checks that a CID is of the raw BLAKE3 kind used for content.
fn content_id(what: &str, cid: &homing_base::Cid) -> Result<ContentId, ApiError> {
    ContentId::try_from(cid).map_err(|e| {
        ApiError::new(Code::Usage, format!("{what} cannot be fetched")).why(e.to_string())
    })
}

#[cfg(test)]
mod tests;
