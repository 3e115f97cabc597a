//! Finds the holders of a download and asks them, several at once if much is missing.

use std::sync::Arc;
use std::time::Duration;

use bao_tree::io::BaoContentItem;
use futures_util::future::{Fuse, FusedFuture};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use homing_api::ApiError;
use homing_streams::dialer::Callee;
use homing_streams::streams::Stream;
use homing_types::{ContentId, Name, NodeId};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::sleep;
use tracing::warn;

use super::batch::Batch;
use super::failure;
use super::receive::{Answers, Channel, FetchError};
use super::sources::{Reason, Sources};
use crate::content::download::{FetchSpec, Tally};
use crate::content::folder::manifest::Blob;
use crate::content::holdings::Subject;
use crate::content::limits::{
    CONNECT_TIMEOUT, HEDGE_AFTER, PARALLEL_BYTES_MIN, REQUESTS_MAX, SEARCH_PAUSE, SEARCH_PAUSE_MAX,
    SHARE_GROUPS_MIN, SHARE_PATIENCE, SOURCES_MAX,
};
use crate::content::role::{Content, service};
use crate::content::tree::last_group;
use crate::content::wire::{Reply, Request, Source};

/// How often a download looks whether another holder is due.
const TICK: Duration = Duration::from_millis(100);

/// A size, the peer that has proven it, and the proof.
type Proof = (u64, NodeId, Vec<BaoContentItem>);

/// The holders of one download.
pub(super) struct Holders<'a> {
    role: &'a Arc<Content>,
    wanted: &'a FetchSpec,
    tally: Arc<Mutex<Tally>>,
    lent: Option<&'a tokio::sync::Mutex<Stream>>,
    /// Looked for only once something is missing.
    sources: OnceCell<Mutex<Sources>>,
    /// Whether a tracker has answered, so that other readers can be found too.
    has_tracker: Mutex<bool>,
    /// The publisher that the first holder has named.
    source: OnceCell<Source>,
}

impl<'a> Holders<'a> {
    pub(super) fn new(
        role: &'a Arc<Content>,
        wanted: &'a FetchSpec,
        tally: Arc<Mutex<Tally>>,
        lent: Option<&'a tokio::sync::Mutex<Stream>>,
    ) -> Self {
        Self {
            role,
            wanted,
            tally,
            lent,
            sources: OnceCell::new(),
            has_tracker: Mutex::default(),
            source: OnceCell::new(),
        }
    }

    pub(super) fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    /// Returns the publisher, on the word of a holder that has proven the size.
    pub(super) async fn source(&self) -> Result<Source, ApiError> {
        if !self.source.initialized() {
            self.prove_size().await?;
        }
        Ok(self.source.get().expect("it comes with the proof of the size").clone())
    }

    /// Has a holder show that its folder has these files, by the last group of each.
    pub(super) async fn prove_possession(&self, blobs: &[Blob]) -> Result<(), ApiError> {
        for some in blobs.chunks(REQUESTS_MAX) {
            let ask = |holder: String| async move { self.sample(&holder, some.to_vec()).await };
            self.drive(false, &ask).await?;
        }
        Ok(())
    }

    async fn sample(&self, holder: &str, blobs: Vec<Blob>) -> Result<(), FetchError> {
        let requests: Vec<_> = blobs.iter().map(|it| Request::last_group(it.cid)).collect();
        let read = move |answers: &mut Answers, _| {
            for blob in blobs {
                answers.size()?;
                answers.groups(blob, &last_group(blob.size), |_| Ok(true))?;
            }
            answers.end()
        };
        self.exchange(self.connect(holder).await?, requests, read).await
    }

    /// Gets the last group of the content, which proves its size.
    pub(super) async fn prove_size(&self) -> Result<Proof, ApiError> {
        self.prove(self.wanted.cid, None).await
    }

    /// Gets one group of some content with its proof, by default the last.
    pub(super) async fn prove(
        &self,
        cid: ContentId,
        group: Option<u64>,
    ) -> Result<Proof, ApiError> {
        let ask = |holder: String| async move {
            let channel = self.connect(&holder).await?;
            self.probe(channel, cid, group, None).await
        };
        self.drive(false, &ask).await
    }

    /// Gets everything that a batch lacks.
    pub(super) async fn complete(&self, batch: &Arc<Batch>) -> Result<(), ApiError> {
        if batch.plan.lock().is_complete() {
            return Ok(());
        }
        let is_large = batch.missing_bytes >= PARALLEL_BYTES_MIN;
        let ask = |holder: String| async move { self.take_shares(&holder, batch, is_large).await };
        self.drive(is_large, &ask).await
    }

    /// Runs `ask` for one holder after another, or for several, until it succeeds for any.
    async fn drive<T, F: Future<Output = Result<T, FetchError>>>(
        &self,
        is_large: bool,
        ask: &(impl Fn(String) -> F + Sync),
    ) -> Result<T, ApiError> {
        // A lent stream has only one holder behind it.
        if self.lent.is_some() {
            return ask(String::new()).await.map_err(failure::of_lender);
        }

        let sources = self.sources.get_or_try_init(|| self.first_sources()).await?;
        let mut running = FuturesUnordered::new();
        let mut search = std::pin::pin!(Fuse::terminated());
        let began = self.role.mono();
        let mut next_search = began.after(SEARCH_PAUSE);
        let mut fetched = self.fetched();
        let mut last_news = began;

        loop {
            let now = self.role.mono();
            if self.fetched() > fetched {
                fetched = self.fetched();
                last_news = now;
                sources.lock().on_progress(now);
            }

            // A holder that has gone must not hold the others up until its call times out.
            let is_stuck = now.since(last_news) >= HEDGE_AFTER;
            let width = if is_large || is_stuck { SOURCES_MAX } else { 1 };
            while running.len() < width {
                let Some(holder) = sources.lock().next(now, is_large) else { break };
                self.role.counts.asked.add(1);
                running.push(ask(holder.clone()).map(|outcome| (holder, outcome)));
            }

            if running.is_empty() && sources.lock().is_hopeless(now, |it| self.has_served(it)) {
                let misses = sources.lock().misses();
                return Err(failure::of_all(self.role, self.wanted, fetched, misses).await);
            }

            // Other readers become holders meanwhile. The longer a download takes, the less often
            // the trackers are asked for them.
            if running.len() < SOURCES_MAX && search.is_terminated() && now >= next_search {
                next_search =
                    now.after((now.since(began) / 16).clamp(SEARCH_PAUSE, SEARCH_PAUSE_MAX));
                search.set(self.listed().fuse());
            }

            tokio::select! {
                Some((holder, outcome)) = running.next() => match outcome {
                    Ok(done) => {
                        sources.lock().on_success(self.role.mono(), &holder);
                        return Ok(done);
                    }
                    Err(FetchError::Fatal(error)) => return Err(error),
                    Err(miss) => sources.lock().on_miss(self.role.mono(), &holder, miss),
                },
                listed = &mut search, if !search.is_terminated() => {
                    for (holder, reason) in listed.into_iter().flatten() {
                        sources.lock().add(now, holder.to_string(), reason);
                    }
                }
                () = sleep(TICK) => {}
            }
        }
    }

    /// Lists the candidates in the order for a small download.
    async fn first_sources(&self) -> Result<Mutex<Sources>, ApiError> {
        let agent = &self.role.dialer.agent;
        let (listed, untracked) = match self.listed().await {
            // A keeper of thousands of references announces only the newest.
            Some(listed) if listed.is_empty() => {
                let owner = self.wanted.publisher.map_or(self.role.me, |(id, _)| id);
                (listed, self.role.holders_of(Subject::KeeperOf(owner)).await.unwrap_or_default())
            }
            Some(listed) => (listed, Vec::new()),
            // No relay says who holds what, so any member may be a keeper.
            None => (Vec::new(), self.role.running_members().await),
        };

        // Among the trusted peers, a linked one costs no dial, and one that was seen lately is the
        // likeliest to run.
        let now = agent.now();
        let mut peers = agent.query(move |agent| agent.peers(now)).await?;
        peers.retain(|peer| peer.trust.relation.is_trusted());
        peers.sort_by_key(|peer| (peer.links.is_empty(), std::cmp::Reverse(peer.last_seen)));

        // The holders that the request names come first.
        let mut sources = Sources::new(now.mono);
        for text in &self.wanted.from {
            let holder = match self.role.present_holder(text).await {
                Some(id) => id.to_string(),
                None => {
                    let is_it =
                        |label: &Option<Name>| label.as_ref().is_some_and(|it| it.as_str() == text);
                    let known = peers.iter().find(|peer| is_it(&peer.alias) || is_it(&peer.name));
                    known.map_or(text.clone(), |peer| peer.node_id.to_string())
                }
            };
            sources.add(now.mono, holder, Reason::Named);
        }

        // A publisher that has not answered may be away, so it comes after the listed holders.
        let publisher = |has_answered| {
            let matching = self.wanted.publisher.filter(|(_, it)| *it == has_answered);
            matching.map(|(id, _)| (id, Reason::Publisher))
        };
        let known = untracked.into_iter().chain(peers.iter().map(|peer| peer.node_id));
        let others = publisher(true).into_iter().chain(listed).chain(publisher(false));
        for (id, reason) in others.chain(known.map(|id| (id, Reason::Known))) {
            sources.add(now.mono, id.to_string(), reason);
        }

        Ok(Mutex::new(sources))
    }

    /// Asks the trackers. Without a reference, the earliest holder counts as the publisher.
    async fn listed(&self) -> Option<Vec<(NodeId, Reason)>> {
        let listed = self.role.holders_of(Subject::Content(self.wanted.cid)).await?;
        *self.has_tracker.lock() |= !listed.is_empty();
        let publisher = self.wanted.publisher.map(|(id, _)| id).or(listed.last().copied());
        let reason = |id| if Some(id) == publisher { Reason::Publisher } else { Reason::Listed };
        Some(listed.into_iter().map(|id| (id, reason(id))).collect())
    }

    /// Gets groups from one holder until nothing is missing.
    async fn take_shares(
        &self,
        holder: &str,
        batch: &Arc<Batch>,
        is_large: bool,
    ) -> Result<(), FetchError> {
        // A reader that can find other readers lets a holder make it wait for them.
        let crowd = (is_large && *self.has_tracker.lock()).then_some(self.wanted.cid);
        let mut channel = Some(self.connect(holder).await?);

        // Work is taken from another holder only for one that is known to serve.
        if batch.plan.lock().is_shared()
            && let Some(channel) = channel.take()
        {
            self.probe(channel, batch.sample().cid, None, crowd).await?;
        }

        let mut groups_min = SHARE_GROUPS_MIN;
        while !batch.plan.lock().is_complete() {
            // If no share is worth taking, the other holders get time to finish. After that, even a
            // single group is taken from them.
            let Some((share, ranges)) = batch.plan.lock().assign(groups_min) else {
                sleep(SHARE_PATIENCE).await;
                groups_min = 1;
                continue;
            };

            let wants = batch.wants(&ranges);
            let requests: Vec<_> = wants
                .iter()
                .map(|it| Request { crowd, ..Request::new(it.blob.cid, &it.groups) })
                .collect();
            let came = async {
                let channel = match channel.take() {
                    Some(channel) => channel,
                    None => self.connect(holder).await?,
                };
                let batch = batch.clone();
                let store = move |answers: &mut Answers, peer| {
                    batch.store_answers(answers, peer, share, &wants)
                };
                self.exchange(channel, requests, store).await
            };

            // The share is released after a failure too, so that another holder can take it.
            let came = came.await;
            batch.plan.lock().release(share);
            came?;
        }
        Ok(())
    }

    async fn probe(
        &self,
        channel: Channel<'_>,
        cid: ContentId,
        group: Option<u64>,
        crowd: Option<ContentId>,
    ) -> Result<Proof, FetchError> {
        let range = group.map(|group| [(group, group + 1)]);
        let request = range.map_or_else(|| Request::last_group(cid), |it| Request::new(cid, &it));
        let read = move |answers: &mut Answers, peer| {
            let (size, reply) = answers.head()?;
            let mut items = Vec::new();
            answers.groups(Blob { cid, size }, &range.unwrap_or(last_group(size)), |item| {
                items.extend(item);
                Ok(true)
            })?;
            answers.end().map(|()| ((size, peer, items), reply))
        };
        let (proof, reply): (Proof, Reply) =
            self.exchange(channel, vec![Request { crowd, ..request }], read).await?;
        if cid == self.wanted.cid && group.is_none() {
            let invalid = || FetchError::Invalid("sent no valid publisher or audience".into());
            let _ = self.source.set(reply.source().ok_or_else(invalid)?);
        }
        Ok(proof)
    }

    async fn exchange<T: Send + 'static>(
        &self,
        channel: Channel<'_>,
        mut requests: Vec<Request>,
        read: impl FnOnce(&mut Answers, NodeId) -> Result<T, FetchError> + Send + 'static,
    ) -> Result<T, FetchError> {
        if let Some(first) = requests.first_mut() {
            first.within = Some(self.wanted.cid);
        }
        let peer = channel.peer();
        let clock = self.role.dialer.agent.clock;
        let outcome = channel.exchange(clock, &requests, move |answers| read(answers, peer)).await;
        if let Err(FetchError::Invalid(why)) = &outcome {
            warn!(peer = %peer.fmt_short(), cid = %self.wanted.cid, why, "a peer sent invalid content");
            self.tally.lock().done.blamed.push(peer);
        }
        outcome
    }

    async fn connect(&self, holder: &str) -> Result<Channel<'a>, FetchError> {
        if let Some(lent) = self.lent {
            return Ok(Channel::Lent(lent.lock().await));
        }
        let label = failure::label(self.role, holder).await;
        let callee = Callee { peer: holder, label: &label };
        let connected = self.role.dialer.connect_to(callee, &service(), CONNECT_TIMEOUT).await;
        let mut stream = connected.map_err(|error| {
            if error.retryable {
                FetchError::Interrupted(error.message)
            } else {
                FetchError::Unavailable(error.code, error.message)
            }
        })?;
        stream.allow_lanes();
        let reference = self.wanted.label.clone();
        self.role.record_content(&mut stream, "fetch", Some(self.wanted.cid), reference).await;
        Ok(Channel::Dialled(Box::new(stream)))
    }

    /// A holder that is known only by its name may be any of those that have served.
    fn has_served(&self, holder: &str) -> bool {
        let served = &self.tally.lock().done.from;
        holder.parse().map_or(!served.is_empty(), |id| served.contains(&id))
    }

    fn fetched(&self) -> u64 {
        self.tally.lock().done.fetched
    }
}
