//! The released views of `documents/content.rs`.

use std::ops::Not;

use homing_base::ContentId;
use serde::{Deserialize, Serialize};

use crate::client::EventStream;
use crate::content::FetchProgress;
use crate::error::ApiError;
use crate::peers::PeerSummary;
use crate::schema::{Schema, described};

/// The request body of `POST /v1/content`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AddContentRequest {
    /// The absolute path of a file or folder.
    pub path: String,
}

/// The result of storing a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddedContent {
    /// The schema tag, `homing.content_added/v1`.
    pub schema: Schema<AddedContent>,
    /// The content identifier.
    pub cid: ContentId,
    /// The size of the file.
    pub size_bytes: u64,
    /// Whether the content was new to this agent.
    pub changed: bool,
}

/// The request body of `POST /v1/content/fetch`, which responds with progress events and a final
/// result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FetchRequest {
    /// A CID, or a reference that points to one.
    pub what: String,
    /// The peers to try first, by name, address or node ID; at most 32 peers are tried in total.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub from: Vec<String>,
    /// The largest size to accept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_size_bytes: Option<u64>,
}

/// The `done` event of a fetch: the content is complete and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// The schema tag, `homing.fetched/v1`.
    pub schema: Schema<Fetched>,
    /// The content identifier.
    pub cid: ContentId,
    /// The size of the file.
    pub size_bytes: u64,
    /// The local path of the file, which must not be modified because it is served to peers.
    pub path: String,
    /// The bytes downloaded by this fetch, excluding those already stored.
    pub fetched_bytes: u64,
    /// The peers that supplied data, in order.
    pub from: Vec<PeerSummary>,
    /// The peers that were skipped because their data did not match the CID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blamed: Vec<PeerSummary>,
    /// How long it took, in milliseconds.
    pub elapsed_ms: u64,
    /// Whether the content was new to this agent.
    pub changed: bool,
}

/// The request body of `POST /v1/content/fetch`, which responds with progress events and a final
/// result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FullFetchRequest {
    /// What to fetch, and from whom.
    #[serde(flatten)]
    pub content: FetchRequest,
    /// The absolute path of the directory that the content replaces if it is a folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder_to: Option<String>,
    /// Whether the folder may replace files in that directory that no fetch has put there.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub force: bool,
}

impl From<FetchRequest> for FullFetchRequest {
    fn from(content: FetchRequest) -> Self {
        Self { content, ..Self::default() }
    }
}

/// The `done` event of a fetch: the content is complete and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FullFetched {
    /// The content, and where it came from.
    #[serde(flatten)]
    pub fetched: Fetched,
    /// The number of files, if it is a folder. `path` is then `folder_to`, or else its manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Whether the reference's owner has not answered, so that a later version may exist.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub unconfirmed: bool,
}

impl From<Fetched> for FullFetched {
    fn from(fetched: Fetched) -> Self {
        Self { fetched, files: None, unconfirmed: false }
    }
}

/// A fetch in progress; dropping it cancels the fetch.
#[derive(Debug)]
pub struct Fetching(pub(super) EventStream);

/// An update from a fetch.
#[derive(Clone, Debug, PartialEq)]
pub enum FetchEvent {
    /// The fetch has made progress.
    Progress(FetchProgress),
    /// The fetch is complete.
    Done(Box<Fetched>),
}

impl Fetching {
    /// Returns the next update; [`FetchEvent::Done`] is the last.
    ///
    /// # Errors
    /// Returns the error that ended the fetch.
    pub async fn recv(&mut self) -> Result<FetchEvent, ApiError> {
        Ok(crate::client::next_update(&mut self.0)
            .await?
            .map_or_else(FetchEvent::Progress, FetchEvent::Done))
    }
}

described! {
    AddedContent => "homing.content_added/v1",
    Fetched => "homing.fetched/v1",
    FullFetched => "homing.fetched/v1",
}
