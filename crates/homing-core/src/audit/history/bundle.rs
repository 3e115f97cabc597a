//! The proof of a whole history, and the collection from which it is built.
//!
//! Links expose a log that was left out before a later one. Only the seal exposes the removal of
//! the latest logs, so a bundle is as complete as its compiler is honest.

use std::collections::{BTreeMap, BTreeSet};

use data_encoding::BASE64;
use homing_types::derived::Delegation;
use homing_types::{Generation, IdentityKey, NodeId, Signature, Wall, cbor};
use serde::{Deserialize, Serialize};

use super::evidence::{HistoryError, LogEvidence, VerifiedLog, decode};
use super::mark::Previous;
use super::places::History;
use super::versions::LogVersions;
use crate::audit::epoch_of;
use crate::audit::limits::{HISTORY_LOGS_MAX, HISTORY_PROOFS_MAX};

/// The schema this version writes.
pub const HISTORY_SCHEMA: &str = "homing.audit_history_proof/v1";
/// The purpose of the derived key that seals bundles.
const PURPOSE_SEAL: &str = "audit history";

/// A history in its JSON form, untrusted until [`HistoryBundle::verify`] succeeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryBundle {
    /// The format version, always [`HISTORY_SCHEMA`].
    pub schema: String,
    /// The agent whose history this is.
    pub owner: NodeId,
    /// When the bundle was compiled, in Unix milliseconds.
    pub compiled_ms: u64,
    /// The logs, oldest first.
    pub logs: Vec<LogEvidence>,
    /// The versions of references in those logs, if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub versions: Vec<LogVersions>,
    /// The compiler's signature of all of the above.
    pub seal: Seal,
}

/// The signature of the node that compiled a bundle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    /// The delegation of the signing key, in base64.
    pub delegation: String,
    /// The signature, in base64.
    pub signature: String,
}

impl HistoryBundle {
    /// Signs the evidence about the logs of `owner`, oldest first.
    #[must_use]
    pub fn seal(now: Wall, owner: NodeId, logs: Vec<LogEvidence>, compiler: &IdentityKey) -> Self {
        let (schema, versions, seal) = (HISTORY_SCHEMA.into(), Vec::new(), Seal::default());
        let bundle = Self { schema, owner, compiled_ms: now.0, logs, versions, seal };
        bundle.with_versions(Vec::new(), compiler)
    }

    /// Replaces the versions, and seals the bundle again.
    #[must_use]
    pub fn with_versions(mut self, versions: Vec<LogVersions>, compiler: &IdentityKey) -> Self {
        self.versions = versions;
        let key = compiler.derive(PURPOSE_SEAL);
        let delegation = compiler.delegate(key.public(), PURPOSE_SEAL, HISTORY_SCHEMA, Wall(0));
        self.seal = Seal {
            delegation: BASE64.encode(delegation.bytes()),
            signature: BASE64.encode(&key.sign(&self.sealed_bytes()).0),
        };
        self
    }

    fn sealed_bytes(&self) -> Vec<u8> {
        let Self { owner, compiled_ms, logs, versions, .. } = self;
        match versions.is_empty() {
            true => cbor::encode(&(HISTORY_SCHEMA, owner, compiled_ms, logs)),
            false => cbor::encode(&(HISTORY_SCHEMA, owner, compiled_ms, logs, versions)),
        }
    }

    /// Verifies the seal and every log. Gaps are part of the result, not errors.
    ///
    /// # Errors
    /// [`HistoryError`].
    pub fn verify(&self) -> Result<History, HistoryError> {
        if self.schema != HISTORY_SCHEMA || !(1..=HISTORY_LOGS_MAX).contains(&self.logs.len()) {
            return Err(HistoryError::Shape);
        }
        let compiler = self.compiler().ok_or(HistoryError::Seal)?;
        let mut logs = BTreeMap::new();
        for evidence in &self.logs {
            let (begun, log) = evidence.verify(self.owner)?;
            if logs.last_key_value().is_some_and(|(last, _)| *last >= begun) {
                return Err(HistoryError::Order);
            }
            logs.insert(begun, (evidence.clone(), log));
        }
        let mut epoch = latest_epoch(&logs);
        if compiler == self.owner {
            let sealed = epoch_of(&decode(&self.seal.delegation).unwrap_or_default());
            if sealed < epoch {
                return Err(HistoryError::Stolen);
            }
            epoch = sealed;
        }
        Ok(History::new(self.owner, epoch, compiler, Wall(self.compiled_ms), logs))
    }

    fn compiler(&self) -> Option<NodeId> {
        let delegation = Delegation::verify(&decode(&self.seal.delegation)?).ok()?;
        let signature = Signature(decode(&self.seal.signature)?.try_into().ok()?);
        let bytes = self.sealed_bytes();
        (delegation.purpose == PURPOSE_SEAL && delegation.key.verifies(&bytes, &signature))
            .then(|| delegation.identity.node_id())
    }
}

fn latest_epoch(logs: &BTreeMap<Wall, (LogEvidence, VerifiedLog)>) -> Generation {
    logs.values().map(|(_, log)| log.epoch).max().unwrap_or_default()
}

/// Merges what several holders know about the logs of one agent.
#[derive(Debug)]
pub struct Collection {
    owner: NodeId,
    logs: BTreeMap<Wall, (LogEvidence, VerifiedLog)>,
}

impl Collection {
    /// Creates an empty collection.
    #[must_use]
    pub fn new(owner: NodeId) -> Self {
        Self { owner, logs: BTreeMap::new() }
    }

    /// Returns the agent whose logs are collected.
    #[must_use]
    pub fn owner(&self) -> NodeId {
        self.owner
    }

    /// Adds the evidence of a keeper or, if it has no copy, of a witness. The longest copy is used,
    /// and the others must agree with it. Invalid evidence is ignored.
    pub fn add(&mut self, holder: NodeId, new: LogEvidence) {
        let Ok((begun, verified)) = new.verify(self.owner) else { return };
        let (mut merged, size) = match self.logs.get(&begun) {
            Some((_, log)) if log.epoch > verified.epoch => return,
            Some((known, log)) if log.epoch == verified.epoch => (known.clone(), log.size),
            _ => (LogEvidence { delegation: new.delegation, ..LogEvidence::default() }, 0),
        };
        let nodes = if new.copy.is_some() { &mut merged.held_by } else { &mut merged.witnessed_by };
        if !nodes.contains(&holder) && nodes.len() < HISTORY_PROOFS_MAX {
            nodes.push(holder);
        }
        let shorter = match new.copy {
            Some(copy) if verified.size >= size => merged.copy.replace(copy),
            copy => copy,
        };
        for note in shorter.map(|copy| copy.checkpoint).into_iter().chain(new.checkpoints) {
            let is_known = merged.checkpoints.contains(&note)
                || merged.copy.as_ref().is_some_and(|copy| copy.checkpoint == note);
            if !is_known && merged.checkpoints.len() < HISTORY_PROOFS_MAX {
                merged.checkpoints.push(note);
            }
        }
        if let Ok((_, log)) = merged.verify(self.owner) {
            self.logs.insert(begun, (merged, log));
        }
    }

    /// Lists the sizes at which a copy of this log should prove its root.
    #[must_use]
    pub fn sizes(&self, begun: Wall) -> Vec<u64> {
        let epoch = self.logs.get(&begun).map_or_default(|(_, log)| log.epoch);
        let linked = self.named_since(epoch);
        let mut sizes: BTreeSet<u64> =
            linked.filter(|previous| previous.begun == begun).map(|p| p.size).collect();
        if let Some((_, log)) = self.logs.get(&begun) {
            sizes.extend(log.claims.iter().map(|(size, _)| *size).chain([log.size]));
        }
        sizes.into_iter().filter(|size| *size > 0).take(HISTORY_PROOFS_MAX).collect()
    }

    /// Lists the checkpoints that the logs of `epoch` and of later ones continue.
    fn named_since(&self, epoch: Generation) -> impl Iterator<Item = Previous> {
        self.logs
            .values()
            .filter(move |(_, log)| log.epoch >= epoch)
            .flat_map(|(_, log)| log.previous())
    }

    /// Returns whether the copy of this log lacks a proof for one of its [`Collection::sizes`].
    #[must_use]
    pub fn lacks_proof(&self, begun: Wall) -> bool {
        let Some((_, log)) = self.logs.get(&begun) else { return false };
        self.sizes(begun).iter().any(|size| *size < log.size && !log.roots.contains_key(size))
    }

    /// Seals the latest logs, or returns `None` if there are none. Those with stolen keys are the
    /// first to be left out, unless the owner has continued them.
    #[must_use]
    pub fn seal(self, now: Wall, compiler: &IdentityKey) -> Option<HistoryBundle> {
        let excess = self.logs.len().saturating_sub(HISTORY_LOGS_MAX);
        let epoch = latest_epoch(&self.logs);
        let continued: BTreeSet<Wall> = self.named_since(epoch).map(|log| log.begun).collect();
        let mut logs: Vec<_> = self.logs.into_iter().collect();
        logs.sort_by_key(|(begun, (_, log))| log.epoch == epoch || continued.contains(begun));
        logs.drain(..excess);
        logs.sort_by_key(|(begun, _)| *begun);
        let logs: Vec<_> = logs.into_iter().map(|(_, (log, _))| log).collect();
        (!logs.is_empty()).then(|| HistoryBundle::seal(now, self.owner, logs, compiler))
    }
}
