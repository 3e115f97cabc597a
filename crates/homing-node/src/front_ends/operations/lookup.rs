//! Finds the peer that a user names, and asks its fleet whether it is running.
//!
//! Operations that contact a peer leave the name to the core. All others come here, so that they
//! accept the same aliases, fleet names, claimed names, addresses and node IDs.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_api::{ApiError, Code, HOMING};
use homing_base::NodeId;
use homing_core::Failure;
use homing_core::io::PeerRef;
use homing_core::view::PeerView;

use crate::composers::node::Node;
use crate::handles::agent::peer_ref;
use crate::handles::problem;
use crate::resources::events::known_peer;

/// The time allowed for asking which members are running; any that remain count as offline.
const PRESENCE_LOOKUP_MAX: Duration = Duration::from_secs(2);

impl Node {
    /// Returns every peer.
    pub(super) async fn views(&self) -> Result<Vec<PeerView>, ApiError> {
        let now = self.now();
        self.query(move |agent| agent.peers(now)).await
    }

    /// Finds one peer or fellow member.
    pub(super) async fn view(&self, what: &str) -> Result<PeerView, ApiError> {
        let id = self.identify(what).await?;
        let now = self.now();
        if let Some(view) = self.query(move |agent| known_peer(agent, id, now)).await? {
            return Ok(view);
        }
        let error = ApiError::new(Code::NotFound, format!("{what} is not a known peer"))
            .hint(format!("{HOMING} resolve {what}"));
        Err(self.shared.dialer.with_nearest_name(what, error).await?)
    }

    /// Returns the agent that `what` means, from local knowledge or by asking this agent's fleets.
    pub(super) async fn identify(&self, what: &str) -> Result<NodeId, ApiError> {
        let reference = peer_ref(what)?;
        let locally = || {
            let (now, reference) = (self.now(), reference.clone());
            self.query(move |agent| agent.resolve_locally(now, &reference))
        };
        // Members are not known until they are needed, and their names can change hands.
        if matches!(reference, PeerRef::Member(_))
            || matches!(locally().await?, Err(Failure::NotFound { .. }))
        {
            self.shared.agent.ask_fleets(&reference).await?;
        }
        let error = match locally().await? {
            Ok(id) => return Ok(id),
            Err(failure) => problem::of_failure(what, &failure, self.now().wall),
        };
        match error.code {
            Code::NotFound => Err(self.shared.dialer.with_nearest_name(what, error).await?),
            _ => Err(error),
        }
    }

    /// Returns the members among `peers` that have no link here, but are connected to a neighbour.
    ///
    /// The answer is never cached, because a member that has stopped must not look idle.
    pub(super) async fn idle(&self, peers: &[PeerView]) -> Result<BTreeSet<NodeId>, ApiError> {
        let unlinked: Vec<_> =
            peers.iter().filter(|peer| peer.links.is_empty()).map(|peer| peer.node_id).collect();
        let now = self.now();
        let memberships = self.query(move |agent| {
            let entries = unlinked.into_iter().flat_map(|peer| agent.memberships(now, peer));
            entries.map(|entry| (entry.membership.fleet(), entry.membership.node_id())).collect()
        });
        let (mut open, mut idle): (BTreeSet<_>, _) = (memberships.await?, BTreeSet::new());
        let ask = async {
            while let Some(&(fleet, first)) = open.first() {
                // A page begins after the given ID, and may cover further members that are wanted.
                let mut before = first;
                before.0[16..].fill(0);
                let Ok(page) = self.roster_page(fleet, Some(before)).await else { return };
                for entry in page.entries {
                    let id = entry.membership.node_id();
                    if open.remove(&(fleet, id)) && entry.presence.online {
                        idle.insert(id);
                    }
                }
                open.remove(&(fleet, first));
            }
        };
        let _ = tokio::time::timeout(PRESENCE_LOOKUP_MAX, ask).await;
        Ok(idle)
    }
}
