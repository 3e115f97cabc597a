//! Recovers trust from peers when a run starts with its key but no store.
//!
//! The agent first asks its neighbours for its own latest record, whose trust floor shows which
//! grants were revoked. Until it arrives or `RECOVERY_LOOKUP_TIMEOUT` passes, peers' copies of this
//! agent's statements are held back. Until `RECOVERY_TIMEOUT` passes, pings, streams and messages
//! wait for the peer's statements; trusted peers reconnect without being dialled.

use std::collections::BTreeMap;

use homing_base::{Mono, NodeId, Now};

use super::Agent;
use super::pending::{PendingCommand, Stage};
use crate::io::{Command, Layer, TrustState};
use crate::limits::{LINKS_MAX, RECOVERY_LOOKUP_TIMEOUT, RECOVERY_TIMEOUT};
use crate::message::{LookupKey, TrustSync};
use crate::trust::SyncOutcome;

/// The state of a recovery in progress.
#[derive(Debug)]
pub(super) struct Recovery {
    /// Peers' copies of our statements, held until the trust floor is known; `None` afterwards.
    held_back: Option<BTreeMap<NodeId, TrustSync>>,
    /// The time by which trusted peers are expected to have reconnected.
    until: Mono,
}

impl Recovery {
    pub(super) fn new(now: Now) -> Self {
        Self { held_back: Some(BTreeMap::new()), until: now.mono.after(RECOVERY_TIMEOUT) }
    }
}

impl Agent {
    /// Looks up this identity's latest record to learn its trust floor.
    pub(super) fn begin_recovery(&mut self, now: Now) {
        if self.recovery.is_some() {
            let me = LookupKey::NodeId(self.me);
            self.resolver.begin(now.mono, &me, Layer::Neighbours, RECOVERY_LOOKUP_TIMEOUT, false);
        }
    }

    /// Removes our own statement from `sync` and holds it until the trust floor is known.
    pub(super) fn hold_back(&mut self, peer: NodeId, sync: &TrustSync, synced: &mut SyncOutcome) {
        let Some(held) = self.recovery.as_mut().and_then(|r| r.held_back.as_mut()) else { return };
        if synced.restored.is_none() && synced.void.is_none() {
            return;
        }
        if held.len() < LINKS_MAX {
            held.insert(peer, sync.clone());
        }
        synced.restored = None;
        synced.void = None;
    }

    /// Applies the held statements once the lookup of our record has ended.
    pub(super) fn finish_recovery(&mut self, now: Now) {
        let held = self.recovery.as_mut().and_then(|recovery| recovery.held_back.take());
        for (peer, sync) in held.unwrap_or_default() {
            let synced = self.trust.learn(now, self.me, peer, &sync, self.own.floor);
            self.apply_trust_sync(now, peer, synced);
            self.settle_trust(now, peer);
            self.send_trust(now, peer);
        }
    }

    /// Resumes commands whose peer has sent its statements or whose wait has expired.
    pub(super) fn resume_after_recovery(&mut self, now: Now) {
        let pending_commands = |wait: &PendingCommand, peer, command| {
            wait.ends > now.mono && self.recovery_deadline(now, peer, command).is_some()
        };
        let over = self.pending_commands.iter().filter(|(_, wait)| match &wait.stage {
            Stage::Statement { peer, command, .. } => !pending_commands(wait, *peer, command),
            _ => false,
        });
        for request in over.map(|(request, _)| *request).collect::<Vec<_>>() {
            let Some(PendingCommand { stage: Stage::Statement { command, .. }, ends, .. }) =
                self.pending_commands.remove(&request)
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
    pub(super) fn recovery_deadline(
        &self,
        now: Now,
        peer: NodeId,
        command: &Command,
    ) -> Option<Mono> {
        let needs_trust = matches!(
            command,
            Command::Ping { .. } | Command::Connect { .. } | Command::Send { .. }
        );
        // `Pending` means that the peer's statement has arrived and ours is held back.
        let open =
            matches!(self.effective_trust(now, peer), TrustState::None | TrustState::Pending);
        let until = self.recovery.as_ref()?.until;
        (needs_trust && open && peer != self.me && until > now.mono).then_some(until)
    }
}
