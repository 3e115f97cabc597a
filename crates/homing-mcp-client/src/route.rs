//! Finds or opens the session that a name or tag means to a client.

use std::sync::Arc;

use homing_api::ApiError;
use homing_control::agent::{expect_answer, peer_ref};
use homing_core::{Answer, Command};
use homing_gateway::{Gateway, Peer, Target};
use homing_streams::dialer::Dialer;
use homing_types::NodeId;
use homing_types::fleet::TagRef;
use tokio::time::timeout;

use crate::kept::{Kept, lost, too_slow};
use crate::limits::{ABANDONED_MAX, ANSWER_WAIT, START_TIMEOUT};
use crate::sessions::Sessions;
use crate::{hosts, names};

pub(crate) struct Route<'a> {
    pub(crate) dialer: &'a Dialer,
    pub(crate) gateway: &'a Gateway,
    pub(crate) client: &'a Sessions,
    pub(crate) shared: &'a Sessions,
    pub(crate) target: &'a Target,
}

impl Route<'_> {
    /// Returns the session for the next request, or a lost one that has to be reported first.
    pub(crate) async fn session(&self) -> Result<Arc<Kept>, ApiError> {
        let Target { peer, service } = self.target;
        let member = match peer {
            Peer::Tag(_) => None,
            _ => Some(identify(self.dialer, peer).await?),
        };
        let found = timeout(START_TIMEOUT, self.find_or_open(member)).await;
        let kept = found.map_err(|_| too_slow(&names::of(peer, service)))??;
        Ok(self.bypass_stuck_call(&kept).await.unwrap_or(kept))
    }

    async fn find_or_open(&self, member: Option<NodeId>) -> Result<Arc<Kept>, ApiError> {
        let Self { client, target, .. } = *self;
        let peer = member.map_or_else(|| target.peer.clone(), Peer::NodeId);
        let turn = client.turn(Target { peer, service: target.service.clone() });
        let _turn = turn.lock().await;
        let earlier = match (&target.peer, member) {
            (Peer::Tag(tag), _) => self.of_tag(tag).await,
            (_, Some(member)) => self.of_member(member).await,
            (_, None) => None,
        };
        let kept = match earlier.clone().filter(|kept| !kept.is_spent()) {
            Some(kept) => kept,
            None => client.insert(self.open(target, member).await?)?,
        };
        client.remember(&target.peer, &kept);
        // It takes the word of both owners to pass from one member to another unnoticed.
        if let Some(earlier) = earlier.filter(|it| it.is_interchangeable && !client.is_shared())
            && !kept.is_interchangeable
        {
            return Err(lost(&names::of(&earlier.name, &target.service)));
        }
        Ok(kept)
    }

    async fn open(&self, target: &Target, member: Option<NodeId>) -> Result<Arc<Kept>, ApiError> {
        let Sessions { agent, capabilities, listener, .. } = self.client;
        if !self.client.is_shared() {
            let members = match &target.peer {
                Peer::Tag(tag) => self.dialer.running_members(tag, &target.service).await,
                _ => Vec::from_iter(member),
            };
            members.into_iter().for_each(|id| self.shared.give_way(id, &target.service));
        }
        Kept::open(agent, capabilities, listener.as_ref(), self.gateway, target, member).await
    }

    async fn of_member(&self, member: NodeId) -> Option<Arc<Kept>> {
        let Self { client, target, .. } = *self;
        let own = client.with_member(member, &target.service);
        let mut by_name = client.known_as(target);
        if own.is_none() && by_name.is_none() {
            let name = hosts::name_of(&client.agent, member).await;
            by_name = client.find(&target.service, |kept| kept.name == name);
        }
        // The name has passed to another agent.
        if let Some(former) = by_name.filter(|kept| kept.member != Some(member)) {
            former.end();
            return Some(former);
        }
        let kept = own?;
        let followed = &kept.target.peer;
        if !matches!(followed, Peer::Tag(_))
            && *followed != target.peer
            && identify(self.dialer, followed).await.ok() != Some(member)
        {
            kept.end();
        }
        Some(kept)
    }

    /// Returns the session that a tag has led to, or else one that is open with a member of it.
    async fn of_tag(&self, tag: &TagRef) -> Option<Arc<Kept>> {
        let Self { client, target, .. } = *self;
        let known = client.known_as(target);
        // The gateway knows when the member of such a session has left the tag.
        if known.as_ref().is_some_and(|it| it.target == *target || it.member.is_none()) {
            return known;
        }
        client.find(&target.service, |kept| kept.has_state)?;
        let running = self.dialer.running_members(tag, &target.service).await;
        let is_running = |kept: &Kept| kept.member.is_some_and(|id| running.contains(&id));
        let is_usable = |kept: &Kept| kept.has_state && is_running(kept);
        let kept = known.or_else(|| client.find(&target.service, is_usable))?;
        if !is_running(&kept) || (!kept.needs_report() && self.is_leaving(&kept).await) {
            kept.end();
        }
        Some(kept)
    }

    /// Returns whether a request to a tag would wait in this session, though another could serve.
    async fn is_leaving(&self, kept: &Kept) -> bool {
        let peer = &kept.target.peer;
        if matches!(peer, Peer::Tag(_)) {
            return false;
        }
        self.client.agent.expects_successor(&peer.to_string()).await
            || (kept.usage().running == 0 && kept.is_silent().await)
    }

    /// Ends a session that is stuck in a call which was given up. If that call's command still
    /// waits, the session stays, and this returns another for one request.
    async fn bypass_stuck_call(&self, kept: &Kept) -> Option<Arc<Kept>> {
        let usage = kept.usage();
        let is_repeated = usage.abandoned >= ABANDONED_MAX;
        if !kept.has_state || kept.session().is_none() {
            return None;
        }
        // An assistant may cancel a slow call, and still needs its state afterwards.
        if !self.client.is_shared() {
            if is_repeated && usage.running == 0 && kept.is_silent().await {
                kept.end();
            }
            return None;
        }
        // Some servers answer pings while their tools wait for each other.
        if is_repeated || (usage.abandoned > 0 && kept.is_silent().await) {
            kept.end();
        } else if usage.running > 0 && !kept.is_irreplaceable && kept.is_silent().await {
            let target = Target { peer: Peer::NodeId(kept.member?), ..self.target.clone() };
            // If the server cannot run twice, the request waits for its turn.
            return self.open(&target, kept.member).await.ok();
        }
        None
    }
}

/// Returns the agent that a name or address means.
pub(crate) async fn identify(dialer: &Dialer, peer: &Peer) -> Result<NodeId, ApiError> {
    let name = peer.to_string();
    if let Some(id) = dialer.agent.holder(&name).await {
        return Ok(id);
    }
    let lookup = Command::Resolve { peer: peer_ref(&name)?, timeout: ANSWER_WAIT };
    expect_answer!(Answer::Resolved(found) = dialer.command(&name, lookup).await?);
    Ok(found.record.node_id())
}
