//! Gets an owner's references from its keepers: for a reader while the owner is away, and for the
//! owner itself after it has moved with only its key.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use homing_base::backoff::Backoff;
use homing_base::{ContentId, NodeId, Reference};
use homing_core::Command;
use homing_core::io::{ReferenceCommand, ReferenceKey};
use homing_core::references::limits::OWN_MAX;
use homing_retry::CallLimit;
use homing_streams::streams::Stream;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::wire::{NO_CONTENT, Recalled};
use crate::content::holdings::Subject;
use crate::content::limits::{IDLE_TIMEOUT, RECALL_TIMEOUT, RETRY};
use crate::content::role::{Content, service};
use crate::content::store::versions::{Book, Label};
use crate::content::wire::{Request, read_frame, write_frame};

/// The pauses between an owner's searches for keepers that were away.
const RECOVERY_PAUSE: Backoff = Backoff::new(RETRY.first, Duration::from_secs(3_600));

impl Content {
    /// Passes what an owner's keepers have to the core. Returns, for each name, a version that one of
    /// them has whole; or `None` if no tracker has answered.
    pub async fn recall(self: &Arc<Self>, owner: NodeId) -> Option<BTreeMap<String, ContentId>> {
        let keepers = self.holders_of(Subject::KeeperOf(owner)).await?;
        let ask = |keeper| timeout(RECALL_TIMEOUT, self.ask_keeper(keeper, owner));
        let answers = join_all(keepers.into_iter().map(ask)).await;
        let now = self.dialer.agent.now();
        let verify = |it: Recalled| Some((Reference::verify_expired(&it.reference, now).ok()?, it));
        let recalled = answers.into_iter().flatten().flatten().flatten();
        let mut recalled: Vec<_> = recalled.filter_map(verify).collect();
        // The core renews a reference that it recovers, so the latest has to come first.
        recalled.sort_by(|(a, _), (b, _)| b.precedence(a));
        let mut stored = BTreeMap::new();
        for (reference, it) in recalled {
            let Some((_, name)) = reference.owner().filter(|(id, _)| *id == owner) else {
                continue;
            };
            let name = name.to_string();
            let offer = Command::Reference(ReferenceCommand::Offer(Box::new(reference)));
            let _ = self.dialer.agent.raw_command(offer).await;
            if let Some(cid) = it.stored {
                stored.entry(name.clone()).or_insert(cid);
            }
            if owner == self.me {
                self.has_recalled.store(true, Ordering::Relaxed);
                let keepers =
                    it.keepers.filter(|it| it.check().is_ok() && self.keepers_of(&name).is_none());
                if let Some(keepers) = keepers {
                    let label = Label::Own(name);
                    let restore = move |book: &mut Book| {
                        book.entry(&label).keepers.get_or_insert(keepers);
                    };
                    let _ = self.with_store(move |store| store.edit_book(restore)).await;
                    self.changed.notify_one();
                }
            }
        }
        Some(stored)
    }

    /// Gets this agent's own references back, unless a keeper has answered in this run.
    pub async fn recover(self: &Arc<Self>) {
        if !self.has_recalled.load(Ordering::Relaxed) {
            self.recall(self.me).await;
        }
    }

    /// Looks for this agent's keepers after a start, until one has answered.
    pub(crate) async fn keep_recovering(self: Arc<Self>) {
        let mut pause = RECOVERY_PAUSE.first;
        while !self.has_recalled.load(Ordering::Relaxed) {
            sleep(pause).await;
            pause = RECOVERY_PAUSE.after(pause);
            if self.has_fleet().await {
                self.recover().await;
            }
        }
    }

    async fn ask_keeper(&self, keeper: NodeId, owner: NodeId) -> Option<Vec<Recalled>> {
        let limit = CallLimit { timeout: RECALL_TIMEOUT, extensible: false };
        let mut stream = self.dialer.try_connect(keeper, &service(), limit).await.ok()?;
        let request = Request { recall: Some(owner), ..Request::last_group(NO_CONTENT) };
        write_frame(&mut stream, &request).await.ok()?;
        stream.shutdown().await.ok()?;
        let mut all = Vec::new();
        while all.len() < OWN_MAX
            && let Some(frame) = read_frame(&mut stream).await.ok()?
        {
            all.push(Recalled::parse(&frame)?);
        }
        Some(all)
    }

    /// Lists the references that this agent keeps for an owner.
    pub(crate) async fn answer_recall(
        self: &Arc<Self>,
        stream: &mut Stream,
        owner: NodeId,
    ) -> io::Result<()> {
        for entry in self.store.read_book(|book| book.entries.clone()) {
            let Label::Kept(Some(kept_for), name) = entry.label else { continue };
            let Some(name) = name.parse().ok().filter(|_| kept_for == owner) else { continue };
            let key = ReferenceKey::Bound { owner, name };
            let known = self.dialer.agent.query(move |agent| agent.known_reference(&key)).await;
            let Ok(Some(reference)) = known else { continue };
            let stored = entry.current.or(entry.versions.last().copied());
            let recalled =
                Recalled { reference: reference.to_bytes().into(), keepers: entry.keepers, stored };
            timeout(IDLE_TIMEOUT, write_frame(stream, &recalled)).await??;
        }
        stream.finish(IDLE_TIMEOUT).await
    }
}
