//! Recovers trust from peers when a run starts with its key but no store.
//!
//! The agent first asks its neighbours for its own latest record, whose trust floor shows which
//! grants were revoked. Until it arrives or `RESTORE_PATIENCE` passes, peers' copies of this
//! agent's statements are held back. Until `RECALL_PATIENCE` passes, pings, streams and messages
//! wait for the peer's statements; trusted peers reconnect without being dialled.

use std::collections::BTreeMap;

use homing_base::{Mono, NodeId, Now};

use super::Agent;
use super::waits::{Stage, Wait};
use crate::io::{Command, Layer, TrustState};
use crate::limits::{LINKS_MAX, RECALL_PATIENCE, RESTORE_PATIENCE};
use crate::message::{AskKey, TrustSync};
use crate::trust::Lesson;

/// The state of a recovery in progress.
#[derive(Debug)]
pub(super) struct Restoring {
    /// Peers' copies of our statements, held until the trust floor is known; `None` afterwards.
    held_back: Option<BTreeMap<NodeId, TrustSync>>,
    /// The time by which trusted peers are expected to have reconnected.
    until: Mono,
}

impl Restoring {
    pub(super) fn new(now: Now) -> Self {
        Self { held_back: Some(BTreeMap::new()), until: now.mono.after(RECALL_PATIENCE) }
    }
}

impl Agent {
    /// Looks up this identity's latest record to learn its trust floor.
    pub(super) fn begin_restoring(&mut self, now: Now) {
        if self.restoring.is_some() {
            let me = AskKey::NodeId(self.me);
            self.resolver.begin(now.mono, &me, Layer::Neighbours, RESTORE_PATIENCE, false);
        }
    }

    /// Removes our own statement from `sync` and holds it until the trust floor is known.
    pub(super) fn hold_back(&mut self, peer: NodeId, sync: &TrustSync, lesson: &mut Lesson) {
        let Some(held) = self.restoring.as_mut().and_then(|r| r.held_back.as_mut()) else { return };
        if lesson.restored.is_none() && lesson.void.is_none() {
            return;
        }
        if held.len() < LINKS_MAX {
            held.insert(peer, sync.clone());
        }
        lesson.restored = None;
        lesson.void = None;
    }

    /// Applies the held statements once the lookup of our record has ended.
    pub(super) fn finish_restoring(&mut self, now: Now) {
        let held = self.restoring.as_mut().and_then(|restoring| restoring.held_back.take());
        for (peer, sync) in held.unwrap_or_default() {
            let lesson = self.trust.learn(now, self.me, peer, &sync, self.own.floor);
            self.take_lesson(now, peer, lesson);
            self.settle_trust(now, peer);
            self.tell_trust(now, peer);
        }
    }

    /// Resumes commands whose peer has sent its statements or whose wait has expired.
    pub(super) fn end_recalls(&mut self, now: Now) {
        let waits = |wait: &Wait, peer, command| {
            wait.ends > now.mono && self.recalls_until(now, peer, command).is_some()
        };
        let over = self.waits.iter().filter(|(_, wait)| match &wait.stage {
            Stage::Word { peer, command, .. } => !waits(wait, *peer, command),
            _ => false,
        });
        for request in over.map(|(request, _)| *request).collect::<Vec<_>>() {
            let Some(Wait { stage: Stage::Word { command, .. }, ends, .. }) =
                self.waits.remove(&request)
            else {
                continue;
            };
            let Some(reference) = command.peer() else { continue };
            // The name may resolve to a different peer by now.
            match self.decide(now, reference, 0) {
                Ok(meaning) => self.run(now, request, *command, meaning, ends, None),
                Err(failure) => self.reply(request, Err(failure)),
            }
        }
    }

    /// Returns how long a command should wait for the peer to resend its statements.
    pub(super) fn recalls_until(&self, now: Now, peer: NodeId, command: &Command) -> Option<Mono> {
        let needs_trust = matches!(
            command,
            Command::Ping { .. } | Command::Connect { .. } | Command::Send { .. }
        );
        // `Pending` means that the peer's statement has arrived and ours is held back.
        let open = matches!(self.trust.state(now, peer), TrustState::None | TrustState::Pending);
        let until = self.restoring.as_ref()?.until;
        (needs_trust && open && peer != self.me && until > now.mono).then_some(until)
    }
}
