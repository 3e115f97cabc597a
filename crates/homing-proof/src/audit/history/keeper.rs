//! Answers other agents' requests about their own logs, one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use homing_api::ApiError;
use homing_base::NodeId;
use homing_control::agent::blocking;
use homing_core::audit::history::wire::{Holdings, KeeperMessage, Refusal, Reply, Request};
use tokio::sync::mpsc;

use super::History;
use super::exchange::Incoming;

/// The refused agents that the health item names.
const REFUSED_NAMED_MAX: usize = 8;

impl History {
    pub(super) async fn serve(self: Arc<Self>, mut requests: mpsc::Receiver<Incoming>) {
        let mut refused = BTreeSet::new();
        while let Some(Incoming { peer, link, number, request }) = requests.recv().await {
            let has_entries = matches!(&request, Request::Store(new) if !new.entries.is_empty());
            let Ok(reply) = self.answer(peer, request).await else { continue };
            if has_entries {
                refused.remove(&peer);
                if reply == Reply::Refused(Refusal::Full) && refused.len() < REFUSED_NAMED_MAX {
                    refused.insert(peer);
                }
                let causes = refused.iter().map(|id| format!("no room for {}", id.fmt_short()));
                self.health.set_all("audit_copies_full", causes);
            }
            self.exchange.send(peer, Some(link), KeeperMessage::Reply(number, reply)).await;
        }
    }

    async fn answer(&self, owner: NodeId, request: Request) -> Result<Reply, ApiError> {
        let (now, copies) = (self.agent.now(), self.copies.clone());
        Ok(match request {
            Request::List => {
                let witnessed = self.agent.query(move |agent| agent.witnessed(owner)).await?;
                let kept = blocking(move || copies.lock().holdings(owner)).await?;
                Reply::Logs(Holdings { witnessed, ..kept })
            }
            Request::Prove(begun, sizes) => {
                match blocking(move || copies.lock().evidence(owner, begun, &sizes)).await? {
                    Ok(Some(evidence)) => Reply::Proof(Box::new(evidence)),
                    _ => Reply::Refused(Refusal::Storage),
                }
            }
            Request::Store(upload) => {
                let mut fleets = self.fleets.clone();
                if !self.config.keep {
                    let wards = self.agent.query(|it| it.fleet_state().wards().collect::<Vec<_>>());
                    let mut wards = wards.await?;
                    wards.retain(|id| fleets.is_empty() || fleets.contains(id));
                    if wards.is_empty() || !self.config.keeps_for_wards {
                        return Ok(Reply::Refused(Refusal::NotKeeping));
                    }
                    fleets = wards;
                }
                let admits =
                    self.agent.query(move |agent| agent.may_keep_logs_of(now, owner, &fleets));
                if !admits.await? {
                    return Ok(Reply::Refused(Refusal::NotAdmitted));
                }
                let stored =
                    blocking(move || copies.lock().store(now.mono, owner, &upload)).await?;
                stored.map_or_else(Reply::Refused, Reply::Stored)
            }
        })
    }
}
