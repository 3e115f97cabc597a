//! Content: files and folders that this agent keeps and serves to its peers, by CID.

use std::ops::Not;

use homing_types::ContentId;
use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// A stored file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ContentItem {
    /// The content identifier.
    #[cfg_attr(test, schemars(with = "String"))]
    pub cid: ContentId,
    /// The full size, which counts against the limit even while the file is incomplete.
    pub size_bytes: u64,
    /// Whether the file is complete. Incomplete files are not served; `homing fetch` resumes them.
    pub whole: bool,
    /// When it was last written.
    pub since: Stamp,
}

/// The response to `GET /v1/content`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ContentList {
    /// The schema tag, `homing.content/v1`.
    pub schema: Schema<ContentList>,
    /// Up to 10,000 files, sorted by CID.
    pub items: Vec<ContentItem>,
    /// Bytes that count against the limit.
    pub used_bytes: u64,
    /// The limit set by `content.max_bytes`.
    pub max_bytes: u64,
}

/// The request body of `POST /v1/content/rm`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveContentRequest {
    /// The content identifier.
    #[cfg_attr(test, schemars(with = "String"))]
    pub cid: ContentId,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: crate::Apply,
}

/// The `progress` event of a fetch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FetchProgress {
    /// The schema tag, `homing.fetch_progress/v1`.
    pub schema: Schema<FetchProgress>,
    /// The content identifier.
    #[cfg_attr(test, schemars(with = "String"))]
    pub cid: ContentId,
    /// The bytes received and verified so far.
    pub received_bytes: u64,
    /// The total size; 0 until it has been verified.
    pub size_bytes: u64,
    /// The peer that is currently sending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<PeerSummary>,
}

/// The request body of `POST /v1/content/publish`, which needs either a path or a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PublishContent {
    /// The name of the reference, such as `planner/checkpoint`.
    pub name: String,
    /// The absolute path of a file or folder, which is stored as the next version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// A CID, an IPNS name or a content path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// How long the reference outlasts its last renewal. 0 means until it is withdrawn, as for a new
    /// one; `None` keeps the previous value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_s: Option<u64>,
    /// How long readers may cache the record; `None` keeps the previous value or five minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
    /// The agents and tags that keep copies; `None` keeps the previous list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keepers: Option<Vec<String>>,
    /// How many members of each tag must have a copy; without it, two do if they can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u32>,
    /// Whether to fail if the reference has no keepers. If it has any, the version is signed only once
    /// they have it on disk.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub wait: bool,
    /// Whether to publish at once, before the keepers have their copies.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub no_wait: bool,
    /// Whether a folder without files may replace an earlier version.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub force: bool,
    /// The names, paths or patterns to leave out of a folder, such as `.git` or `*.log`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
}

impl PublishContent {
    /// Returns the refusal of a folder without files, which would replace an earlier version.
    #[must_use]
    pub fn empty_folder(name: &str, path: &str) -> crate::ApiError {
        crate::ApiError::new(
            crate::Code::WouldUndo,
            format!("{name} was not published, because {path} has no files"),
        )
        .why("each reader's next fetch would delete the files of the present version")
        .hint("check that its volume is mounted; or consent with --yes (in the API: force)")
    }
}

/// The `progress` event of a publication.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PublishProgress {
    /// The schema tag, `homing.publish_progress/v1`.
    pub schema: Schema<PublishProgress>,
    /// The bytes that have been stored so far.
    pub stored_bytes: u64,
    /// The size of the file or folder.
    pub size_bytes: u64,
    /// The bytes that have been sent to keepers so far.
    pub copied_bytes: u64,
    /// Why a keeper has to be tried again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<String>,
    /// The number of files, once they are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Remarks for people on what may have been included by mistake, such as `.env`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

described! {
    PublishProgress => "homing.publish_progress/v1",
    ContentList => "homing.content/v1",
    FetchProgress => "homing.fetch_progress/v1",
}
