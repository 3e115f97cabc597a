//! Fetches and publishes content, and reports the progress.

use serde::de::DeserializeOwned;

use super::{Client, EventStream};
use crate::content::{FetchProgress, PublishContent, PublishProgress};
use crate::documents::{FetchRequest, Fetched};
use crate::error::{ApiError, Code};
use crate::operations as op;
use crate::references::Reference;

impl Client {
    /// Fetches a file or folder to the end. Dropping the future cancels the fetch.
    pub async fn download_content(
        &self,
        request: &FetchRequest,
        on_progress: impl FnMut(FetchProgress),
    ) -> Result<Fetched, ApiError> {
        follow(self.submit(op::CONTENT_FETCH, request).await?, on_progress).await
    }

    /// Publishes a file, a folder or a value, and waits for its keepers if the request says so.
    pub async fn publish_content(
        &self,
        request: &PublishContent,
        on_progress: impl FnMut(PublishProgress),
    ) -> Result<Reference, ApiError> {
        follow(self.submit(op::CONTENT_PUBLISH, request).await?, on_progress).await
    }
}

pub(super) async fn follow<Progress: DeserializeOwned, Done: DeserializeOwned>(
    mut events: EventStream,
    mut on_progress: impl FnMut(Progress),
) -> Result<Done, ApiError> {
    loop {
        match next_update(&mut events).await? {
            Ok(done) => return Ok(done),
            Err(progress) => on_progress(progress),
        }
    }
}

/// Returns the result of an operation, or else its progress.
async fn next_update<Progress: DeserializeOwned, Done: DeserializeOwned>(
    events: &mut EventStream,
) -> Result<Result<Done, Progress>, ApiError> {
    let stopped = || ApiError::new(Code::DaemonNotRunning, "the daemon stopped");
    let event = events.recv().await?.ok_or_else(stopped)?;
    let malformed = |e: serde_json::Error| super::internal("an event", &e);
    match event.event.as_str() {
        "done" => serde_json::from_str(&event.data).map(Ok).map_err(malformed),
        "error" => Err(serde_json::from_str(&event.data).unwrap_or_else(malformed)),
        _ => serde_json::from_str(&event.data).map(Err).map_err(malformed),
    }
}
