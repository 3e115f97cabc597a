//! Finds a publisher that lets a peer have some stored content. The core decides for each.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use homing_api::ApiError;
use homing_core::access::{Passage, Publisher};
use homing_core::io::{AttestationCommand, EvidenceStatus};
use homing_core::{Agent, Command};
use homing_streams::streams::Stream;
use homing_types::{ContentId, InstanceId, NodeId};
use tokio::time::{sleep, timeout};

use super::keepers::list::Keepers;
use super::limits::{AUDIENCE_WAIT, EVIDENCE_WAIT, HOLDERS_MAX, POLL_PAUSE};
use super::role::Content;
use super::store::versions::{Group, Label, Origin};
use super::wire::{BUSY, DENIED, NOT_GRANTED, NOT_HERE, Source, UNATTESTED};

/// What a peer is to get on one stream.
pub(super) struct Ask {
    pub peer: NodeId,
    pub endpoint: InstanceId,
    /// The file or folder that it is fetching.
    pub within: ContentId,
    pub content: Vec<ContentId>,
    /// The owner of the reference, if this agent is handing the peer a version to keep.
    pub kept_for: Option<NodeId>,
}

/// Why content is not passed on.
pub(super) struct Refusal {
    /// The code on the wire.
    pub code: u32,
    pub rule: Option<String>,
}

impl Refusal {
    fn of(code: u32) -> Self {
        Self { code, rule: None }
    }
}

impl From<ApiError> for Refusal {
    fn from(_: ApiError) -> Self {
        Self::of(BUSY)
    }
}

impl Content {
    /// Gives what 0.3.0 has stored its origins, before a peer can point another reference at it.
    pub(super) async fn presume_origins(&self) {
        let presume = async {
            let now = self.dialer.agent.now();
            self.note_named(&self.dialer.agent.query(move |it| it.references(now)).await?);
            let store = self.store.clone();
            homing_control::agent::blocking(move || store.presume_origins()).await
        };
        let _ = self.has_origins.get_or_try_init(|| presume).await;
    }

    /// Returns the publisher that lets the peer have the content.
    pub(super) async fn clear(self: &Arc<Self>, ask: &Ask) -> Result<NodeId, Refusal> {
        self.presume_origins().await;

        let root = ask.within;
        let content = ask.content.clone();
        let outcome = if self.with_store(move |store| Ok(store.covers(root, &content))).await? {
            self.clear_among(ask, &[root]).await
        } else {
            Err(Refusal::of(NOT_HERE))
        };

        // Only a single file may also be cleared as part of another folder. Otherwise a forged
        // manifest could make the peer collect the files of other folders.
        let is_single = ask.content.iter().all(|cid| *cid == root);
        if !is_single || !outcome.as_ref().is_err_and(|it| it.code != BUSY) {
            return outcome;
        }

        let content = ask.content.clone();
        let mut roots = self.with_store(move |store| Ok(store.covering(&content))).await?;
        roots.retain(|other| *other != root);
        match self.clear_among(ask, &roots).await {
            Err(Refusal { code: NOT_HERE, .. }) => outcome,
            other => other,
        }
    }

    async fn clear_among(
        self: &Arc<Self>,
        ask: &Ask,
        roots: &[ContentId],
    ) -> Result<NodeId, Refusal> {
        let mut origins = BTreeMap::new();
        for root in roots {
            let all = self.store.read_book(|book| book.origins_of(*root));
            origins.extend(all.into_iter().map(|origin| (origin, *root)));
        }
        if origins.contains_key(&Origin::Agent(ask.peer)) {
            return Ok(ask.peer);
        }
        // A new keeper must hold the copy for its owner, even if others have the same bytes.
        if let Some(owner) = ask.kept_for.map(Origin::Agent).filter(|it| origins.contains_key(it)) {
            origins.retain(|origin, _| *origin == owner);
        }
        if origins.contains_key(&Origin::Own) && ask.kept_for.is_none_or(|it| it == self.me) {
            return Ok(self.me);
        }
        let mut checks = Vec::new();
        for (origin, root) in origins.into_iter().take(HOLDERS_MAX) {
            checks.push(self.clear_with(ask, origin, root));
        }
        let outcomes = join_all(checks).await.into_iter();
        let best = outcomes.min_by_key(|it| it.as_ref().err().map(|refusal| refusal.code));
        best.unwrap_or(Err(Refusal::of(NOT_HERE)))
    }

    pub(super) async fn clear_with(
        self: &Arc<Self>,
        ask: &Ask,
        origin: Origin,
        root: ContentId,
    ) -> Result<NodeId, Refusal> {
        let publisher = match origin {
            Origin::Agent(id) => Some(id),
            Origin::Named(name) => {
                let _ = timeout(AUDIENCE_WAIT, self.present_holder(&name)).await;
                self.dialer.agent.holder(&name).await
            }
            Origin::Unknown if self.may_have_unknown(ask).await? => return Ok(self.me),
            Origin::Unknown | Origin::Own => None,
        };
        let publisher = publisher.ok_or(Refusal::of(NOT_GRANTED))?;

        let deadline = self.mono().after(EVIDENCE_WAIT);
        let is_current = self.ask_publisher(publisher).await;
        let is_keeper = match ask.kept_for {
            Some(owner) => owner == publisher || owner == self.me,
            None => self.is_keeper(ask.peer, publisher, root).await?,
        };

        // The peer's evidence takes time to arrive, so the core is asked until the deadline.
        loop {
            let (required, status) = match self.judge(ask, publisher, is_keeper).await? {
                Passage::Allowed => return Ok(publisher),
                Passage::NeedsEvidence(required, status) => (required, status),
                // An audience that may be outdated does not justify a final refusal.
                _ if !is_current => return Err(Refusal::of(BUSY)),
                Passage::Denied(rule) => return Err(Refusal { code: DENIED, rule: Some(rule) }),
                Passage::NotGranted => return Err(Refusal::of(NOT_GRANTED)),
            };

            let demand = AttestationCommand::RequireForCopy { peer: ask.peer, required };
            self.dialer.agent.command("the evidence", Command::Attestation(demand)).await?;
            if matches!(status, EvidenceStatus::Rejected(_)) {
                return Err(Refusal::of(UNATTESTED));
            }
            if self.mono() >= deadline {
                return Err(Refusal::of(BUSY));
            }
            sleep(POLL_PAUSE).await;
        }
    }

    async fn judge(&self, ask: &Ask, id: NodeId, is_keeper: bool) -> Result<Passage, ApiError> {
        let audience = self.store.read_book(|book| book.audiences.get(id).cloned());
        let (now, peer, endpoint) = (self.dialer.agent.now(), ask.peer, ask.endpoint);
        let decide = move |agent: &Agent| {
            let publisher = Publisher::new(agent, id, audience);
            agent.access(now, peer).at(endpoint).copy_of(&publisher, is_keeper)
        };
        self.dialer.agent.query(decide).await
    }

    /// Content of unknown origin may be this agent's own, or a fellow member's. It stays in the fleet.
    async fn may_have_unknown(&self, ask: &Ask) -> Result<bool, ApiError> {
        if let Some(owner) = ask.kept_for {
            return Ok(owner == self.me);
        }
        let (now, peer) = (self.dialer.agent.now(), ask.peer);
        let shared =
            self.dialer.agent.query(move |it| it.access(now, peer).shared_fleets()).await?;
        Ok(!shared.is_empty() || !self.has_fleet().await)
    }

    /// Returns whether the publisher has chosen the peer to keep this content, by name or by tag.
    async fn is_keeper(
        &self,
        peer: NodeId,
        publisher: NodeId,
        root: ContentId,
    ) -> Result<bool, ApiError> {
        let lists: Vec<Keepers> = self.store.read_book(|book| {
            let entries = book.entries(Group::Needing(root));
            let kept = entries.filter(|it| it.label.owner() == Some(publisher));
            kept.filter_map(|it| it.keepers.clone()).take(HOLDERS_MAX).collect()
        });
        let now = self.dialer.agent.now();
        let is_listed = move |agent: &Agent| {
            let shared = agent.fleet_state().ids(None).collect::<Vec<_>>();
            let mut entries = agent.memberships(now, peer);
            entries.retain(|it| shared.contains(&it.membership.fleet()));
            entries.iter().any(|entry| lists.iter().any(|list| list.includes(entry)))
        };
        self.dialer.agent.query(is_listed).await
    }

    /// Describes a publisher for a peer that is getting a copy.
    pub(super) async fn source(&self, publisher: NodeId, peer: NodeId) -> Result<Source, ApiError> {
        let audience = if publisher == self.me {
            Some(self.audience_for(peer).await?)
        } else {
            self.store.read_book(|book| book.audiences.get(publisher).cloned())
        };
        Ok(Source { publisher, audience })
    }

    /// Returns a reference under which a publisher of some content has it here.
    pub(super) fn label_naming(&self, root: ContentId) -> Option<Label> {
        self.store.read_book(|book| {
            let origins = book.origins_of(root);
            let is_true = |owner: NodeId| origins.contains(&Origin::Agent(owner));
            let mut entries = book.entries(Group::Needing(root));
            entries.find(|it| it.label.owner().is_none_or(is_true)).map(|it| it.label.clone())
        })
    }

    /// Names the content of a stream in the call log.
    pub(super) async fn record_content(
        &self,
        stream: &mut Stream,
        method: &str,
        content: Option<ContentId>,
        label: Option<Label>,
    ) {
        let reference = match label {
            Some(Label::Kept(Some(owner), name)) if owner != self.me => {
                Some(format!("{}/{name}", self.label(owner).await))
            }
            Some(Label::Own(name) | Label::Read(name) | Label::Kept(_, name)) => Some(name),
            None => None,
        };
        stream.annotate(|call| {
            call.method = Some(method.to_owned());
            call.content = content.map(|cid| cid.to_string());
            call.reference = reference;
        });
    }
}
