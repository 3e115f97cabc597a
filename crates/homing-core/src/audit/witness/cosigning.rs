//! The witness side: cosigns other logs and keeps evidence of forks.
//!
//! The checks follow C2SP tlog-witness. Over the mesh only the owner may submit; at a registry
//! anyone may.

use homing_types::{Generation, NodeId, Now};

use super::super::checkpoint::{Checkpoint, Cosignature};
use super::super::limits::{FORKS_MAX, LOGS_PER_OWNER_MAX, LOGS_WITNESSED_MAX, PROOF_HASHES_MAX};
use super::super::note::{NoteKey, SignedNote};
use super::super::proof::Consistency;
use super::super::tree::Hash;
use super::super::{begun, epoch_of};
use super::{
    CosignError, Cosigned, Fork, Log, StoredCheckpoint, Submission, Witness, WitnessMessage,
    WitnessOutput, WitnessWrite, proves_fork, read_head, read_log,
};

struct VerifiedSubmission {
    delegation: Vec<u8>,
    owner: NodeId,
    epoch: Generation,
    key: NoteKey,
    note: SignedNote,
    head: Checkpoint,
}

impl Witness {
    pub(super) fn on_submit(&mut self, now: Now, from: NodeId, submission: &Submission) {
        let Some((owner, _)) = read_log(&submission.delegation) else { return };
        if owner != from {
            return;
        }
        match (self.cosign(now, submission), origin_of(&submission.note)) {
            (Ok(cosigned), _) => {
                self.outputs
                    .push_back(WitnessOutput::Send(from, WitnessMessage::Cosigned(cosigned)));
            }
            (Err(CosignError::Conflict { .. } | CosignError::Proof), Some(origin)) => {
                self.on_query(from, origin);
            }
            (Err(_), _) => {}
        }
    }

    /// Cosigns a checkpoint that extends the stored one, and queues its write. The delegation may
    /// be empty for a known log.
    ///
    /// # Errors
    /// [`CosignError`].
    pub fn cosign(&mut self, now: Now, submission: &Submission) -> Result<Cosigned, CosignError> {
        let asked = self.read(submission)?;
        let held = self.logs.get(&asked.head.origin).filter(|log| log.key == asked.key);
        if held.is_none() && !self.has_room(&asked) {
            return Err(CosignError::Full);
        }
        let empty = Checkpoint::new(&asked.head.origin, 0, Hash::empty());
        let before = held.map_or(&empty, |log| &log.head);
        let conflict = CosignError::Conflict { held: before.size };
        let is_late = submission.old != before.size;
        let proof = Consistency { old: submission.old, path: submission.proof.clone() };
        let continues = proof.proves(before, &asked.head);
        if let Some(fork) = self.forked(&asked) {
            self.keep_fork(fork);
            return Err(if is_late { conflict } else { CosignError::Proof });
        }
        match (is_late, continues) {
            (true, _) => Err(conflict),
            (false, false) => Err(CosignError::Proof),
            (false, true) => Ok(self.take(now, asked)),
        }
    }

    /// Parses a submission and verifies the log's signature.
    fn read(&self, submission: &Submission) -> Result<VerifiedSubmission, CosignError> {
        let known = origin_of(&submission.note).and_then(|origin| self.logs.get(&origin));
        let delegation = match (submission.delegation.is_empty(), known) {
            (true, Some(log)) => log.held.delegation.clone(),
            (true, None) => return Err(CosignError::Unknown),
            (false, _) => submission.delegation.clone(),
        };
        let (owner, key) = read_log(&delegation).ok_or(CosignError::Signature)?;
        let (note, head) = read_head(&submission.note, &key).ok_or(CosignError::Signature)?;
        let epoch = epoch_of(&delegation);
        if self.is_stolen(owner, epoch) {
            return Err(CosignError::Signature);
        }
        let fits = submission.old <= head.size && submission.proof.len() <= PROOF_HASHES_MAX;
        fits.then_some(VerifiedSubmission { delegation, owner, epoch, key, note, head })
            .ok_or(CosignError::Malformed)
    }

    /// Returns a fork if the checkpoint contradicts one seen before.
    fn forked(&mut self, asked: &VerifiedSubmission) -> Option<Fork> {
        let VerifiedSubmission { head, delegation, note, .. } = asked;
        let held = self.logs.get(&head.origin).filter(|log| log.key == asked.key);
        if let Some(log) = held.filter(|l| l.head.size == head.size && l.head.root != head.root) {
            let (first, second) = (log.held.note.clone(), note.to_string());
            return Some(Fork { delegation: delegation.clone(), first, second });
        }
        self.watch.see(asked.owner, delegation, head, &note.to_string())
    }

    /// Stores and cosigns a verified checkpoint.
    fn take(&mut self, now: Now, asked: VerifiedSubmission) -> Cosigned {
        let VerifiedSubmission { delegation, owner, epoch, key, note, head } = asked;
        self.schedule_comparison(now);
        let line = Cosignature::sign(&note.text, &self.cosigner, now.wall.0 / 1_000).line;
        let held = StoredCheckpoint { delegation, note: note.to_string() };
        let origin = head.origin.clone();
        let write = WitnessWrite::Head { origin: origin.clone(), held: held.clone() };
        self.outputs.push_back(WitnessOutput::Persist(write));
        self.logs.insert(origin, Log { key, owner, epoch, held, head });
        while self.held_for(owner).count() > LOGS_PER_OWNER_MAX
            && let Some(oldest) = self.oldest(owner).map(|log| log.head.origin.clone())
        {
            self.logs.remove(&oldest);
            self.watch.forget(&oldest);
        }
        let delegation = self.delegation.bytes().to_vec();
        Cosigned { text: note.text, line: line.to_string(), delegation }
    }

    /// Returns whether a new log fits or may replace the owner's oldest. A log that was replaced
    /// is older than all that remain, so it is never cosigned again with another history.
    fn has_room(&self, asked: &VerifiedSubmission) -> bool {
        if self.held_for(asked.owner).count() < LOGS_PER_OWNER_MAX {
            return self.logs.len() < LOGS_WITNESSED_MAX;
        }
        let new = (asked.epoch, begun(&asked.head.origin));
        self.oldest(asked.owner).is_some_and(|log| (log.epoch, begun(&log.head.origin)) < new)
    }

    /// The epoch comes first, because a thief chooses the dates of his logs.
    fn oldest(&self, owner: NodeId) -> Option<&Log> {
        let owned = self.logs.values().filter(|log| log.owner == owner);
        owned.min_by_key(|log| (log.epoch, begun(&log.head.origin)))
    }

    /// Returns whether the owner is known to have begun a later epoch.
    fn is_stolen(&self, owner: NodeId, epoch: Generation) -> bool {
        (owner == self.me && epoch < epoch_of(self.delegation.bytes()))
            || self.logs.values().any(|log| log.owner == owner && epoch < log.epoch)
    }

    /// Returns the latest cosigned checkpoint of each of the owner's logs.
    pub fn held_for(&self, owner: NodeId) -> impl Iterator<Item = &StoredCheckpoint> {
        self.logs.values().filter(move |log| log.owner == owner).map(|log| &log.held)
    }

    /// Returns whether `owner` is this node, a peer, or the owner of a witnessed log.
    pub(super) fn concerns(&self, owner: NodeId) -> bool {
        owner == self.me
            || self.up.contains_key(&owner)
            || self.logs.values().any(|log| log.owner == owner)
    }

    /// Ignores forks of strangers' logs, which could otherwise fill the list, and by stolen keys.
    pub(super) fn on_fork(&mut self, fork: Fork) {
        let Some((owner, _)) = proves_fork(&fork) else { return };
        if self.concerns(owner) && !self.is_stolen(owner, epoch_of(&fork.delegation)) {
            self.keep_fork(fork);
        }
    }

    /// Stores one fork per owner and forwards it to all peers.
    pub(super) fn keep_fork(&mut self, fork: Fork) {
        let Some((owner, _)) = proves_fork(&fork) else { return };
        let known = self.forks.iter().filter_map(proves_fork).any(|(known, _)| known == owner);
        if known || self.forks.len() >= FORKS_MAX {
            return;
        }
        self.forks.push(fork.clone());
        self.outputs.push_back(WitnessOutput::Persist(WitnessWrite::Fork(fork.clone())));
        self.outputs.push_back(WitnessOutput::Forked(owner, fork.clone()));
        for peer in self.up.keys() {
            self.outputs.push_back(WitnessOutput::Send(*peer, WitnessMessage::Fork(fork.clone())));
        }
    }
}

fn origin_of(note: &str) -> Option<String> {
    let note = SignedNote::parse(note).ok()?;
    Some(Checkpoint::parse(&note.text).ok()?.origin)
}
