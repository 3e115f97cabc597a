//! The requests and results of storing and fetching, and the identity of a path.

use std::ops::Not;

use homing_types::ContentId;
use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};

/// The request body of `POST /v1/content`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddContentRequest {
    /// The absolute path of a file or folder.
    pub path: String,
    /// The names, paths or patterns to leave out of a folder, such as `.git` or `*.log`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
}

/// The result of storing a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AddedContent {
    /// The schema tag, `homing.content_added/v1`.
    pub schema: Schema<AddedContent>,
    /// The content identifier.
    #[cfg_attr(test, schemars(with = "String"))]
    pub cid: ContentId,
    /// The size of the file.
    pub size_bytes: u64,
    /// Whether the content was new to this agent.
    pub changed: bool,
    /// The number of files, once they are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Remarks for people on what may have been included by mistake, such as `.env`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The request body of `POST /v1/content/fetch`, which responds with progress events and a final
/// result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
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
    /// The absolute path of the directory that gets the content if it is a folder.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub folder_to: Option<String>,
    /// Whether the folder may replace files in that directory that no fetch of it has put there.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub force: bool,
    /// Whether to leave exactly this version in that directory, and remove all other files but secrets.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub exact: bool,
}

/// The `done` event of a fetch: the content is complete and verified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Fetched {
    /// The schema tag, `homing.fetched/v1`.
    pub schema: Schema<Fetched>,
    /// The content identifier.
    #[cfg_attr(test, schemars(with = "String"))]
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
    /// The number of files, if it is a folder. `path` is then `folder_to`, or else its manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Whether the reference's owner has not answered, so that a later version may exist.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub unconfirmed: bool,
    /// Remarks for people on the files that were kept or removed in the destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// For a folder: the names of its reference, and the CIDs of that reference's earlier versions.
    /// A directory that gets the folder loses only files that came with one of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lineage: Vec<String>,
}

/// The request body of `POST /v1/references/adopt`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AdoptReferences {
    /// The one reference to take over; by default, all that running keepers have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// The request body of `POST /v1/paths/identify`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct IdentifyPath {
    /// An absolute path.
    pub path: String,
    /// Whether to return an opaque hash that also covers everything below the path.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub deep: bool,
}

/// What a path leads to for the daemon, which may have other mounts than its caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PathIdentity {
    /// The schema tag, `homing.path_identity/v1`.
    pub schema: Schema<PathIdentity>,
    /// `DEVICE:INODE` of the path, or of its nearest ancestor that exists.
    pub identity: String,
}

described! {
    AddedContent => "homing.content_added/v1",
    Fetched => "homing.fetched/v1",
    PathIdentity => "homing.path_identity/v1",
}
