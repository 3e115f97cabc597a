//! The twins of a fetch's request and result.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::content::{FetchRequest, Fetched};
use crate::schema::described;

/// The request body of `POST /v1/content/fetch`, which responds with progress events and a final
/// result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FetchRequest"))]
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
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Fetched"))]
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

described! {
    FullFetched => "homing.fetched/v1",
}
