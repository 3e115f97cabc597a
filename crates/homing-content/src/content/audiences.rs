//! Keeps the holders of copies up to date on who may get a publisher's content.
//!
//! A holder asks a running publisher before it serves, and a publisher tells its holders of each
//! change. Both are needed: a policy may allow only one direction, and the publisher may stop.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::StreamExt;
use homing_api::ApiError;
use homing_core::Agent;
use homing_core::io::{Audience, PeerRef};
use homing_retry::CallLimit;
use homing_streams::streams::Stream;
use homing_types::{Mono, NodeId};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::time::{sleep, timeout};

use super::keepers::wire::NO_CONTENT;
use super::limits::{
    AUDIENCE_REST_MAX, AUDIENCE_REST_MIN, AUDIENCE_TIMEOUT, AUDIENCE_WAIT, HOLDERS_MAX,
    IDLE_TIMEOUT, POLL_PAUSE, TOLD_MAX,
};
use super::role::{Content, service};
use super::wire::{NOT_HERE, Reply, Request, read_frame, write_frame};

/// What has been told and asked in this run.
#[derive(Default)]
pub(super) struct Audiences {
    own: tokio::sync::Mutex<Option<Audience>>,
    /// The holders of this agent's content, with the audience that each has got, and when.
    told: Mutex<BTreeMap<NodeId, (Option<Audience>, Mono)>>,
    /// When each publisher may be asked again. It is locked while that one is being asked.
    asked: Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<Mono>>>>,
}

impl Content {
    async fn own_audience(&self) -> Result<Audience, ApiError> {
        let mut own = self.audiences.own.lock().await;
        let (now, last) = (self.dialer.agent.now(), own.clone());
        let latest =
            self.dialer.agent.query(move |it| Audience::of(it, now, last.as_ref())).await?;
        Ok(own.insert(latest).clone())
    }

    /// Returns this agent's audience for a holder, which is then told of changes.
    pub(super) async fn audience_for(&self, holder: NodeId) -> Result<Audience, ApiError> {
        let audience = self.own_audience().await?;
        let mut told = self.audiences.told.lock();
        told.insert(holder, (Some(audience.clone()), self.mono()));
        if told.len() > TOLD_MAX {
            let oldest = told.iter().min_by_key(|(_, (_, at))| *at).map(|(id, _)| *id);
            told.retain(|id, _| Some(*id) != oldest);
        }
        Ok(audience)
    }

    /// Has the running keepers told, if they may have missed a change.
    pub(super) fn tell_keepers(&self) {
        let keepers = self.copies.holders();
        let mut told = self.audiences.told.lock();
        for keeper in keepers {
            told.entry(keeper).or_insert_with(|| {
                self.dialer.streams.access_changed.notify_one();
                (None, self.mono())
            });
        }
    }

    /// Tells the holders of each change, until the node stops.
    pub(super) async fn keep_telling(self: Arc<Self>) {
        loop {
            self.dialer.streams.access_changed.notified().await;
            if !self.audiences.told.lock().is_empty()
                && let Ok(own) = self.own_audience().await
            {
                let behind = self.take_behind(&own);
                let role = self.clone();
                let tell = move |holder: NodeId| role.clone().swap_audiences(holder);
                let all = futures_util::stream::iter(behind);
                self.dialer.agent.spawn(all.for_each_concurrent(HOLDERS_MAX, tell));
                sleep(POLL_PAUSE).await;
            }
        }
    }

    /// Removes the holders that lack an audience from those that are told, the latest first.
    fn take_behind(&self, own: &Audience) -> Vec<NodeId> {
        let mut told = self.audiences.told.lock();
        let mut behind: Vec<_> = told.extract_if(.., |_, it| it.0.as_ref() != Some(own)).collect();
        behind.sort_by_key(|(_, (_, at))| std::cmp::Reverse(*at));
        behind.into_iter().map(|(holder, _)| holder).collect()
    }

    /// Asks the fleet for a publisher's tags, and the publisher for its audience. Returns whether
    /// that has ended in time, with or without an answer.
    pub(super) async fn ask_publisher(self: &Arc<Self>, publisher: NodeId) -> bool {
        let now = self.mono();
        let turn = {
            let mut asked = self.audiences.asked.lock();
            asked.retain(|_, it| {
                Arc::strong_count(it) > 1 || it.try_lock().is_ok_and(|due| *due > now)
            });
            asked.entry(publisher).or_default().clone()
        };
        if let Ok(mut due) = turn.clone().try_lock_owned()
            && *due <= now
        {
            let role = self.clone();
            self.dialer.agent.spawn(async move {
                let member = PeerRef::NodeId(publisher);
                let _ = timeout(AUDIENCE_TIMEOUT, role.dialer.agent.ask_fleets(&member)).await;
                role.clone().swap_audiences(publisher).await;
                // A publisher that is slow or gone holds up only a tenth of the time.
                let rest = role.mono().since(now) * 10;
                *due = role.mono().after(rest.clamp(AUDIENCE_REST_MIN, AUDIENCE_REST_MAX));
            });
        }
        timeout(AUDIENCE_WAIT, turn.lock()).await.is_ok()
    }

    async fn swap_audiences(self: Arc<Self>, peer: NodeId) {
        let swapped = timeout(2 * AUDIENCE_TIMEOUT, Box::pin(self.try_swap(peer))).await;
        if !matches!(swapped, Ok(Some(()))) {
            self.audiences.told.lock().remove(&peer);
        }
    }

    async fn try_swap(&self, peer: NodeId) -> Option<()> {
        let now = self.dialer.agent.now();
        // A call that is bound to be denied would show in both call logs.
        let may_call = move |it: &Agent| it.access(now, peer).outgoing(&service()).is_permitted();
        self.dialer.agent.query(may_call).await.ok().filter(|it| *it)?;
        let limit = CallLimit { timeout: AUDIENCE_TIMEOUT, extensible: false };
        let mut stream = self.dialer.try_connect(peer, &service(), limit).await.ok()?;
        stream.annotate(|call| call.method = Some("audience".to_owned()));
        let audience = Some(self.audience_for(peer).await.ok()?.bytes().to_vec().into());
        let request = Request { audience, ..Request::last_group(NO_CONTENT) };
        write_frame(&mut stream, &request).await.ok()?;
        stream.shutdown().await.ok()?;
        let reply = Reply::decode(&read_frame(&mut stream).await.ok()??).ok()?;
        if let Some(theirs) = reply.audience {
            self.take_audience(peer, &theirs).await?;
        }
        read_frame(&mut stream).await.ok().map(drop)
    }

    /// Stores a peer's audience, if it bears on anything here.
    async fn take_audience(&self, peer: NodeId, bytes: &[u8]) -> Option<()> {
        let audience = Audience::verify(bytes).filter(|it| it.publisher() == peer)?;
        self.presume_origins().await;
        self.with_store(move |store| store.update_audience(&audience)).await.ok()
    }

    /// Takes a peer's audience, and answers with this agent's.
    pub(super) async fn answer_swap(&self, stream: &mut Stream, theirs: &[u8]) -> io::Result<()> {
        stream.annotate(|call| call.method = Some("audience".to_owned()));
        let peer = stream.peer();
        let taken = self.take_audience(peer, theirs).await;
        taken.ok_or_else(|| io::Error::other("the audience was not stored"))?;
        let own = self.audience_for(peer).await.map_err(io::Error::other)?;
        let reply = Reply { audience: Some(own.bytes().to_vec().into()), ..Reply::no(NOT_HERE) };
        write_frame(stream, &reply).await?;
        timeout(IDLE_TIMEOUT, read_frame(stream)).await??;
        stream.finish(IDLE_TIMEOUT).await
    }
}
