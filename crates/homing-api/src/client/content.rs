//! Fetches and publishes content, and reports the progress.

use serde::de::DeserializeOwned;

use super::{Client, EventStream};
use crate::content::{
    FetchProgress, FetchRequest, Fetched, FullFetchRequest, FullFetched, PublishContent,
    PublishProgress,
};
use crate::error::{ApiError, Code};
use crate::operations as op;
use crate::references::Reference;

/// A fetch in progress; dropping it cancels the fetch.
#[derive(Debug)]
pub struct Fetching(EventStream);

/// An update from a fetch.
#[derive(Clone, Debug, PartialEq)]
pub enum FetchEvent {
    /// The fetch has made progress.
    Progress(FetchProgress),
    /// The fetch is complete.
    Done(Box<Fetched>),
}

impl Client {
    /// Starts fetching content from peers; [`Fetching::recv`] reports later errors.
    pub async fn fetch_content(&self, request: &FetchRequest) -> Result<Fetching, ApiError> {
        self.submit(op::CONTENT_FETCH, request).await.map(Fetching)
    }

    /// Fetches a file or folder to the end. Dropping the future cancels the fetch.
    pub async fn full_fetch(
        &self,
        request: &FullFetchRequest,
        on_progress: impl FnMut(FetchProgress),
    ) -> Result<FullFetched, ApiError> {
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

impl Fetching {
    /// Returns the next update; [`FetchEvent::Done`] is the last.
    ///
    /// # Errors
    /// Returns the error that ended the fetch.
    pub async fn recv(&mut self) -> Result<FetchEvent, ApiError> {
        Ok(next(&mut self.0).await?.map_or_else(FetchEvent::Progress, FetchEvent::Done))
    }
}

pub(super) async fn follow<Progress: DeserializeOwned, Done: DeserializeOwned>(
    mut events: EventStream,
    mut on_progress: impl FnMut(Progress),
) -> Result<Done, ApiError> {
    loop {
        match next(&mut events).await? {
            Ok(done) => return Ok(done),
            Err(progress) => on_progress(progress),
        }
    }
}

/// Returns the result of an operation, or else its progress.
async fn next<Progress: DeserializeOwned, Done: DeserializeOwned>(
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
