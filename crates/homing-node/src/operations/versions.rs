//! The versions of a reference through all hosts of its owner: `ref history`, and what a new host
//! does about versions whose audit entries were lost with the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use homing_api::documents::{ReferenceHistory, ReferenceVersion};
use homing_api::{ApiError, Code, HOMING, Schema, Stamp};
use homing_audit::audit::Recall;
use homing_audit_log::VersionIndex;
use homing_content::content::keepers::{Keepers, content_in};
use homing_core::audit::entry::ReferenceUpdate;
use homing_core::audit::{Fact, Hash, SignedEntry};
use homing_core::io::{ReferenceKey, ReferenceView, Version};
use homing_core::writes::Subject;
use homing_types::backoff::Backoff;
use homing_types::reference::EMPTY_PATH;
use homing_types::{Certificate, IpnsName, NodeId, Reference, ReferenceName, Wall};
use tokio::time::{sleep, timeout};

use super::references::reference_name;
use crate::node::Node;

/// The time allowed for looking up another agent's reference.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The latest versions for which a list says whether they are stored, and the time for finding out.
const CHECKED_MAX: usize = 8;
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// The pauses between a new host's looks for lost entries, since keepers may return later.
const PAUSES: Backoff = Backoff::from_secs(1, 3_600);
/// The newest references that it looks at unasked. A host that dies loses only its last entries.
const INHERITED_MAX: usize = 256;
/// How long a log may hold an entry back, which it does for ten seconds after a start at most.
const SIGNING_WAIT: Duration = Duration::from_secs(12);
const SIGNING_POLL: Duration = Duration::from_millis(20);

impl Node {
    /// Lists the versions of a reference of this agent, or of one whose content it may fetch.
    ///
    /// # Errors
    /// `not_found`, `usage`, or the denial of the owner's content.
    #[homing_os::boxed]
    pub async fn reference_history(&self, text: &str) -> Result<ReferenceHistory, ApiError> {
        let (owner, name) = self.bound_name(text.trim()).await?;
        let mut list = if owner == self.node_id() {
            self.own_versions(&name).await?
        } else {
            self.others_versions(text, owner, &name).await?
        };
        let logged = self.shared.content.logged_versions(owner, &name).await?;
        logged.into_iter().for_each(|version| list.add(&version.update));
        let (mut versions, problems) = list.finish();
        let checks: Vec<_> = versions
            .iter_mut()
            .rev()
            .take(CHECKED_MAX)
            .map(|it| self.check_stored(owner, it))
            .collect();
        let _ = timeout(CHECK_TIMEOUT, join_all(checks)).await;
        Ok(ReferenceHistory { schema: Schema::new(), name: name.to_string(), versions, problems })
    }

    async fn check_stored(&self, owner: NodeId, version: &mut ReferenceVersion) {
        if let Some(cid) = content_in(&version.value).filter(|_| !version.withdrawn) {
            version.stored = self.shared.content.is_stored(owner, cid).await;
        }
    }

    async fn bound_name(&self, text: &str) -> Result<(NodeId, ReferenceName), ApiError> {
        if !text.contains('/') && text.parse::<IpnsName>().is_err() {
            reference_name(text)?;
        }
        let ipns = match self.reference_key(text).await? {
            ReferenceKey::Bound { owner, name } => return Ok((owner, name)),
            ReferenceKey::Ipns(ipns) => ipns,
        };
        let now = self.now();
        let views = self.query(move |agent| agent.references(now)).await?;
        let mut known = views.iter().filter_map(|view| view.reference.as_ref());
        let bound = known.find(|it| *it.record.name() == ipns).and_then(Reference::owner);
        bound.map(|(owner, name)| (owner, name.clone())).ok_or_else(|| {
            ApiError::new(Code::Usage, "an IPNS name does not say who has its history")
                .hint(format!("name its owner: {HOMING} ref history AGENT/NAME"))
        })
    }

    async fn own_versions(&self, name: &ReferenceName) -> Result<List, ApiError> {
        let mut list = List::default();
        list.problems.extend(self.shared.history.recalled().await.err());
        self.inherit(name, Vec::new(), true).await?;
        let view = self.own_view(name).await?.ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("this agent has no reference {name}"))
                .hint(format!("{HOMING} ref list"))
        })?;
        self.shared.agent.saved(Subject::OwnReferences).await?;
        // The store has the versions of this home even if its audit log is off.
        for version in view.history {
            let Version { sequence, value, previous, at, ipns, withdrawn } = version.clone();
            list.unlogged.extend(is_inherited(&version).then_some(sequence));
            let published = Stamp(if is_inherited(&version) { Wall(sequence) } else { at });
            let (ipns, stored) = (ipns.to_string(), None);
            let version =
                ReferenceVersion { sequence, value, previous, published, ipns, withdrawn, stored };
            list.versions.insert(sequence, version);
        }
        Ok(list)
    }

    async fn others_versions(
        &self,
        text: &str,
        owner: NodeId,
        name: &ReferenceName,
    ) -> Result<List, ApiError> {
        let key = ReferenceKey::Bound { owner, name: name.clone() };
        let found = self.certain_reference(text, key, LOOKUP_TIMEOUT).await?;
        let (content, now) = (&self.shared.content, self.now());
        // In a fleet, those who have answered the lookup are relays, and a tracker names the
        // keepers.
        let mut peers = if content.has_fleet().await { Vec::new() } else { found.peers };
        let is_linked = self.query(move |it| !it.peer(now, owner).links.is_empty()).await?;
        peers.extend(is_linked.then_some(owner));
        let testimony = content.ask_for_versions(owner, name, peers).await;
        let mut list = List::default();
        if !testimony.is_answered && content.logged_versions(owner, name).await?.is_empty() {
            testimony.denial.map_or(Ok(()), Err)?;
            list.problems.push("neither its owner nor a keeper has given its versions".into());
        }
        let latest = update_of(&found.reference, now.wall);
        list.add(&latest);
        list.unlogged.insert(latest.sequence);
        testimony.entries.values().filter_map(update_in).for_each(|update| list.add(update));
        Ok(list)
    }

    async fn own_view(&self, name: &ReferenceName) -> Result<Option<ReferenceView>, ApiError> {
        let (now, name) = (self.now(), name.clone());
        self.query(move |agent| agent.reference_state().own_view(now, &name)).await
    }

    /// Gets the latest version back before a host's first one, which names it as its previous
    /// value.
    pub(super) async fn inherit_before_publishing(
        &self,
        name: &ReferenceName,
        keepers: Option<&Keepers>,
    ) -> Result<(), ApiError> {
        let Some(inherited) = &self.shared.inherited else { return Ok(()) };
        if inherited.lock().await.contains_key(name) {
            return Ok(());
        }
        let content = &self.shared.content;
        content.recover(name.as_str()).await;
        let view = self.own_view(name).await?;
        let mut named = Vec::new();
        // A relay that has just returned may not know yet that they keep anything.
        if let Some(keepers) = keepers
            && view.is_none_or(|view| view.history.last().is_some_and(is_inherited))
        {
            named = content.choose_keepers(name.as_str(), keepers).await?;
            content.recall_from(named.clone(), self.node_id(), Some(name.as_str())).await;
        }
        self.inherit(name, named, false).await
    }

    /// Looks for lost entries of the newest references, whenever earlier logs or keepers may be
    /// back.
    pub(crate) async fn keep_inheriting(self) {
        let (mut recall, mut pause) = (self.shared.history.recall(), PAUSES.first);
        while self.shared.inherited.is_some() {
            if timeout(pause, recall.changed()).await.is_err() {
                pause = PAUSES.after(pause);
            }
            if *recall.borrow() == Recall::Complete {
                let now = self.now();
                let views = self.query(move |agent| agent.references(now)).await;
                for name in newest_names(&views.unwrap_or_default()) {
                    let _ = self.inherit(&name, Vec::new(), true).await;
                }
            }
        }
    }

    /// Gets the entries about a reference from its keepers, unless an earlier log has its latest
    /// version, and logs those again that no log has. With `again`, an incomplete try does not
    /// count.
    pub(super) async fn inherit(
        &self,
        name: &ReferenceName,
        mut keepers: Vec<NodeId>,
        again: bool,
    ) -> Result<(), ApiError> {
        let (Some(inherited), Some(view)) = (&self.shared.inherited, self.own_view(name).await?)
        else {
            return Ok(());
        };
        let (content, me) = (&self.shared.content, self.node_id());
        let Some(reference) = &view.reference else { return Ok(()) };

        // The lock is held to the end, so that two callers do not log the same lost versions.
        let mut inherited = inherited.lock().await;
        let began_here = |first: &Version| first.previous.is_none() && !is_inherited(first);
        if view.history.first().is_some_and(began_here) {
            inherited.insert(name.clone(), true);
        }
        if inherited.get(name).is_some_and(|is_whole| *is_whole || !again) {
            return Ok(());
        }

        let has_logs = self.shared.history.recalled().await.is_ok();
        let latest = update_of(reference, self.now().wall);
        let (ipns, sequence) = (latest.name.clone(), latest.sequence);
        if content.with_index(move |index| index.has_earlier(&ipns, sequence)).await? {
            return Ok(());
        }

        // Without a fleet to find keepers in, any trusted peer that is linked may be one.
        if !content.has_fleet().await {
            let peers =
                self.trust_list().await?.entries.into_iter().map(|entry| entry.peer.node_id);
            keepers.extend(self.linked_among(peers.collect()).await?);
        }
        let testimony = content.ask_for_versions(me, name, keepers).await;

        let (names, key) =
            (content.ipns_names(name).await?, self.query(|agent| agent.key()).await?);
        let epoch = |it: Option<&Certificate>| it.map_or_default(Certificate::epoch);
        let mut entries: Vec<_> = testimony.entries.into_values().collect();
        entries.retain(|entry| {
            epoch(entry.certificate()) >= epoch(key.certificate.as_ref())
                && update_in(entry).is_some_and(|update| names.contains(&update.name))
        });
        if !entries.is_empty() {
            content.keep_versions(me, name, entries).await?;
        }

        if has_logs {
            let is_unlogged = view.history.last().is_some_and(is_inherited);
            self.log_lost_versions(name, is_unlogged.then_some(latest)).await?;
        }

        inherited.insert(name.clone(), has_logs && testimony.is_whole && testimony.is_answered);
        Ok(())
    }

    async fn linked_among(&self, mut peers: Vec<NodeId>) -> Result<Vec<NodeId>, ApiError> {
        let now = self.now();
        self.query(move |agent| {
            peers.retain(|peer| !agent.peer(now, *peer).links.is_empty());
            peers
        })
        .await
    }

    /// Logs the versions that only keepers have entries of, and `latest` if nobody has one. What is
    /// older than all earlier logs was never kept or has been deleted, and is not news.
    async fn log_lost_versions(
        &self,
        name: &ReferenceName,
        latest: Option<ReferenceUpdate>,
    ) -> Result<(), ApiError> {
        let content = &self.shared.content;
        let logged = content.logged_versions(self.node_id(), name).await?;
        let mut lost: Vec<_> = logged.into_iter().map(|version| version.update).collect();
        if let Some(latest) = latest.filter(|it| lost.iter().all(|old| old.sequence < it.sequence))
        {
            let previous = lost.last().map(|it| it.value.clone()).filter(|it| !it.is_empty());
            lost.push(ReferenceUpdate { previous, ..latest });
        }
        let keep_lost = move |index: &VersionIndex| {
            let is_recent = |at| index.earlier_since().is_some_and(|since| at >= since);
            lost.retain(|it| is_recent(it.timestamp) && !index.has(&it.name, it.sequence));
            lost
        };
        let lost = content.with_index(keep_lost).await?;
        let Some(last) = lost.last().cloned() else { return Ok(()) };
        self.shared.history.record_again(lost.into_iter().map(Fact::Reference)).await;
        self.until_signed(last.name, last.sequence).await
    }

    /// Waits until the audit log has signed the entry of a version, if that is from `since` or
    /// later.
    pub(super) async fn until_logged(
        &self,
        view: &ReferenceView,
        since: Wall,
    ) -> Result<(), ApiError> {
        match view.history.last().filter(|it| it.at >= since && !is_inherited(it)) {
            Some(version) => self.until_signed(version.ipns.to_string(), version.sequence).await,
            None => Ok(()),
        }
    }

    /// A log that is off or failing does not hold a publication up.
    async fn until_signed(&self, ipns: String, sequence: u64) -> Result<(), ApiError> {
        let (shared, deadline) = (&self.shared, self.now().mono.after(SIGNING_WAIT));
        let failures = ["audit_delayed", "audit_failed", "audit_rolled_back"];
        while shared.config.audit.enabled
            && !failures.into_iter().any(|code| shared.health.holds(code))
            && self.now().mono < deadline
        {
            let ipns = ipns.clone();
            if shared.content.with_index(move |index| index.has(&ipns, sequence)).await? {
                break;
            }
            sleep(SIGNING_POLL).await;
        }
        Ok(())
    }
}

/// Returns whether the core has only got a version back, later than its sequence says it was made.
fn is_inherited(version: &Version) -> bool {
    version.previous.is_none() && version.at.0 > version.sequence
}

fn newest_names(views: &[ReferenceView]) -> Vec<ReferenceName> {
    let own = views.iter().filter(|view| view.own).filter_map(|view| view.reference.as_ref());
    let mut own: Vec<_> = own.collect();
    own.sort_by_key(|reference| std::cmp::Reverse(reference.record.sequence));
    own.into_iter().take(INHERITED_MAX).filter_map(|it| Some(it.owner()?.1.clone())).collect()
}

fn update_in(entry: &SignedEntry) -> Option<&ReferenceUpdate> {
    if let Fact::Reference(update) = &entry.fact { Some(update) } else { None }
}

/// Describes a version by its record alone, whose sequence is the time of its publication.
fn update_of(reference: &Reference, now: Wall) -> ReferenceUpdate {
    let record = &reference.record;
    ReferenceUpdate {
        name: record.name().to_string(),
        sequence: record.sequence,
        previous: None,
        value: if reference.is_withdrawn() { String::new() } else { record.value_text() },
        timestamp: Wall(record.sequence).min(now),
        signature: record.signature().to_vec(),
        record: Hash::digest(record.bytes()),
        label: reference.owner().map(|(_, name)| name.to_string()),
    }
}

/// Merges what several sources know of the versions.
#[derive(Default)]
struct List {
    versions: BTreeMap<u64, ReferenceVersion>,
    /// The sequences that are known only from a record, which does not name the previous value.
    unlogged: BTreeSet<u64>,
    problems: Vec<String>,
}

impl List {
    fn add(&mut self, update: &ReferenceUpdate) {
        let (sequence, withdrawn) = (update.sequence, update.value.is_empty());
        let version = ReferenceVersion {
            sequence,
            value: if withdrawn { EMPTY_PATH.to_owned() } else { update.value.clone() },
            previous: update.previous.clone(),
            published: Stamp(update.timestamp),
            ipns: update.name.clone(),
            withdrawn,
            stored: None,
        };
        self.unlogged.remove(&sequence);
        self.versions.insert(sequence, version);
    }

    /// Returns the versions in order, and reports the last place where they do not join.
    fn finish(mut self) -> (Vec<ReferenceVersion>, Vec<String>) {
        let (mut before, mut gap) = (None, None);
        for (sequence, version) in &self.versions {
            let is_joined = version.previous.is_none() || version.previous.as_ref() == before;
            if self.unlogged.contains(sequence) || !is_joined {
                gap = Some(format!("it is not known what came just before version {sequence}"));
            }
            before = Some(&version.value);
        }
        self.problems.extend(gap);
        (self.versions.into_values().collect(), self.problems)
    }
}
