//! Links to the members in `audit.witnesses` whenever the log has grown.
//!
//! Members have no standing links. Once there is one, the core has the checkpoint cosigned, and the
//! link closes like any other that is idle.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_control::agent::AgentHandle;
use homing_core::Command;
use homing_core::audit::{Checkpoint, SignedNote};
use homing_core::io::PeerRef;
use homing_home::health::Health;
use homing_types::backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::AuditLog;
use super::appointees::Appointees;

/// The pause after a round, which grows with each failure.
const PAUSES: Backoff = Backoff::from_secs(1, 60);
const LINK_TIMEOUT: Duration = Duration::from_secs(5);
/// The time allowed for a cosignature. An idle link closes soon after it.
const COSIGN_TIMEOUT: Duration = Duration::from_secs(8);
const POLL: Duration = Duration::from_millis(200);

/// One witness, at its position in the settings.
struct Witness {
    slot: usize,
    name: PeerRef,
    agent: AgentHandle,
    appointees: Arc<Appointees>,
    health: Arc<Health>,
    /// Why each witness is behind, for their common health item.
    causes: Arc<Mutex<BTreeMap<usize, String>>>,
}

/// Starts one task for each witness, so that one that is away does not delay the others.
pub(super) fn spawn(
    audit: &AuditLog,
    agent: &AgentHandle,
    appointees: &Arc<Appointees>,
    names: &[PeerRef],
) {
    let causes = Arc::new(Mutex::default());
    for (slot, name) in names.iter().cloned().enumerate() {
        let health = audit.backlog.health.clone();
        let witness = Witness {
            slot,
            name,
            agent: agent.clone(),
            appointees: appointees.clone(),
            health,
            causes: causes.clone(),
        };
        agent.spawn(witness.follow(audit.head()));
    }
}

impl Witness {
    /// The first round does not wait for an entry, because the log waits for its witnesses.
    async fn follow(self, mut head: watch::Receiver<Option<SignedNote>>) {
        let mut pause = PAUSES.first;
        loop {
            let note = head.borrow_and_update().clone();
            let latest = note.and_then(|note| Checkpoint::parse(&note.text).ok());
            let cause = self.cosign(latest.map_or(0, |latest| latest.size)).await.err();
            let has_failed = cause.is_some();
            self.report(cause);
            pause = if has_failed { PAUSES.after(pause) } else { PAUSES.first };
            sleep(pause).await;
            if !has_failed && head.changed().await.is_err() {
                return;
            }
        }
    }

    /// Links to the witness, and waits until it has cosigned `size` entries.
    async fn cosign(&self, size: u64) -> Result<(), String> {
        let linked = self.appointees.link(&self.name, LINK_TIMEOUT).await;
        // All members may share one list, which then names the witnesses themselves too.
        let Some(peer) = linked.map_err(|error| error.message)? else { return Ok(()) };
        let _ = self.agent.raw_command(Command::Witness { slot: self.slot, peer }).await;
        let cosigned = async {
            let held = || self.agent.query(move |agent| agent.cosigned_by(peer).unwrap_or(0));
            while held().await.is_ok_and(|held| held < size) {
                sleep(POLL).await;
            }
        };
        timeout(COSIGN_TIMEOUT, cosigned)
            .await
            .map_err(|_| "it does not cosign; it may witness too many logs".to_owned())
    }

    fn report(&self, cause: Option<String>) {
        let mut causes = self.causes.lock();
        match cause {
            Some(cause) => causes.insert(self.slot, format!("{}: {cause}", self.name)),
            None => causes.remove(&self.slot),
        };
        self.health.set_all("audit_witness_behind", causes.values().cloned());
    }
}
