//! Gets an owner's references from its keepers: for a reader while the owner is away, and for the
//! owner itself after it has moved with only its key.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use homing_control::agent::blocking;
use homing_core::Command;
use homing_core::io::{ReferenceCommand, ReferenceKey};
use homing_core::references::limits::OWN_MAX;
use homing_retry::CallLimit;
use homing_streams::streams::Stream;
use homing_types::backoff::Backoff;
use homing_types::{ContentId, NodeId, Reference, ReferenceName};
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::list::Keepers;
use super::spread::Version;
use super::state::Held;
use super::value::content_of;
use super::wire::{NO_CONTENT, Recalled};
use crate::content::holdings::Subject;
use crate::content::limits::{IDLE_TIMEOUT, RECALL_TIMEOUT, RESTING_PAUSE, RETRY};
use crate::content::meter::Meter;
use crate::content::role::{Content, service};
use crate::content::store::versions::{Book, Entry, Group, Label};
use crate::content::wire::{Request, read_frame, write_frame};

/// The records that go to the core at once, so that they share a write to the disk.
const OFFERED_MAX: usize = 16;
/// The time for a keeper's whole list, which can have megabytes.
const LISTING_TIME_MAX: Duration = Duration::from_secs(600);
/// The pauses between an owner's searches for keepers that were away.
const RECOVERY_PAUSE: Backoff = Backoff::new(RETRY.first, Duration::from_secs(3_600));

/// What has come of asking an owner's running keepers.
#[derive(Debug, Default)]
pub struct Recall {
    /// For each name, a version that one of them has whole.
    pub stored: BTreeMap<String, ContentId>,
    /// The names that they have, each with the keepers of its latest version.
    pub(super) lists: BTreeMap<String, Option<Keepers>>,
    pub(super) answered: Vec<NodeId>,
    pub(super) silent: Vec<NodeId>,
}

/// One line of a keeper's list.
struct Listed {
    keeper: NodeId,
    name: String,
    reference: Option<Reference>,
    keepers: Option<Keepers>,
    stored: Option<ContentId>,
}

impl Content {
    /// Passes what an owner's keepers have under one name, or under all, to the core. Returns `None`
    /// if no tracker has answered.
    pub async fn recall(self: &Arc<Self>, owner: NodeId, name: Option<&str>) -> Option<Recall> {
        let keepers = self.holders_of(Subject::KeeperOf(owner)).await?;
        Some(self.recall_from(keepers, owner, name).await)
    }

    /// Works like [`Self::recall`], with keepers that no tracker needs to list.
    pub async fn recall_from(
        self: &Arc<Self>,
        keepers: Vec<NodeId>,
        owner: NodeId,
        name: Option<&str>,
    ) -> Recall {
        // A keeper that has sent its whole list lately is not asked for it again.
        let (asked, is_recovery) = (self.mono(), owner == self.me && name.is_none());
        let has_list = |keeper: &NodeId| {
            let sent = self.recovery.lock().lists.get(keeper).copied();
            is_recovery && sent.is_some_and(|at| asked.since(at) < RESTING_PAUSE)
        };
        let (answered, keepers): (Vec<_>, Vec<_>) = keepers.into_iter().partition(has_list);
        let mut recall = Recall { answered, ..Recall::default() };

        let answers = join_all(keepers.iter().map(|it| self.ask_keeper(*it, owner, name))).await;
        let (mut lines, mut fresh) = (Vec::<Listed>::new(), Vec::new());
        for (keeper, answer) in keepers.into_iter().zip(answers) {
            if answer.is_some() { &mut fresh } else { &mut recall.silent }.push(keeper);
            lines.extend(answer.into_iter().flatten());
        }

        // The core renews a reference that it recovers, so the latest has to come first.
        lines.sort_by(|a, b| match (&a.reference, &b.reference) {
            (Some(a), Some(b)) => b.precedence(a),
            (a, b) => a.is_none().cmp(&b.is_none()),
        });
        for batch in lines.chunks(OFFERED_MAX) {
            let mut offers = Vec::new();
            for line in batch {
                let Some(reference) = line.reference.clone() else { continue };
                let offer = Command::Reference(ReferenceCommand::Offer(Box::new(reference)));
                offers.push(self.dialer.agent.raw_command(offer));
            }
            join_all(offers).await;
        }

        for line in &lines {
            recall.lists.entry(line.name.clone()).or_insert_with(|| line.keepers.clone());
            if let Some(cid) = line.stored {
                recall.stored.entry(line.name.clone()).or_insert(cid);
            }
        }

        if owner == self.me && !lines.is_empty() {
            self.take_back(lines).await;
        }

        if is_recovery {
            self.copies.discount(asked, |keeper| fresh.contains(keeper));
            let mut recovery = self.recovery.lock();
            recovery.lists.extend(fresh.iter().map(|keeper| (*keeper, asked)));
            recovery.is_done |= recall.silent.is_empty();
        }

        recall.answered.extend(fresh);
        recall
    }

    /// Learns from the keepers' lists who keeps this agent's references, and who has a copy.
    async fn take_back(self: &Arc<Self>, lines: Vec<Listed>) {
        let mut lists = BTreeMap::new();
        for Listed { keeper, name, reference: theirs, keepers, stored } in lines {
            let keepers = keepers.filter(|it| it.check().is_ok());
            lists.entry(Label::Own(name.clone())).or_insert_with(|| keepers.clone());

            match (self.known(self.me, &name).await, theirs, keepers) {
                // The core refuses a record that a stolen key has signed.
                (None, ..) => {
                    self.recovery.lock().disowned.insert(name);
                }
                // This keeper has missed the withdrawal.
                (Some(ours), Some(theirs), keepers)
                    if ours.is_withdrawn() && !theirs.is_withdrawn() =>
                {
                    let (reference, keepers) = (Some(ours), keepers.unwrap_or_default());
                    let version =
                        Version { owner: self.me, name, content: None, reference, keepers };
                    let _ = self.hand_over(&version, keeper, &Meter::default()).await;
                }
                // This keeper has the latest version, so its copy counts.
                (Some(ours), Some(theirs), Some(_))
                    if ours.record.sequence == theirs.record.sequence
                        && stored == content_of(&ours) =>
                {
                    let held = Held::of(&theirs, self.mono());
                    self.copies.with(&name, |it| it.keepers.insert(keeper, Some(held)));
                }
                _ => {}
            }
        }

        // A list of keepers that this host already has wins over theirs.
        let restore = move |book: &mut Book| {
            for (label, keepers) in lists {
                let entry = book.entry(&label);
                entry.keepers = entry.keepers.take().or(keepers);
            }
        };
        let _ = self.with_store(move |store| store.edit_book(restore)).await;
        self.changed.notify_one();
    }

    /// Gets one of this agent's references back from its keepers, unless they have been asked.
    pub async fn recover(self: &Arc<Self>, name: &str) {
        let is_done = self.recovery.lock().is_done;
        let has_entry =
            self.store.read_book(|book| book.get(&Label::Own(name.to_owned())).is_some());
        let has_content = self.known(self.me, name).await.as_ref().and_then(content_of).is_some();
        if !is_done || (has_content && !has_entry) {
            self.recall(self.me, Some(name)).await;
        }
    }

    /// Asks each of this agent's keepers for its list after a start, and daily from then on.
    pub(crate) async fn keep_recovering(self: Arc<Self>) {
        let mut pause = RECOVERY_PAUSE.first;
        loop {
            sleep(pause).await;
            pause = RECOVERY_PAUSE.after(pause);
            if self.has_fleet().await {
                self.recall(self.me, None).await;
            }
        }
    }

    pub(super) async fn known(&self, owner: NodeId, name: &str) -> Option<Reference> {
        let key = ReferenceKey::Bound { owner, name: name.parse().ok()? };
        self.dialer.agent.query(move |agent| agent.known_reference(&key)).await.ok()?
    }

    async fn ask_keeper(
        &self,
        keeper: NodeId,
        owner: NodeId,
        name: Option<&str>,
    ) -> Option<Vec<Listed>> {
        let limit = CallLimit { timeout: RECALL_TIMEOUT, extensible: false };
        let mut stream = self.dialer.try_connect(keeper, &service(), limit).await.ok()?;
        stream.annotate(|call| call.method = Some("list".to_owned()));

        // The keeper decides how much it sends and how slowly, so both are limited.
        let patience = if name.is_some() { RECALL_TIMEOUT } else { LISTING_TIME_MAX };
        let name = name.map(str::to_owned);
        let request = Request { recall: Some(owner), name, ..Request::last_group(NO_CONTENT) };
        let exchange = async {
            write_frame(&mut stream, &request).await.ok()?;
            stream.shutdown().await.ok()?;
            let mut all = Vec::new();
            while all.len() < OWN_MAX
                && let Some(frame) =
                    timeout(IDLE_TIMEOUT, read_frame(&mut stream)).await.ok()?.ok()?
            {
                all.push(Recalled::parse(&frame)?);
            }
            Some(all)
        };
        let all = timeout(patience, exchange).await.ok()??;

        // A keeper's word is not enough for a record: it must be signed, and be this owner's. A
        // long list has many signatures, so they are checked on a blocking thread.
        let now = self.dialer.agent.now();
        let verify = move |it: Recalled| {
            let reference = Reference::verify_expired(&it.reference, now).ok();
            let name = match &reference {
                Some(reference) => reference.owner().filter(|(id, _)| *id == owner)?.1.to_string(),
                None => it.name?.parse::<ReferenceName>().ok()?.to_string(),
            };
            Some(Listed { keeper, name, reference, keepers: it.keepers, stored: it.stored })
        };
        blocking(move || all.into_iter().filter_map(verify).collect::<Vec<_>>()).await.ok()
    }

    /// Lists the references that this agent keeps for an owner, or the one with the `wanted` name.
    pub(crate) async fn answer_recall(
        self: &Arc<Self>,
        stream: &mut Stream,
        owner: NodeId,
        wanted: Option<String>,
    ) -> io::Result<()> {
        let line = |entry: &Entry| match &entry.label {
            Label::Kept(_, name) => Some((name.clone(), Some(entry.clone()))),
            _ => None,
        };
        let lines: Vec<_> = self.store.read_book(|book| match wanted {
            // A withdrawal has no entry, and must win over a keeper that has missed it.
            Some(name) => vec![(name.clone(), book.get(&Label::Kept(Some(owner), name)).cloned())],
            None => book.entries(Group::For(Some(owner))).filter_map(line).collect(),
        });

        for (name, entry) in lines {
            let reference = self.known(owner, &name).await;
            let current = entry.as_ref().and_then(|it| it.current);
            if reference.is_none() && current.is_none() {
                continue;
            }

            let versions = entry.as_ref().map_or(&[][..], |it| &it.versions[..]);
            let recalled = Recalled {
                name: reference.is_none().then_some(name),
                reference: reference.map_or_default(|it| it.to_bytes()).into(),
                stored: current.filter(|it| versions.contains(it)).or(versions.last().copied()),
                keepers: entry.and_then(|it| it.keepers),
            };
            timeout(IDLE_TIMEOUT, write_frame(stream, &recalled)).await??;
        }

        stream.finish(IDLE_TIMEOUT).await
    }
}
