//! The versions of references that a history proves. See `spec/15-anchors.md`.

use std::collections::BTreeMap;

use homing_types::Wall;
use minicbor::Encode;
use serde::{Deserialize, Serialize};

use super::bundle::HistoryBundle;
use super::evidence::{EntryProof, HistoryError, PrefixProof};
use crate::audit::entry::ReferenceUpdate;
use crate::audit::limits::HISTORY_VERSIONS_MAX;
use crate::audit::{Checkpoint, Fact, Hash, origin};

/// Every update of a reference in one log, proven against the checkpoint of its copy.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Serialize, Deserialize)]
#[cbor(map)]
#[serde(deny_unknown_fields)]
pub struct LogVersions {
    /// When the log was begun, in Unix milliseconds.
    #[n(1)]
    pub begun: u64,
    /// The entries, in the log's order.
    #[n(2)]
    pub entries: Vec<EntryProof>,
    /// The root at the largest size that is anchored as a checkpoint.
    #[n(3)]
    pub anchored: Option<PrefixProof>,
}

/// The verified contents of a [`LogVersions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenVersions {
    /// When the log was begun.
    pub begun: Wall,
    /// The log's origin.
    pub origin: String,
    /// The number of entries in the copy.
    pub size: u64,
    /// The roots that are proven, by size.
    pub roots: BTreeMap<u64, Hash>,
    /// Each update and the index of its entry, or `None` if the compiler could not list them.
    pub updates: Option<Vec<(u64, ReferenceUpdate)>>,
}

impl HistoryBundle {
    /// Verifies the versions in each log, oldest log first. [`Self::verify`] checks the seal.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn verify_versions(&self) -> Result<Vec<ProvenVersions>, HistoryError> {
        if self.versions.iter().map(|log| log.entries.len()).sum::<usize>() > HISTORY_VERSIONS_MAX {
            return Err(HistoryError::Shape);
        }
        let (mut listed, mut proven) = (self.versions.iter().peekable(), Vec::new());
        for evidence in &self.logs {
            let (begun, log) = evidence.verify(self.owner)?;
            let (origin, size, roots) = (origin(&self.owner, begun), log.size, log.roots);
            let updates = self.versions.is_empty().then(Vec::new);
            let mut log = ProvenVersions { begun, origin, size, roots, updates };
            if let Some(versions) = listed.next_if(|versions| versions.begun == begun.0)
                && self.read_versions(versions, &mut log).is_none()
            {
                return Err(HistoryError::Log { origin: log.origin, part: "list of versions" });
            }
            proven.push(log);
        }
        listed.next().map_or(Ok(proven), |_| Err(HistoryError::Order))
    }

    fn read_versions(&self, versions: &LogVersions, log: &mut ProvenVersions) -> Option<()> {
        let head = Checkpoint::new(&log.origin, log.size, *log.roots.get(&log.size)?);
        if let Some(prefix) = &versions.anchored {
            log.roots.insert(prefix.size, prefix.verify(&head)?);
        }
        let read = |proof: &EntryProof| match &proof.open(self.owner, &head)?.fact {
            Fact::Reference(update) => Some((proof.index, update.clone())),
            _ => None,
        };
        log.updates = Some(versions.entries.iter().map(read).collect::<Option<_>>()?);
        versions.entries.is_sorted_by(|a, b| a.index < b.index).then_some(())
    }
}
