//! An owner's count of the real copies of its references, and their upkeep.
//!
//! A copy counts from its keeper's word that it is on disk, for as long as a tracker lists it. So
//! counting costs one small message, and no link to the keeper.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use homing_api::{ApiError, Code, words};
use homing_core::io::{ReferenceKey, ReferenceView};
use homing_types::{ContentId, NodeId, Wall};
use tokio::time::{sleep, timeout};

use super::keeping::label_of;
use super::list::Keepers;
use super::spread::{Outcome, Version};
use super::state::{ANNOUNCING_TIME, Held};
use super::value::content_of;
use crate::content::holdings::Subject;
use crate::content::limits::{
    RECHECK_PAUSE, RETRY, RETRY_WINDOW, TENDED_MAX, UPKEEP_PAUSE, VERSIONS_KEPT, WATCHED_MAX,
};
use crate::content::meter::Meter;
use crate::content::role::Content;
use crate::content::store::versions::Label;

/// How long a listing waits for keepers that have to be asked again.
const COUNTING_TIME: Duration = Duration::from_millis(1_500);

/// What is known of one keeper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeeperState {
    /// The keeper.
    pub peer: NodeId,
    /// When its record ends, if it has the latest version.
    pub holds_until: Option<Wall>,
}

impl Content {
    /// Returns who should keep one of this agent's references, if its owner has said so.
    pub fn keepers_of(&self, name: &str) -> Option<Keepers> {
        self.store.read_book(|book| book.get(&Label::Own(name.to_owned()))?.keepers.clone())
    }

    /// Returns the keepers of the reference that has had this content as a version, for a second name.
    ///
    /// # Errors
    /// `not_found` if that version has been removed since.
    pub async fn keepers_of_version(&self, cid: ContentId) -> Result<Option<Keepers>, ApiError> {
        let now = self.dialer.agent.now();
        let look = move |agent: &homing_core::Agent| {
            [format!("/ipfs/{cid}"), format!("/ipfs/{cid}/")]
                .map(|it| agent.reference_state().views_with_value(now, &it))
        };
        let mut views = self.dialer.agent.query(look).await?.concat();

        let inherited = if views.is_empty() { self.earlier_view_with(cid).await? } else { None };
        // This host's store says nothing about what an earlier one has had.
        let was_kept = inherited.as_ref().is_some_and(|view| self.has_keepers(view));
        views.extend(inherited);

        // Only a reference that has its full number of versions can have dropped one.
        let was_stored = |view: &ReferenceView| {
            let ReferenceKey::Bound { name, .. } = &view.key else { return false };
            let entry =
                self.store.read_book(|book| book.get(&Label::Own(name.to_string())).cloned());
            entry.is_some_and(|it| it.versions.len() >= VERSIONS_KEPT)
        };

        if views.is_empty() {
            return Ok(None);
        }
        let is_gone = match self.is_stored(self.me, cid).await {
            Some(is_stored) => !is_stored && (was_kept || views.iter().any(was_stored)),
            None => views.iter().any(was_stored),
        };
        if is_gone {
            return Err(ApiError::new(
                Code::NotFound,
                format!("the version {cid} is no longer stored"),
            )
            .why(format!("a reference keeps its last {VERSIONS_KEPT} versions"))
            .hint("fetch it from a peer that has it, or publish it again with --file"));
        }

        Ok(views.iter().find_map(|view| Some(self.signed(view)?.keepers)))
    }

    /// Tells the store what the references of this agent, and the lasting ones that it keeps, name.
    pub(crate) fn note_named(&self, views: &[ReferenceView]) {
        let live = views.iter().filter(|view| view.own || view.is_lasting());
        let named = live.filter_map(|view| {
            let label = match &view.key {
                ReferenceKey::Bound { name, .. } if view.own => Label::Own(name.to_string()),
                key => label_of(key),
            };
            Some((label, content_of(view.reference.as_ref()?)?))
        });
        self.store.set_named(named.collect());
    }

    /// Finds the keepers for a version, so that a mistake shows before anything is published.
    ///
    /// # Errors
    /// `not_found` for a name or tag that nobody has; the denial of a tag.
    pub async fn choose_keepers(
        &self,
        name: &str,
        keepers: &Keepers,
    ) -> Result<Vec<NodeId>, ApiError> {
        let version = self.unsigned(name, None, keepers);
        let mut chosen = Vec::new();
        for group in self.groups(&version, &self.copies.chosen(name)).await {
            let group = group?;
            chosen.extend(group.candidates.into_iter().take(group.wanted));
        }
        Ok(chosen)
    }

    /// Notes a version that has been signed, and starts to copy it. `chosen` are new keepers.
    ///
    /// # Errors
    /// `disk_full`.
    pub async fn on_published(
        self: &Arc<Self>,
        view: &ReferenceView,
        keepers: Option<Keepers>,
        chosen: Option<Vec<NodeId>>,
    ) -> Result<(), ApiError> {
        let (ReferenceKey::Bound { name, .. }, Some(reference)) = (&view.key, &view.reference)
        else {
            return Ok(());
        };

        let label = Label::Own(name.to_string());
        let content = content_of(reference);
        let is_withdrawn = reference.is_withdrawn();
        self.with_store(move |store| {
            store.edit_book(|book| {
                if is_withdrawn {
                    book.release(&label);
                } else if keepers.is_some() || content.is_some() || book.get(&label).is_some() {
                    book.set_current(&label, content);
                    let entry = book.entry(&label);
                    entry.keepers = keepers.or(entry.keepers.take());
                }
            })
        })
        .await?;

        if is_withdrawn {
            // A keeper that misses the withdrawal gets it once its list shows that.
            self.recovery.lock().lists.clear();
        }

        // Without a time of its last start, the upkeep of this version is due at once.
        self.copies.with(name.as_str(), |it| {
            it.started = None;
            if let Some(chosen) = chosen {
                it.keepers =
                    chosen.into_iter().map(|id| (id, it.keepers.remove(&id).flatten())).collect();
            }
        });
        self.changed.notify_one();
        Ok(())
    }

    /// Copies content to the keepers before its version is signed.
    ///
    /// # Errors
    /// Why a required copy is missing, after a minute without progress at the latest.
    pub async fn copy_ahead(
        self: &Arc<Self>,
        name: &str,
        content: ContentId,
        keepers: &Keepers,
        meter: &Meter,
    ) -> Result<Vec<NodeId>, ApiError> {
        let outcome = self.insist(&self.unsigned(name, Some(content), keepers), meter).await;
        outcome.failure.map_or(Ok(outcome.holders.into_iter().collect()), Err)
    }

    /// Returns once the keepers have a signed version with its content.
    ///
    /// # Errors
    /// As for [`Self::copy_ahead`].
    pub async fn await_copies(
        self: &Arc<Self>,
        view: &ReferenceView,
        meter: &Meter,
    ) -> Result<(), ApiError> {
        let Some(version) = self.signed(view) else { return Ok(()) };
        let outcome = self.insist(&version, meter).await;
        let failure = outcome.failure.clone();
        self.record(&version, outcome, &BTreeSet::new());
        // That was its upkeep.
        let started = version.reference.as_ref().map(|it| (self.mono(), it.record.sequence));
        self.copies.with(&version.name, |it| it.started = started);
        failure.map_or(Ok(()), Err)
    }

    async fn insist(self: &Arc<Self>, version: &Version, meter: &Meter) -> Outcome {
        let mut holders = BTreeSet::new();
        let mut last_progress = self.mono();
        loop {
            let sent = meter.done.load(Ordering::Relaxed);
            let groups = self.groups(version, &self.copies.chosen(&version.name)).await;
            if groups.is_empty() {
                let alone = ApiError::new(Code::Usage, "this agent is its own only keeper");
                return Outcome {
                    failure: Some(alone.hint("name another with --keepers")),
                    ..Outcome::default()
                };
            }
            let outcome = self.spread(version, groups, &holders, meter).await;
            if meter.done.load(Ordering::Relaxed) > sent {
                last_progress = self.mono();
            }
            let may_pass = outcome.failure.as_ref().is_some_and(|error| error.retryable);
            if !may_pass || self.mono().since(last_progress) >= RETRY_WINDOW {
                return outcome;
            }
            meter.set_note(outcome.failure.map(|error| error.message));
            holders = outcome.holders;
            sleep(RETRY.max / 2).await;
        }
    }

    /// Returns whether one of this agent's references should have copies.
    pub fn has_keepers(&self, view: &ReferenceView) -> bool {
        self.signed(view).is_some()
    }

    /// Lists the keepers of one of this agent's references, with the copies that were last counted.
    pub fn copies_of(&self, view: &ReferenceView) -> Vec<KeeperState> {
        let receipt =
            |peer| view.keepers.iter().find(|(id, _)| *id == peer).and_then(|(_, ends)| *ends);
        let Some(version) = self.signed(view) else { return Vec::new() };
        let value = value_of(&version);
        let mut known = self.copies.with(&version.name, |it| it.keepers.clone());
        if known.is_empty() {
            known.extend(view.keepers.iter().map(|(id, _)| (*id, None)));
        }
        let state = |(peer, held): (NodeId, Option<Held>)| {
            let copy = held.filter(|held| held.value == value).map(|held| held.ends);
            // Where there is no content, the core's receipt for the record is the whole copy.
            let record = receipt(peer).filter(|_| version.content.is_none());
            KeeperState { peer, holds_until: copy.or(record) }
        };
        known.into_iter().map(state).collect()
    }

    /// Counts the copies again, and waits a moment for keepers that have to be asked.
    pub async fn count_copies(self: &Arc<Self>, views: &[ReferenceView]) {
        let tasks =
            self.all_signed(views).into_iter().take(WATCHED_MAX).map(|it| self.start_tending(it));
        let _ = timeout(COUNTING_TIME, join_all(tasks)).await;
    }

    /// Starts the upkeep that is due, and reports the references that lack a copy.
    pub(crate) fn tend_own(self: &Arc<Self>, views: &[ReferenceView]) {
        let versions = self.all_signed(views);
        if versions.len() > WATCHED_MAX {
            self.dialer.agent.spawn(self.clone().discount_absent_keepers());
        }
        let problem = |version: &Version| {
            let (.., error) = self.copies.with(&version.name, |it| it.problem.clone())?;
            Some(format!("{}: {}", version.name, error.message_with_cause()))
        };
        let problems: Vec<_> = versions.iter().filter_map(problem).collect();
        let problems = words::abridged(problems.into_iter(), TENDED_MAX);
        self.dialer.health.set_all("reference_uncopied", problems.into_iter());
        for (sequence, version) in self.due_among(versions) {
            self.copies.with(&version.name, |it| it.started = Some((self.mono(), sequence)));
            drop(self.start_tending(version));
        }
    }

    /// Picks the newest references, and a few older ones that lack a copy, each with its sequence.
    fn due_among(&self, versions: Vec<Version>) -> Vec<(u64, Version)> {
        let now = self.mono();
        let (mut due, mut older) = (Vec::new(), Vec::new());
        for (rank, version) in versions.into_iter().enumerate() {
            let Some(reference) = &version.reference else { continue };
            let sequence = reference.record.sequence;
            let (started, is_settled) = self.copies.with(&version.name, |it| {
                (it.started.filter(|(_, tended)| *tended == sequence), it.is_settled(reference))
            });
            let has_waited = |pause| started.is_none_or(|(at, _)| now.since(at) >= pause);
            if rank < WATCHED_MAX && !(is_settled && reference.is_withdrawn()) {
                due.extend(has_waited(UPKEEP_PAUSE / 2).then_some((sequence, version)));
            } else if !is_settled && has_waited(RECHECK_PAUSE) {
                older.push((started, (sequence, version)));
            }
        }
        older.sort_by_key(|(started, _)| *started);
        let room = TENDED_MAX.saturating_sub(self.copies.in_turn());
        due.extend(older.into_iter().take(room).map(|(_, it)| it));
        due
    }

    async fn discount_absent_keepers(self: Arc<Self>) {
        let asked = self.mono();
        {
            let mut recovery = self.recovery.lock();
            if asked.since(recovery.counted) < UPKEEP_PAUSE {
                return;
            }
            recovery.counted = asked;
        }
        let Some(running) = self.holders_of(Subject::KeeperOf(self.me)).await else { return };
        self.copies.discount(asked, |keeper| !running.contains(keeper));
    }

    fn start_tending(self: &Arc<Self>, version: Version) -> tokio::task::JoinHandle<()> {
        let role = self.clone();
        let turn = self.copies.with(&version.name, |it| it.turn.clone());
        homing_os::task::spawn(async move {
            tokio::select! { () = role.tend(version, &turn) => {}, () = role.dialer.agent.ended() => {} }
        })
    }

    async fn tend(self: &Arc<Self>, version: Version, turn: &tokio::sync::Mutex<()>) {
        let name = &version.name;
        let Some(ends) = version.reference.as_ref().map(|it| it.record.ends()) else { return };
        let value = value_of(&version);

        let asked = self.mono();
        let listed = self.holders_of(Subject::Copy(version.owner, name, version.content)).await;

        // A copy stops counting once the trackers do not list it, but a new one gets time to be
        // announced. If no tracker has answered, the keeper's word lasts only for a while.
        let now = self.mono();
        let (holders, is_resting) = self.copies.with(name, |it| {
            let mut holders = BTreeSet::new();
            for (id, state) in &mut it.keepers {
                let is_fresh = |held: &Held| asked.since(held.confirmed) < ANNOUNCING_TIME;
                state.take_if(|held| {
                    !is_fresh(held) && listed.as_ref().is_some_and(|all| !all.contains(id))
                });
                let is_checked =
                    |held: &Held| listed.is_some() || now.since(held.confirmed) < RECHECK_PAUSE;
                let is_current =
                    |held: &Held| held.value == value && held.ends == ends && is_checked(held);
                holders.extend(state.as_ref().is_some_and(is_current).then_some(*id));
            }

            // What a keeper has refused is not tried at every count.
            let is_refused = it.problem.as_ref().is_some_and(|(tried, keepers, error)| {
                *tried == value && *keepers == version.keepers && !error.retryable
            });
            (holders, is_refused && now.since(it.tried) < RECHECK_PAUSE)
        });

        let Some(_turn) = turn.try_lock().ok().filter(|_| !is_resting) else {
            // The next round looks again, because the version that has the turn may be an earlier one.
            return self.copies.with(name, |it| it.started = it.started.filter(|_| is_resting));
        };

        // Members that have a copy are preferred, so that the content does not move without need.
        let mut preferred = self.copies.chosen(name);
        preferred.extend(listed.into_iter().flatten());
        let groups = self.groups(&version, &preferred).await;
        let outcome = self.spread(&version, groups, &holders, &Meter::default()).await;
        let has_news = outcome.holders != holders;
        self.record(&version, outcome, &holders);

        // A later version may have been published meanwhile.
        if has_news {
            self.changed.notify_one();
        }
    }

    /// Notes the outcome for a signed version. The keepers in `unasked` had it before.
    fn record(&self, version: &Version, outcome: Outcome, unasked: &BTreeSet<NodeId>) {
        let Some(reference) = &version.reference else { return };
        let now = self.mono();
        let held = Held::of(reference, now);
        let is_withdrawn = reference.is_withdrawn();
        self.copies.with(&version.name, |it| {
            // The upkeep of an earlier version must not hide the copies of a later one.
            let is_later = |other: &Held| other.sequence > held.sequence;
            if it.keepers.values().flatten().any(is_later) {
                return;
            }

            // A keeper that was not asked keeps the time of its last confirmation.
            let mut before = std::mem::take(&mut it.keepers);
            it.keepers.extend(outcome.lacking.into_iter().map(|id| (id, None)));
            for id in outcome.holders {
                let state = if unasked.contains(&id) {
                    before.remove(&id).flatten()
                } else {
                    Some(held.clone())
                };
                it.keepers.insert(id, state);
            }

            // A keeper that holds only the record has all there is of a plain value.
            let is_needless = |error: &ApiError| {
                version.content.is_none()
                    && (error.code == Code::NoSuchService || error.code.denies_access())
            };
            let problem =
                outcome.failure.or(outcome.setback).filter(|it| !is_withdrawn && !is_needless(it));
            it.problem = problem.map(|error| (held.value.clone(), version.keepers.clone(), error));
            it.tried = now;
        });
    }

    fn unsigned(&self, name: &str, content: Option<ContentId>, keepers: &Keepers) -> Version {
        Version {
            owner: self.me,
            name: name.to_owned(),
            content,
            reference: None,
            keepers: keepers.clone(),
        }
    }

    /// Works like [`Self::signed`] for many, and sorts them with the newest first.
    fn all_signed(&self, views: &[ReferenceView]) -> Vec<Version> {
        let mut all: Vec<_> = views.iter().filter_map(|it| self.signed(it)).collect();
        all.sort_by_cached_key(|it| Reverse(it.reference.as_ref().map(|it| it.record.sequence)));
        all
    }

    /// Returns the latest version of one of this agent's references, if it has keepers.
    fn signed(&self, view: &ReferenceView) -> Option<Version> {
        let ReferenceKey::Bound { name, .. } = &view.key else { return None };
        let reference = view.reference.clone().filter(|_| view.own)?;
        // An earlier version stored the keepers only in the core, as node IDs.
        let names = || view.keepers.iter().map(|(id, _)| id.to_string()).collect();
        let keepers = self
            .keepers_of(name.as_str())
            .unwrap_or_else(|| Keepers { names: names(), ..Keepers::default() });
        let is_over = (view.is_resting
            && view.is_withdrawn()
            && self.copies.forget_once_told(name.as_str(), &reference))
            || (!view.is_lasting() && reference.record.ends() <= self.dialer.agent.now().wall);
        let is_due = !keepers.names.is_empty() && !is_over;
        let version = self.unsigned(name.as_str(), content_of(&reference), &keepers);
        is_due.then_some(Version { reference: Some(reference), ..version })
    }
}

fn value_of(version: &Version) -> String {
    version.reference.as_ref().map_or_default(|it| it.record.value_text())
}
