//! One history across the logs of an identity, which begins a new log on each new host.
//!
//! ```text
//! log A: began … stopped ◄── log B: began; continues A at 17 … ◄── log C: began; continues B at 9
//! ```
//! A [`Mark`] is an entry that begins, links or ends a log. [`LogEvidence`] proves one log's marks
//! and reveals no other entry. A [`Collection`] merges what several holders know into a
//! [`HistoryBundle`], and [`History`] is what that proves. [`wire`] has the messages between an
//! owner and its keepers. See `spec/14-audit.md`.

mod bundle;
mod evidence;
mod mark;
mod places;
mod versions;
pub mod wire;

pub use bundle::{Collection, HISTORY_SCHEMA, HistoryBundle, Seal};
pub use evidence::{CopyProof, EntryProof, HistoryError, LogEvidence, PrefixProof};
pub use mark::{Link, Mark, Previous};
pub use places::{Ending, Gap, GapKind, History, Place};
pub use versions::{LogVersions, ProvenVersions};
