//! Types for searching agents by capability.

use serde::{Deserialize, Serialize};

/// A registry that was asked.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Asked {
    /// Its node ID or URL, or `fleet NAME`.
    pub peer: String,
    /// `answered`, `timeout`, `unreachable` or `refused`.
    pub state: String,
    /// How long it took.
    pub elapsed_ms: u64,
    /// Why it did not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}
