//! Finds the peer that a user names, and asks its fleet whether it is running.
//!
//! Operations that contact a peer leave the name to the core. All others come here, so that they
//! accept the same aliases, fleet names, claimed names, addresses and node IDs. A tag is turned into
//! members here too, except for streams and messages.

use std::collections::BTreeSet;
use std::time::Duration;

use homing_api::{ApiError, Code, HOMING};
use homing_control::agent::{expect_answer, peer_ref, tag_ref};
use homing_control::events::known_peer;
use homing_core::io::{PeerRef, Replica};
use homing_core::view::PeerView;
use homing_core::{Answer, Command, Failure};
use homing_types::{NodeId, Service};

use crate::node::Node;

/// The time allowed for asking which members are running; any that remain count as offline.
const PRESENCE_LOOKUP_MAX: Duration = Duration::from_secs(2);
/// The time allowed for finding a tag's members, in operations without a timeout of their own.
pub(super) const TAG_LOOKUP_MAX: Duration = Duration::from_secs(5);

impl Node {
    /// Returns `what`, or for a tag the node ID of the member that gets the next call to `service`.
    pub(super) async fn one_agent(
        &self,
        what: &str,
        service: &str,
        avoid: &[NodeId],
        timeout: Duration,
    ) -> Result<String, ApiError> {
        let Some(tag) = tag_ref(what)? else { return Ok(what.to_owned()) };
        let service = built_in(service);
        let chosen = self.shared.dialer.choose_replica(&tag, Some(&service), avoid, timeout);
        Ok(chosen.await?.to_string())
    }

    /// Returns the other members that may be called for `service`, healthiest first, if `what` is a tag.
    pub(super) async fn tagged(
        &self,
        what: &str,
        service: &str,
    ) -> Result<Option<Vec<Replica>>, ApiError> {
        let Some(tag) = tag_ref(what)? else { return Ok(None) };
        let service = Some(built_in(service));
        let command = Command::Replicas { tag, service, timeout: TAG_LOOKUP_MAX };
        expect_answer!(Answer::Replicas(mut members) = self.command(what, command).await?);
        members.retain(|member| member.peer != self.node_id());
        if members.is_empty() {
            return Err(ApiError::new(Code::NotFound, format!("no other member has {what}"))
                .hint(format!("{HOMING} fleet members")));
        }
        members.sort_by_key(|member| member.health);
        Ok(Some(members))
    }

    /// Finds one peer, or every member that has a tag.
    pub(super) async fn views_of(&self, what: &str) -> Result<Vec<PeerView>, ApiError> {
        let Some(members) = self.tagged(what, Service::CARD).await? else {
            return Ok(vec![self.view(what).await?]);
        };
        let now = self.now();
        self.query(move |agent| {
            let view = |member: Replica| {
                let mut view = agent.peer(now, member.peer);
                view.name = view.name.take().or(member.name);
                view
            };
            members.into_iter().map(view).collect()
        })
        .await
    }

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
            || matches!(
                locally().await?,
                Err(Failure::NotFound { .. } | Failure::Timeout { .. } | Failure::Fleet(_))
            )
        {
            self.shared.agent.ask_fleets(&reference).await?;
        }
        let error = match locally().await? {
            Ok(id) => return Ok(id),
            Err(failure) => self.shared.agent.plain_error(what, &failure).await,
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
                // A member that the page lacks is given up, or the loop would ask for it for ever.
                open.remove(&(fleet, first));
            }
        };

        let _ = tokio::time::timeout(PRESENCE_LOOKUP_MAX, ask).await;
        Ok(idle)
    }
}

fn built_in(service: &str) -> Service {
    service.parse().expect("a built-in service has a valid name")
}
