//! Answers other agents' requests about the logs that are kept here, one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use homing_api::ApiError;
use homing_control::agent::blocking;
use homing_core::Agent;
use homing_core::audit::history::wire::{
    Holdings, KeeperMessage, Refusal, Reply, Request, Warrant,
};
use homing_types::fleet::{FleetId, Membership};
use homing_types::{NodeId, Now};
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
            Request::Sizes(warrant) => match self.readable(owner, warrant).await? {
                Ok(owner) => Reply::Sizes(blocking(move || copies.lock().sizes(owner)).await?),
                Err(refusal) => Reply::Refused(refusal),
            },
            Request::Read(begun, first, warrant) => match self.readable(owner, warrant).await? {
                Ok(owner) => match blocking(move || copies.lock().read(owner, begun, first)).await?
                {
                    Some((page, conflict)) => Reply::Entries(page, conflict),
                    None => Reply::Refused(Refusal::Storage),
                },
                Err(refusal) => Reply::Refused(refusal),
            },
            Request::Store(upload) => {
                // Unless it is set to keep logs, a node keeps only those of the fleets that it
                // looks after.
                let mut fleets = self.fleets.clone();
                if !self.config.keep {
                    let wards =
                        self.agent.query(|agent| agent.fleet_state().wards().collect::<Vec<_>>());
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

                let joined = self.agent.query(move |agent| full_names(agent, now, owner)).await?;
                let keep_for = self.config.keep_for;
                let store = move || {
                    let mut copies = copies.lock();
                    let mut stored = copies.store(now.mono, owner, &upload);
                    while stored == Err(Refusal::Full)
                        && copies.make_room(now, owner, &upload, keep_for)
                    {
                        stored = copies.store(now.mono, owner, &upload);
                    }
                    joined.iter().for_each(|(fleet, name)| copies.note_fleet(owner, *fleet, name));
                    stored
                };
                blocking(store).await?.map_or_else(Reply::Refused, Reply::Stored)
            }
        })
    }

    /// Returns the agent whose logs a peer is to read: itself, or a member of a fleet that it
    /// administers. A removal proves no membership, because any node ID can be removed.
    async fn readable(
        &self,
        peer: NodeId,
        warrant: Option<Warrant>,
    ) -> Result<Result<NodeId, Refusal>, ApiError> {
        let Some(Warrant { owner, fleet, proof }) = warrant else { return Ok(Ok(peer)) };
        let (now, fleet, check) = (self.agent.now().wall, FleetId(fleet), self.is_administrator);
        let is_administrator = self.agent.query(move |agent| {
            agent.fleet_ledger(fleet).is_some_and(|ledger| check(now, ledger, peer, &proof))
        });
        if !is_administrator.await? {
            return Ok(Err(Refusal::NotAdmitted));
        }
        let copies = self.copies.clone();
        let is_listed = move |it: &Agent| it.fleet_state().joined_by(owner).any(|id| id == fleet);
        let was_member = self.agent.query(is_listed).await?
            || blocking(move || copies.lock().was_in(owner, fleet)).await?;
        Ok(if was_member { Ok(owner) } else { Err(Refusal::NotKeeping) })
    }
}

/// Lists an agent's fleets with its `NAME.FLEET` in each, which is empty if it has no name.
fn full_names(agent: &Agent, now: Now, member: NodeId) -> Vec<(FleetId, String)> {
    let full_name = |it: &Membership| {
        Some(format!("{}.{}", it.name.as_ref()?, agent.fleet_ledger(it.fleet())?.name()))
    };
    let memberships = agent.memberships(now, member).into_iter().map(|entry| entry.membership);
    memberships.map(|it| (it.fleet(), full_name(&it).unwrap_or_default())).collect()
}
