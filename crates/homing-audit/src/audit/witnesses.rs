//! Submits the log's checkpoints to the external C2SP witnesses in `audit.witnesses`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use futures_util::future::join_all;
use homing_anchor::witness::{WitnessClient, WitnessReply};
use homing_audit_log::Reader;
use homing_core::audit::note::NoteSignature;
use homing_core::audit::{Checkpoint, ConsistencyProof, Cosignature, NoteKey, SignedNote};
use homing_home::health::Health;
use homing_os::task;
use homing_types::backoff::Backoff;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use super::AuditLog;

/// The minimum time between submissions, which grows with each failure.
const PAUSE: Backoff = Backoff::from_secs(2, 60);

/// Starts a task that runs until the log closes, if any witness is configured.
pub(crate) fn spawn(audit: &AuditLog, configured: &[(String, NoteKey)]) {
    let connect = |(url, key): (String, NoteKey)| {
        Some(Witness { client: WitnessClient::new(&url).ok()?, key, size: 0, line: None })
    };
    let witnesses: Vec<_> = configured.iter().cloned().filter_map(connect).collect();
    if !witnesses.is_empty() {
        task::spawn(run(witnesses, audit.dir.clone(), audit.head(), audit.backlog.health.clone()));
    }
}

async fn run(
    mut witnesses: Vec<Witness>,
    dir: PathBuf,
    mut head: watch::Receiver<Option<SignedNote>>,
    health: Arc<Health>,
) {
    let mut pause = PAUSE.first;
    while head.changed().await.is_ok() {
        tokio::time::sleep(pause).await;
        if head.has_changed().is_err() {
            return;
        }
        let Some(note) = head.borrow_and_update().clone() else { continue };
        if let Err(error) = collect(&mut witnesses, &dir, note).await {
            health.raise("audit_witness_failed", format!("{error:#}"));
            head.mark_changed();
            pause = PAUSE.after(pause);
        } else {
            health.clear("audit_witness_failed");
            pause = PAUSE.first;
        }
    }
}

/// Asks every witness to cosign `note`, stores the cosignatures, and returns the first failure.
async fn collect(witnesses: &mut [Witness], dir: &Path, mut note: SignedNote) -> Result<()> {
    let size = Checkpoint::parse(&note.text)?.size;
    let results =
        join_all(witnesses.iter_mut().map(|witness| witness.submit(dir, &note, size))).await;
    note.signatures.extend(witnesses.iter().filter_map(|witness| witness.line.clone()));
    if note.signatures.len() > 1 {
        let dir = dir.to_owned();
        spawn_blocking(move || Reader::open(&dir)?.save_witnessed(&note)).await??;
    }
    witnesses
        .iter()
        .zip(results)
        .try_for_each(|(witness, result)| result.context(witness.key.name.clone()))
}

struct Witness {
    client: WitnessClient,
    key: NoteKey,
    /// The size of the latest checkpoint that the witness is known to hold.
    size: u64,
    /// Its verified cosignature of the checkpoint submitted last.
    line: Option<NoteSignature>,
}

impl Witness {
    async fn submit(&mut self, dir: &Path, note: &SignedNote, size: u64) -> Result<()> {
        if self.size == size && (size == 0 || self.line.is_some()) {
            return Ok(());
        }

        // The old cosignature is for another checkpoint, so it goes even if this attempt fails.
        self.line = None;
        let delegation = tokio::fs::read(dir.join("delegation")).await?;

        // The first attempt may only reveal the size that the witness holds.
        for _ in 0..2 {
            let (log, old) = (dir.to_owned(), self.size);
            let consistency =
                spawn_blocking(move || Reader::open(&log)?.consistency(old, size)).await??;
            let proof = ConsistencyProof { consistency, checkpoint: note.clone() };
            match self.client.submit(proof.to_string(), &delegation).await? {
                WitnessReply::Conflict(held) if held <= size => self.size = held,
                WitnessReply::Conflict(held) => bail!(
                    "it has seen {held} entries but this log has {size}; was the home restored?"
                ),
                WitnessReply::UnknownLog => bail!(
                    "it does not know this log; send {} to its operator",
                    dir.join("key").display()
                ),
                WitnessReply::Cosigned(lines) => {
                    self.size = size;
                    let mut lines =
                        lines.lines().filter_map(|line| NoteSignature::parse(line).ok());
                    let line = lines.find(|line| line.is_by(&self.key));
                    let line = line.context("it did not cosign with the configured key")?;
                    self.line = Some(Cosignature::verify(&note.text, &line, &self.key)?.line);
                    return Ok(());
                }
            }
        }

        bail!("it keeps reporting a different size; is a copy of this home running?")
    }
}
