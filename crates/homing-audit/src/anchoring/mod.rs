//! Feeds the audit log into the anchor journal and adds the resulting evidence to proofs.
//!
//! The daemon and `homing audit anchor now` may run at the same time: they share the journal, and
//! the account's nonce prevents duplicates. If anchoring fails, logging continues, and health and
//! metrics report the backlog.

mod comparison;
mod lineage;
mod log;
mod proofs;
mod search;
mod worker;

pub use comparison::{ChainView, Comparison, compare, versions};
pub use lineage::{Goal, Lineage, Progress, backlog, unsent_updates};
pub use log::{Anchoring, AnchoringError, defect, journal_path, read_authorities, update_of};
pub use log::{deploy, deploy_telling};
pub use proofs::{add_anchors, anchored_size};
pub use search::search;
pub use worker::{AnchorWatch, spawn};
