//! A keeper's part: it takes the versions that owners hand it, fetches those that it has volunteered
//! for, and replaces lost copies in its tag, since the owner may be gone.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_core::Command;
use homing_core::io::{ReferenceCommand, ReferenceKey, ReferenceView};
use homing_core::references::limits::{KEPT_MAX, KEPT_PER_PEER_MAX};
use homing_streams::streams::Stream;
use homing_types::{ContentId, NodeId, Reference, ReferenceName};

use super::list::Keepers;
use super::spread::Version;
use super::value::content_of;
use super::wire::{Keep, NO_CONTENT, Step};
use crate::content::download::{FetchSpec, Purpose};
use crate::content::holdings::Subject;
use crate::content::limits::{
    COPIES_DEFAULT, IDLE_TIMEOUT, RECHECK_PAUSE, RESTING_PAUSE, TENDED_MAX, UPKEEP_PAUSE,
};
use crate::content::meter::Meter;
use crate::content::role::Content;
use crate::content::store::versions::{Book, Entry, Group, Label};
use crate::content::wire::write_frame;

/// How long a volunteer looks for the latest version.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

impl Content {
    /// Takes a version from its owner or from another keeper, and says whether it is on disk.
    pub(crate) async fn answer_keep(
        self: &Arc<Self>,
        lent: &tokio::sync::Mutex<Stream>,
        cid: ContentId,
        keep: Keep,
        has_permit: bool,
    ) -> io::Result<()> {
        let taken = if has_permit {
            self.take(lent, cid, keep).await
        } else {
            Err(ApiError::new(Code::PeerOffline, "it is busy with other versions"))
        };
        let mut stream = lent.lock().await;
        let step = match taken {
            Ok(version) => self.take_versions(&mut stream, &version).await?,
            Err(error) => {
                let text = error.message_with_cause().chars().take(500).collect();
                Some(Step { refusal: Some((error.code.to_string(), text)), ..Step::default() })
            }
        };
        if let Some(step) = step {
            write_frame(&mut *stream, &step).await?;
        }
        stream.finish(IDLE_TIMEOUT).await
    }

    async fn take(
        self: &Arc<Self>,
        lent: &tokio::sync::Mutex<Stream>,
        cid: ContentId,
        keep: Keep,
    ) -> Result<Version, ApiError> {
        if !self.settings.keeps_for_others {
            return Err(ApiError::new(
                Code::ScopeDenied,
                "it has set references.keep_for_trusted to false",
            ));
        }
        let sender = lent.lock().await.peer();
        let version = self.read_version(sender, cid, keep)?;
        let key = key_of(&version)?;
        let label = label_of(&key);
        self.record_content(&mut *lent.lock().await, "keep", version.content, Some(label.clone()))
            .await;
        self.presume_origins().await;
        let stored = self.store_version(lent, &version, &key, sender == version.owner).await;
        self.note_outcome(&label, stored.as_ref().err()).await;
        stored.map(|()| version)
    }

    async fn store_version(
        self: &Arc<Self>,
        lent: &tokio::sync::Mutex<Stream>,
        version: &Version,
        key: &ReferenceKey,
        is_owners: bool,
    ) -> Result<(), ApiError> {
        let label = label_of(key);
        if version.reference.as_ref().is_some_and(Reference::is_withdrawn) {
            // Withdrawals count against no limit, so one is stored only for what has been kept.
            if self.store.read_book(|book| book.get(&label).is_none()) {
                return Ok(());
            }
        } else {
            let admitted = (label.clone(), is_owners.then(|| version.keepers.clone()));
            self.with_store(move |store| store.edit_book(|book| admit(book, admitted))?).await?;
        }

        let mut has_content = Ok(());
        if let Some(cid) = version.content {
            // An owner that waits offers its version unsigned, and then every byte is read again.
            let is_known =
                |book: &Book| book.get(&label).is_some_and(|it| it.versions.contains(&cid));
            let is_recount = version.reference.is_some() && self.store.read_book(is_known);
            let purpose = if is_recount { Purpose::Recount } else { Purpose::Use };
            let wanted = FetchSpec { label: Some(label.clone()), purpose, ..FetchSpec::of(cid) };
            let offered =
                FetchSpec { publisher: Some((version.owner, is_owners)), ..wanted.clone() };
            has_content = self.fetch_over(&offered, Some(lent)).await.map(drop);

            if !is_owners {
                has_content.clone()?;
                self.note_keepers(&label, version).await?;
            }

            // An owner that has moved may know a version that only its other keepers have.
            if has_content.as_ref().is_err_and(|error| error.code == Code::NotFound) {
                has_content = self.fetch_content(&wanted).await.map(drop);
            }
        }

        if let Some(reference) = &version.reference {
            let latest = self.adopt(key, reference).await?;
            self.note_record(&label, &latest).await?;
            if latest.record.value != reference.record.value {
                return Err(ApiError::new(Code::StaleSequence, "it has a later version"));
            }
        }

        self.announce_version(Some(version.owner)).await;
        has_content
    }

    /// Those on a list of keepers may read, so only a sender that has the content can bring one.
    async fn note_keepers(&self, label: &Label, version: &Version) -> Result<(), ApiError> {
        let (label, keepers) = (label.clone(), version.keepers.clone());
        let note = move |book: &mut Book| {
            book.entry(&label).keepers.get_or_insert(keepers);
        };
        self.with_store(move |store| store.edit_book(note)).await
    }

    fn read_version(
        &self,
        sender: NodeId,
        cid: ContentId,
        keep: Keep,
    ) -> Result<Version, ApiError> {
        let Keep { name, reference, keepers } = keep;
        keepers.check()?;
        let Some(bytes) = reference else {
            let content = Some(cid).filter(|cid| *cid != NO_CONTENT);
            return Ok(Version { owner: sender, name, content, reference: None, keepers });
        };
        let invalid = |why: String| {
            ApiError::new(Code::SignatureInvalid, "the reference is invalid").why(why)
        };
        let reference = Reference::verify_standing(&bytes, self.dialer.agent.now())
            .map_err(|e| invalid(e.to_string()))?;
        let bound = reference.owner().filter(|(owner, _)| *owner != self.me);
        let (owner, name) = bound.ok_or_else(|| invalid("it has no other owner".to_owned()))?;
        let name = name.to_string();
        Ok(Version {
            owner,
            name,
            content: content_of(&reference),
            reference: Some(reference),
            keepers,
        })
    }

    /// Has the core store and announce a record, and returns the latest one that it knows.
    async fn adopt(
        &self,
        key: &ReferenceKey,
        reference: &Reference,
    ) -> Result<Reference, ApiError> {
        let offer = ReferenceCommand::Offer(Box::new(reference.clone()));
        for command in [ReferenceCommand::Keep { key: key.clone(), keep: true }, offer] {
            self.dialer.agent.command("the reference", Command::Reference(command)).await?;
        }
        let key = key.clone();
        let known = self.dialer.agent.query(move |agent| agent.known_reference(&key)).await?;
        known.ok_or_else(|| {
            ApiError::new(Code::SignatureInvalid, "its key has been reported stolen")
        })
    }

    /// Notes the version that a record names, once that is stored. A withdrawal releases all.
    async fn note_record(
        self: &Arc<Self>,
        label: &Label,
        reference: &Reference,
    ) -> Result<(), ApiError> {
        let label = label.clone();
        let content = content_of(reference);
        if reference.is_withdrawn() {
            return self.release(label).await;
        }
        self.note_claims(&label).await?;
        // Only the publisher's own word lets the last version go.
        let has_end = reference.record.lasting_mark() == Some(false);
        let ends_ms = has_end.then(|| reference.record.ends().0);
        let is_noted = |entry: &Entry| (entry.current, entry.ends_ms) == (content, ends_ms);
        if self.store.read_book(|book| book.get(&label).is_some_and(is_noted)) {
            return Ok(());
        }
        self.with_store(move |store| {
            store.edit_book(|book| {
                let entry = book.entry(&label);
                entry.ends_ms = ends_ms;
                if content.is_none_or(|cid| entry.versions.contains(&cid)) {
                    book.set_current(&label, content);
                }
            })
        })
        .await
    }

    /// Gives up the versions of a reference that this agent no longer keeps.
    ///
    /// # Errors
    /// If the disk cannot be written.
    pub async fn stop_keeping(self: &Arc<Self>, key: &ReferenceKey) -> Result<(), ApiError> {
        self.release(label_of(key)).await
    }

    async fn release(&self, label: Label) -> Result<(), ApiError> {
        if self.store.read_book(|book| book.get(&label).is_none()) {
            return Ok(());
        }
        self.forget_versions(&label).await?;
        self.with_store(move |store| store.edit_book(|book| book.release(&label))).await?;
        self.on_space_freed();
        self.changed.notify_one();
        Ok(())
    }

    /// Starts a few of the duties that are due for the references that the core keeps.
    pub(crate) fn tend_kept(self: &Arc<Self>, views: Vec<ReferenceView>) {
        let now = self.mono();
        let is_stored = |label: &Label| self.store.read_book(|book| book.get(label).is_some());
        let kept = views.into_iter().filter(|view| !view.own);
        let mut kept: Vec<_> = kept
            .filter_map(|view| Some((label_of(&view.key), view.key, view.reference?)))
            .collect();
        kept.retain(|(label, _, it)| !it.is_withdrawn() || is_stored(label));
        kept.sort_by_key(|(.., it)| Reverse(it.record.sequence));

        // A duty without a time is running, and must not be started a second time.
        let labels: BTreeSet<_> = kept.iter().map(|(label, ..)| label.clone()).collect();
        let mut duties = self.duties.0.lock();
        duties.retain(|label, _| labels.contains(label));
        let mut due = Vec::new();
        for (rank, (label, key, reference)) in kept.into_iter().enumerate() {
            let sequence = reference.record.sequence;
            // An old one has its first turn late, or every start would look at thousands.
            let first = now.after(spaced(UPKEEP_PAUSE, rank).saturating_sub(UPKEEP_PAUSE));
            let first = if reference.is_withdrawn() { now } else { first };
            match *duties.entry(label.clone()).or_insert(Some((first, sequence))) {
                Some((_, seen)) if seen != sequence => {
                    due.push((None, rank, label, key, reference))
                }
                Some((at, _)) if at <= now => due.push((Some(at), rank, label, key, reference)),
                _ => {}
            }
        }

        // A new version has no time, so it sorts before the routine looks.
        due.sort_by_key(|(at, ..)| *at);
        for (_, rank, label, key, reference) in due.into_iter().take(2 * TENDED_MAX) {
            duties.insert(label.clone(), None);
            let role = self.clone();
            self.dialer.agent.spawn(async move {
                let sequence = reference.record.sequence;
                let pause = role.look_after(key, reference).await.unwrap_or_else(|error| {
                    tracing::debug!(%error, "cannot look after a kept reference");
                    RECHECK_PAUSE
                });
                let next = role.mono().after(spaced(pause, rank));
                role.duties.0.lock().insert(label, Some((next, sequence)));
            });
        }
    }

    /// Does what one kept reference needs, and returns the pause until the next look.
    async fn look_after(
        self: &Arc<Self>,
        key: ReferenceKey,
        reference: Reference,
    ) -> Result<Duration, ApiError> {
        let label = label_of(&key);
        let entry = self.store.read_book(|book| book.get(&label).cloned());
        if reference.is_withdrawn() {
            self.stop_keeping(&key).await?;
            return Ok(Duration::MAX);
        }

        let Some(cid) = content_of(&reference) else { return Ok(RECHECK_PAUSE) };
        if !reference.stands(self.dialer.agent.now().wall) {
            return Ok(RECHECK_PAUSE);
        }

        // A reference with a list of keepers was handed to this agent.
        if let (
            Some(Entry { keepers: Some(keepers), versions, current, .. }),
            ReferenceKey::Bound { owner, name },
        ) = (entry.clone(), key.clone())
        {
            if !versions.contains(&cid) {
                // A running owner hands new versions over, or has chosen other keepers. A current
                // one is missing because the administrator has removed it.
                if current == Some(cid) || self.link(owner, RESOLVE_TIMEOUT).await {
                    return Ok(2 * UPKEEP_PAUSE);
                }
                self.fetch_to_keep(&label, Some(owner), cid).await?;
            }

            self.note_record(&label, &reference).await?;
            let (name, reference) = (name.to_string(), Some(reference));
            self.replace_lost_copies(&Version {
                owner,
                name,
                content: Some(cid),
                reference,
                keepers,
            })
            .await?;
            return Ok(2 * UPKEEP_PAUSE);
        }

        // This agent has volunteered for any other, so it has to fetch each version itself.
        let is_whole = self.has_all(cid).await;
        let owner = reference.owner().map(|(owner, _)| owner);
        if !is_whole || entry.is_none_or(|entry| entry.current != Some(cid)) {
            self.fetch_to_keep(&label, owner, cid).await?;
        }
        self.note_record(&label, &reference).await?;

        // Members gossip only while they are linked, so a volunteer has to ask.
        if self.has_fleet().await {
            let lookup = Command::ResolveReference { key, timeout: RESOLVE_TIMEOUT };
            let _ = self.dialer.agent.raw_command(lookup).await;
        }
        Ok(RECHECK_PAUSE)
    }

    async fn fetch_to_keep(
        self: &Arc<Self>,
        label: &Label,
        owner: Option<NodeId>,
        cid: ContentId,
    ) -> Result<(), ApiError> {
        let publisher = owner.map(|owner| (owner, false));
        let wanted = FetchSpec { label: Some(label.clone()), publisher, ..FetchSpec::of(cid) };
        let fetched = self.fetch_content(&wanted).await.map(drop);
        self.note_outcome(label, fetched.as_ref().err()).await;
        fetched
    }

    async fn replace_lost_copies(self: &Arc<Self>, version: &Version) -> Result<(), ApiError> {
        if version.keepers.tags().next().is_none() {
            return Ok(());
        }
        let copy = Subject::Copy(version.owner, &version.name, version.content);
        let Some(others) = self.holders_of(copy).await else { return Ok(()) };
        let wanted = version.keepers.copies.unwrap_or(COPIES_DEFAULT) as usize;
        let all_wanted = wanted * version.keepers.tags().count() + version.keepers.agents().count();
        // One keeper does it for all.
        if others.len() + 1 >= all_wanted || others.iter().any(|other| *other < self.me) {
            return Ok(());
        }
        let holders = others.into_iter().collect();
        let now = self.dialer.agent.now();
        let me = self.me;
        let own = self.dialer.agent.query(move |agent| agent.memberships(now, me)).await?;
        let mut groups = Vec::new();
        for (text, tag) in version.keepers.tags() {
            let is_among = own.iter().any(|entry| entry.membership.tags.contains(&tag.tag));
            let (members, _) = self.members_meant(&tag, version.keepers.meaning(text)).await?;
            let mut group = self.group_of_tag(version, &tag, members, &holders)?;
            group.wanted -= usize::from(is_among);
            groups.push(Ok(group));
        }
        self.spread(version, groups, &holders, &Meter::default()).await.failure.map_or(Ok(()), Err)
    }
}

/// Lengthens the pause for a reference that has `rank` newer ones. With the square, any number of
/// them need about one look a second.
fn spaced(pause: Duration, rank: usize) -> Duration {
    pause.saturating_mul(1 + (rank as u32 / 16).pow(2)).min(RESTING_PAUSE)
}

/// Notes a reference as kept, within the limits. Only its owner can change who keeps it.
fn admit(book: &mut Book, (label, keepers): (Label, Option<Keepers>)) -> Result<(), ApiError> {
    let is_full = book.count(Group::Kept) >= KEPT_MAX
        || book.count(Group::For(label.owner())) >= KEPT_PER_PEER_MAX;
    if is_full && book.get(&label).is_none() {
        let message = format!(
            "it keeps at most {KEPT_PER_PEER_MAX} references of one owner, and {KEPT_MAX} in all"
        );
        return Err(ApiError::new(Code::LimitReached, message));
    }
    let entry = book.entry(&label);
    entry.keepers = keepers.or(entry.keepers.take());
    // The record that comes with the version says whether it has an end.
    entry.ends_ms = None;
    Ok(())
}

fn key_of(version: &Version) -> Result<ReferenceKey, ApiError> {
    let name = version
        .name
        .parse::<ReferenceName>()
        .map_err(|e| ApiError::new(Code::Usage, e.to_string()))?;
    Ok(ReferenceKey::Bound { owner: version.owner, name })
}

pub(super) fn label_of(key: &ReferenceKey) -> Label {
    match key {
        ReferenceKey::Bound { owner, name } => Label::Kept(Some(*owner), name.to_string()),
        ReferenceKey::Ipns(name) => Label::Kept(None, name.to_string()),
    }
}
