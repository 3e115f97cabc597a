//! The lists that cover an agent's whole life: its audit entries, and the versions of a reference.

use homing_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::audit::AuditEntry;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The query of `GET /v1/audit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditQuery {
    /// The index to start at; defaults to the first entry, or to the last with `reverse`.
    pub start: Option<u64>,
    /// The maximum number of entries, from 1 to 1,000; defaults to 100.
    pub limit: Option<u32>,
    /// Selects one kind of entry, such as `trust`.
    pub kind: Option<String>,
    /// Selects entries by a prefix of their subject, or by the name of a peer or reference.
    pub subject: Option<String>,
    /// Selects entries from this time on.
    pub since: Option<Stamp>,
    /// Whether to list the newest entries first.
    pub reverse: bool,
    /// Reads the logs of this agent instead, on its log keeper or its fleet's administrator.
    pub peer: Option<String>,
}

/// One page of the audit log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditLog {
    /// The schema tag, `homing.audit_log/v1`.
    pub schema: Schema<AuditLog>,
    /// The matching entries. A page can be empty although more pages follow.
    pub entries: Vec<AuditEntry>,
    /// The number of entries in all logs of the agent.
    pub size: u64,
    /// The `start` of the next page; `None` on the last page.
    pub next: Option<u64>,
    /// The agent that `peer` has named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub owner: Option<NodeId>,
    /// The prefixes that `subject` stands for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subjects: Vec<String>,
    /// The reasons why the list may be incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// The response to `GET /v1/references/history`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReferenceHistory {
    /// The schema tag, `homing.reference_history/v1`.
    pub schema: Schema<ReferenceHistory>,
    /// The name that the owner gave the reference.
    pub name: String,
    /// Up to 10,000 versions from all hosts of the owner, oldest first.
    pub versions: Vec<ReferenceVersion>,
    /// The reasons why the list may be incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// One version in the history of a reference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReferenceVersion {
    /// The record's sequence number.
    pub sequence: u64,
    /// The value that the reference points to.
    pub value: String,
    /// The previous value.
    pub previous: Option<String>,
    /// When it was published.
    pub published: Stamp,
    /// The IPNS name at the time.
    pub ipns: String,
    /// Whether this version withdrew the reference.
    pub withdrawn: bool,
    /// Whether this agent or a running member has its content; checked for the latest few.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<bool>,
}

described! {
    AuditLog => "homing.audit_log/v1",
    ReferenceHistory => "homing.reference_history/v1",
}
