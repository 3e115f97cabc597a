//! Fetches content and reports the progress.

use super::{Client, EventStream};
use crate::content::{FetchProgress, FetchRequest, Fetched};
use crate::error::{ApiError, Code};
use crate::operations as op;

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
}

impl Fetching {
    /// Returns the next update; [`FetchEvent::Done`] is the last.
    ///
    /// # Errors
    /// Returns the error that ended the fetch.
    pub async fn recv(&mut self) -> Result<FetchEvent, ApiError> {
        let stopped = || ApiError::new(Code::DaemonNotRunning, "the daemon stopped");
        let event = self.0.recv().await?.ok_or_else(stopped)?;
        let malformed = |e: serde_json::Error| super::internal("an event", &e);
        match event.event.as_str() {
            "done" => serde_json::from_str(&event.data).map(FetchEvent::Done).map_err(malformed),
            "error" => Err(serde_json::from_str(&event.data).unwrap_or_else(malformed)),
            _ => serde_json::from_str(&event.data).map(FetchEvent::Progress).map_err(malformed),
        }
    }
}
