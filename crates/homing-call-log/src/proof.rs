//! Proves that one call is in a batch, and checks such a proof (`spec/23-calls.md`).

use std::path::Path;

use data_encoding::HEXLOWER;
use homing_api::audit::AuditProof;
use homing_api::calls::{Call, CallProof};
use homing_api::{ApiError, Code, HOMING};
use homing_core::audit::{Fact, Hash};
use homing_types::Wall;

use crate::batch::{self, Batch, Digest, PURPOSE, Sibling};
use crate::files;
use crate::limits::PATH_HASHES_MAX;
use crate::query::unreadable;

/// The path from a call to the root of its batch.
pub struct Inclusion {
    /// The fact that the audit log must contain.
    pub fact: Fact,
    /// The entry with that fact is not older than this.
    pub sealed: Wall,
    record: String,
    salt: Digest,
    path: Vec<Sibling>,
}

/// Why a proof does not prove its call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallProofError {
    /// The salt, the path or the record is malformed.
    #[error("its {0} is malformed")]
    Malformed(&'static str),
    /// The audit entry is about something else.
    #[error("its audit entry does not commit to calls")]
    OtherEntry,
    /// The record does not lead to the entry's root.
    #[error("the call is not in the batch to which the audit entry commits")]
    NotIncluded,
}

impl Inclusion {
    /// Finds the call `id` in its batch, or returns `None` if no batch has it yet.
    pub fn find(home: &Path, id: u64) -> Result<Option<Self>, ApiError> {
        let failed = |error: std::io::Error| unreadable(home, &error);
        let mut record = None;
        let scanned = files::scan(home, id.saturating_add(1), &mut |found, line| {
            record = (found == id).then(|| String::from_utf8_lossy(line).into_owned());
            false
        });
        scanned.map_err(failed)?;
        let record = record.ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("call {id} is not in the call log"))
                .why("no call has had this ID, or it was dropped or is no longer kept")
                .hint(format!("{HOMING} calls"))
        })?;

        let batches = files::batches(home).map_err(failed)?;
        let Some(last) = batches.into_iter().find(|last| *last >= id) else { return Ok(None) };
        let saved = std::fs::read(files::batch(home, last)).map_err(failed)?;
        let batch: Batch = serde_json::from_slice(&saved).map_err(|_| changed(id))?;
        let at = batch.parts.iter().position(|part| (part.first..=part.last).contains(&id));
        let Some(at) = at else { return Ok(None) };

        // The leaves are computed from the files as they are, which may have changed since the
        // batch was sealed.
        let part = &batch.parts[at];
        let (ids, leaves) = part.leaves(home).map_err(failed)?;
        let index = ids.iter().position(|found| *found == id);
        let index = index.filter(|_| batch::root(&leaves) == part.root);
        let mut path = batch::path(&leaves, index.ok_or_else(|| changed(id))?);
        path.extend(batch::path(&batch.roots(), at));

        let (fact, sealed) = (batch.fact(), Wall(batch.sealed_ms));
        Ok(Some(Self { fact, sealed, record, salt: part.salt(id), path }))
    }

    /// Completes the proof with that of the audit entry.
    pub fn into_proof(self, audit: AuditProof) -> CallProof {
        let text = |sibling: &Sibling| match sibling {
            Sibling::Left(hash) => format!("left:{}", HEXLOWER.encode(hash)),
            Sibling::Right(hash) => format!("right:{}", HEXLOWER.encode(hash)),
        };
        let path = self.path.iter().map(text).collect();
        CallProof::new(self.record, HEXLOWER.encode(&self.salt), path, audit)
    }
}

fn changed(id: u64) -> ApiError {
    ApiError::new(Code::AuditChainBroken, format!("call {id} cannot be proven"))
        .why("the call log's files were changed after its batch was sealed")
        .hint("restore calls.jsonl and calls/ from a backup")
}

/// Returns the call if `fact` commits to it. The caller gets `fact` by verifying `proof.audit`.
///
/// # Errors
/// [`CallProofError`].
pub fn verify(proof: &CallProof, fact: &Fact) -> Result<Call, CallProofError> {
    let committed = match fact {
        Fact::Key(event) if event.purpose == PURPOSE => event.digest,
        _ => return Err(CallProofError::OtherEntry),
    };
    let salt = digest(&proof.salt).ok_or(CallProofError::Malformed("salt"))?;
    let path: Option<Vec<Sibling>> = proof.path.iter().map(|text| sibling(text)).collect();
    let path = path.filter(|path| path.len() <= PATH_HASHES_MAX);
    let path = path.ok_or(CallProofError::Malformed("path"))?;
    let leaf = batch::leaf(&salt, proof.record.as_bytes());
    if committed != Some(Hash(path.into_iter().fold(leaf, |own, sibling| sibling.join(own)))) {
        return Err(CallProofError::NotIncluded);
    }
    serde_json::from_str(&proof.record).map_err(|_| CallProofError::Malformed("record"))
}

fn sibling(text: &str) -> Option<Sibling> {
    match text.split_once(':')? {
        ("left", hash) => digest(hash).map(Sibling::Left),
        ("right", hash) => digest(hash).map(Sibling::Right),
        _ => None,
    }
}

fn digest(text: &str) -> Option<Digest> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}
