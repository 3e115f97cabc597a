//! Adds the evidence in a log's journals to the proofs of its entries.

use std::collections::BTreeMap;
use std::path::Path;

use data_encoding::BASE64;
use homing_anchor::{Evidence, Journal, VerifiedAnchor};
use homing_audit_log::Reader;
use homing_core::audit::bundle::Anchor as BundleAnchor;
use homing_core::audit::limits::BUNDLE_BYTES_MAX;
use homing_core::audit::{Checkpoint, ProofBundle, SignedNote, TlogProof};
use homing_home::config::AnchorKind;

use super::log::{AnchoringError, existing_journal};

/// Returns the size of the log's largest checkpoint on a chain, or zero.
///
/// # Errors
/// [`AnchoringError::Journal`].
pub fn anchored_size(reader: &Reader) -> Result<u64, AnchoringError> {
    let journal = existing_journal(&reader.dir().with_file_name(""), AnchorKind::Evm, reader)?;
    Ok(journal.map_or(Ok(0), |journal| journal.recorded(true))?)
}

/// Adds the anchors that cover entry `index` to its bundle, if the home `dir` has journals.
///
/// # Errors
/// [`AnchoringError`].
pub fn add_anchors(
    dir: &Path,
    reader: &mut Reader,
    index: u64,
    bundle: &mut ProofBundle,
) -> Result<(), AnchoringError> {
    for kind in [AnchorKind::Evm, AnchorKind::Rfc3161] {
        let Some(journal) = existing_journal(dir, kind, reader)? else { continue };
        add_point(&journal, reader, index, bundle)?;
        add_update(&journal, index, bundle)?;
    }
    Ok(())
}

/// Rebases the proof on an older anchored checkpoint, or links it to a newer one.
fn add_point(
    journal: &Journal,
    reader: &mut Reader,
    index: u64,
    bundle: &mut ProofBundle,
) -> Result<(), AnchoringError> {
    let Some((anchored, evidence)) = journal.evidence_of_entry(index)? else { return Ok(()) };
    let note = anchored.note.as_deref().and_then(|text| SignedNote::parse(text).ok());
    let Some(note) = note.filter(|_| fits(&evidence)) else { return Ok(()) };
    let Some(own) = own_size(bundle) else { return Ok(()) };
    if anchored.point.size < own && bundle.anchors.is_empty() {
        let inclusion = reader.inclusion(index, anchored.point.size)?;
        bundle.proof = TlogProof { extra: None, inclusion, checkpoint: note.clone() }.to_string();
    }
    let own = own_size(bundle).unwrap_or(own);
    if anchored.point.size < own {
        return Ok(());
    }
    let path = reader.consistency(own, anchored.point.size)?.path;
    let found = evidence.confirm_point(journal.origin(), &anchored.point, &[]);
    bundle.anchors.push(BundleAnchor {
        kind: evidence.kind().into(),
        checkpoint: note.to_string(),
        consistency: path.iter().map(|hash| BASE64.encode(&hash.0)).collect(),
        body: body(&evidence, found.ok()),
    });
    Ok(())
}

/// Adds the evidence for an individually anchored update.
fn add_update(
    journal: &Journal,
    index: u64,
    bundle: &mut ProofBundle,
) -> Result<(), AnchoringError> {
    let Some(number) = journal.update_of_entry(index)? else { return Ok(()) };
    let Some(evidence) = journal.evidence_of_update(number)?.filter(fits) else { return Ok(()) };
    let Ok(proof) = TlogProof::parse(&bundle.proof) else { return Ok(()) };
    let update = journal.updates(number, 1)?.pop();
    let found = update.and_then(|it| evidence.confirm_update(journal.origin(), number, &it).ok());
    let mut body = body(&evidence, found);
    body.insert("update".into(), number.to_string());
    bundle.anchors.push(BundleAnchor {
        kind: evidence.kind().into(),
        checkpoint: proof.checkpoint.to_string(),
        consistency: Vec::new(),
        body,
    });
    Ok(())
}

/// Adds the block and the time to the evidence, for readers that cannot decode it.
fn body(evidence: &Evidence, found: Option<VerifiedAnchor>) -> BTreeMap<String, String> {
    evidence.to_body().into_iter().chain(found.iter().flat_map(VerifiedAnchor::summary)).collect()
}

fn own_size(bundle: &ProofBundle) -> Option<u64> {
    let proof = TlogProof::parse(&bundle.proof).ok()?;
    Some(Checkpoint::parse(&proof.checkpoint.text).ok()?.size)
}

/// Returns whether the evidence leaves enough room in a bundle after base64 encoding.
fn fits(evidence: &Evidence) -> bool {
    evidence.to_bytes().len() < BUNDLE_BYTES_MAX / 4
}
