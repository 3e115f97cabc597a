//! Downloads content, from several holders at once if it is large (see `plan`).
//!
//! The last group comes first because it proves the size. Only verified data is written, so any
//! holder can continue where another stopped. Holders that refuse or send invalid data are dropped.
//! The others are retried for [`RETRY_WINDOW`] after the last byte; a download that never started
//! fails immediately, unless a holder is busy.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bao_tree::io::BaoContentItem;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use homing_api::{ApiError, Code, HOMING};
use homing_base::{ContentId, NodeId, Service};
use homing_streams::dialer::Callee;
use homing_streams::streams::Stream;
use homing_system::boxed;
use homing_system::task::blocking;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::limits::{
    CONNECT_TIMEOUT, HOLDERS_MAX, PARALLEL_BYTES_MIN, RETRY_MAX, RETRY_WINDOW, SHARE_GROUPS_MIN,
    SHARE_PATIENCE, SOURCES_MAX, STALL_MAX, SYNC_PAUSE,
};
use super::plan::{Plan, take_below};
use super::receive::{FetchError, Items, receive};
use super::sink::Sink;
use super::store::{Partial, failed};
use super::tree::{Tree, bytes_in, groups, last_group};
use super::wire::{BUSY, NOT_HERE, Reply, Request, read_frame, write_frame};
use super::{Content, read_error};

/// What to download, and where to look for it first.
#[derive(Clone, Debug)]
pub struct FetchSpec {
    /// The ID against which the downloaded bytes are verified.
    pub cid: ContentId,
    /// The peers to try first.
    pub from: Vec<String>,
    /// The largest size to accept, in bytes.
    pub size_max: Option<u64>,
}

/// How far a download has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of bytes obtained so far.
    pub received: u64,
    /// The total size, or 0 until it is verified.
    pub size: u64,
    /// A peer that is supplying the content, if any.
    pub from: Option<NodeId>,
}

/// The result of a successful download.
#[derive(Clone, Debug, Default)]
pub struct FetchSummary {
    /// The total size of the content, in bytes.
    pub size: u64,
    /// Bytes that came from peers.
    pub fetched: u64,
    /// The peers that supplied data.
    pub from: Vec<NodeId>,
    /// The peers that sent invalid data.
    pub blamed: Vec<NodeId>,
}

/// State shared by concurrent requests for the same content.
#[derive(Debug, Default)]
pub(super) struct Download {
    pub(super) gate: tokio::sync::Mutex<()>,
    progress: Mutex<Progress>,
}

impl Download {
    fn set(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock());
    }
}

/// A download in progress.
struct Fetch<'a> {
    role: &'a Arc<Content>,
    wanted: FetchSpec,
    /// The partial download, once a holder has proven the size.
    tree: OnceLock<Arc<Tree>>,
    /// Signals that enough is missing to ask several holders.
    is_large: Notify,
    /// Signals that nothing is missing.
    is_over: Notify,
    tally: Arc<Mutex<Tally>>,
}

/// What has arrived so far, which the verifying threads update.
struct Tally {
    download: Arc<Download>,
    plan: Plan,
    done: FetchSummary,
}

impl Tally {
    fn credit(&mut self, peer: NodeId, groups: &[(u64, u64)]) {
        let bytes = bytes_in(groups, self.done.size);
        self.done.fetched += bytes;
        self.download.set(|progress| progress.received += bytes);
        if !groups.is_empty() && !self.done.from.contains(&peer) {
            self.done.from.push(peer);
        }
    }
}

impl Content {
    pub(super) fn download(&self, cid: ContentId) -> Arc<Download> {
        let mut downloads = self.downloads.lock();
        downloads.retain(|_, download| Arc::strong_count(download) > 1);
        downloads.entry(cid).or_default().clone()
    }

    /// Returns how far the download of `cid` has come.
    pub fn fetch_progress(&self, cid: ContentId) -> Progress {
        *self.download(cid).progress.lock()
    }

    /// Downloads and verifies content. Dropping the future keeps the partial download.
    ///
    /// # Errors
    /// `not_found`, `content_invalid`, `limit_reached`, `disk_full`, or a connection error.
    #[boxed]
    pub async fn fetch_content(
        self: Arc<Self>,
        wanted: FetchSpec,
    ) -> Result<FetchSummary, ApiError> {
        let download = self.download(wanted.cid);
        let _gate = download.gate.lock().await;
        let _permit = self.fetching.acquire().await.expect("never closed");
        download.set(|progress| *progress = Progress::default());
        let (plan, done, tree, is_large, is_over) = Default::default();
        let tally = Arc::new(Mutex::new(Tally { download: download.clone(), plan, done }));
        let fetch = Fetch { role: &self, wanted, tree, is_large, is_over, tally };
        if let Some(size) = fetch.here().await? {
            fetch.check_size(size)?;
            return Ok(FetchSummary { size, ..FetchSummary::default() });
        }
        let asked = fetch.run().await;
        let (counts, done) = (&self.counts, fetch.tally.lock().done.clone());
        counts.fetched_bytes.add(done.fetched);
        counts.blamed.add(done.blamed.len() as u64);
        if asked.is_ok() { &counts.fetched } else { &counts.failed }.add(1);
        asked.map(|()| done)
    }

    /// Lists the candidates in order: named peers, connected trusted peers, other trusted peers.
    async fn holders(self: &Arc<Self>, named: &[String]) -> Result<Vec<String>, ApiError> {
        let now = self.dialer.agent.clock.now();
        let mut peers = self.dialer.agent.query(move |agent| agent.peers(now)).await?;
        peers.retain(|peer| peer.trust.relation.is_trusted());
        peers.sort_by_key(|peer| (peer.links.is_empty(), std::cmp::Reverse(peer.last_seen)));
        let mut holders = Vec::new();
        for text in named {
            let is_requested = |label: &Option<homing_base::Name>| {
                label.as_ref().is_some_and(|label| label.as_str() == text)
            };
            let known = peers.iter().find(|p| is_requested(&p.alias) || is_requested(&p.name));
            holders.push(known.map_or(text.clone(), |peer| peer.node_id.to_string()));
        }
        holders.extend(peers.iter().map(|peer| peer.node_id.to_string()));
        let mut seen = std::collections::BTreeSet::new();
        holders.retain(|holder| seen.insert(holder.clone()));
        holders.truncate(HOLDERS_MAX);
        Ok(holders)
    }
}

impl Fetch<'_> {
    /// Returns the size if the content is stored and intact. A corrupt copy becomes a partial
    /// download.
    async fn here(&self) -> Result<Option<u64>, ApiError> {
        let (content, cid) = (self.role.clone(), self.wanted.cid);
        let stored = blocking(move || match content.store.whole(cid)? {
            Some(tree) => Ok(Some((tree.pairs.tree.size(), tree.missing()?.is_empty()))),
            None => Ok(None),
        });
        match stored.await.map_err(|e| failed("the content cannot be read", &e))? {
            Some((size, true)) => Ok(Some(size)),
            Some((_, false)) => {
                super::on_damaged(self.role, cid).await;
                Ok(None)
            }
            None => Ok(None),
        }
    }

    async fn run(&self) -> Result<(), ApiError> {
        let asking = async { self.ask_holders().await.map(|()| self.is_over.notify_one()) };
        tokio::try_join!(asking, self.keep_syncing())?;
        let (content, cid, tree) = (self.role.clone(), self.wanted.cid, self.tree());
        let settled = tokio::task::spawn_blocking(move || content.store.commit(cid, &tree));
        settled.await.map_err(|e| read_error(&e))??;
        self.role.note_damage(cid, false);
        Ok(())
    }

    /// Has the disk write while the rest arrives. The kernel reports a failed write only once, so
    /// the last of these syncs must not be abandoned.
    async fn keep_syncing(&self) -> Result<(), ApiError> {
        while timeout(SYNC_PAUSE, self.is_over.notified()).await.is_err() {
            if let Some(tree) = self.tree.get().cloned() {
                blocking(move || tree.data.sync_data()).await.map_err(|e| unstored(&e))?;
            }
        }
        Ok(())
    }

    fn tree(&self) -> Arc<Tree> {
        self.tree.get().expect("a holder has proven the size").clone()
    }

    fn fetched(&self) -> u64 {
        self.tally.lock().done.fetched
    }

    async fn ask_holders(&self) -> Result<(), ApiError> {
        let mut holders = self.role.holders(&self.wanted.from).await?;
        let mut notes: BTreeMap<String, FetchError> = BTreeMap::new();
        let clock = self.role.dialer.agent.clock;
        let (mut last_byte, mut wait) = (clock.mono(), Duration::from_millis(250));
        let (mut width, mut is_large) = (1, pin!(self.is_large.notified()));
        loop {
            let (before, mut running) = (self.fetched(), FuturesUnordered::new());
            let mut round = std::mem::take(&mut holders).into_iter();
            loop {
                for holder in round.by_ref().take(width - running.len()) {
                    running.push(async move { (self.ask(&holder).await, holder) });
                }
                let ended = tokio::select! {
                    ended = running.next() => ended,
                    () = &mut is_large, if width == 1 => {
                        width = SOURCES_MAX;
                        continue;
                    }
                };
                match ended {
                    None => break,
                    Some((Ok(()), _)) => return Ok(()),
                    Some((Err(FetchError::Fatal(error)), _)) => return Err(error),
                    Some((Err(miss), holder)) => {
                        if matches!(miss, FetchError::Interrupted(_) | FetchError::Busy) {
                            holders.push(holder.clone());
                        }
                        notes.insert(holder, miss);
                    }
                }
            }
            if self.fetched() > before {
                (last_byte, wait) = (clock.mono(), Duration::from_millis(250));
            }
            let is_busy = notes.values().any(|miss| matches!(miss, FetchError::Busy));
            let is_promising = self.fetched() > 0 || is_busy;
            let is_overdue = clock.mono().since(last_byte) >= RETRY_WINDOW;
            if holders.is_empty() || !is_promising || is_overdue {
                return Err(self.final_error(&notes).await);
            }
            sleep(wait).await;
            wait = (2 * wait).min(RETRY_MAX);
        }
    }

    /// Gets groups from one holder until nothing is missing.
    async fn ask(&self, holder: &str) -> Result<(), FetchError> {
        self.role.counts.asked.add(1);
        let (stream, size) =
            self.open(holder, &Request { cid: self.wanted.cid, groups: None }).await?;
        let peer = stream.peer();
        self.tally.lock().download.set(|progress| progress.from = Some(peer));
        let asked = self.take(holder, stream, size).await;
        if let Err(FetchError::Invalid(why)) = &asked {
            warn!(peer = %peer.fmt_short(), cid = %self.wanted.cid, why, "a peer sent invalid content");
            self.tally.lock().done.blamed.push(peer);
        }
        asked
    }

    async fn take(&self, holder: &str, mut stream: Stream, size: u64) -> Result<(), FetchError> {
        let (clock, content) = (self.role.dialer.agent.clock, (self.wanted.cid, size));
        let keep = |items: Items<'_>| items.collect();
        let items = receive(clock, &mut stream, content, &last_group(size), keep).await?;
        // From here on the size is proven. Until that has first happened, one holder is asked.
        if self.tree.get().is_none() {
            self.begin(stream.peer(), size, items).await.map_err(FetchError::Fatal)?;
        }
        let mut groups_min = SHARE_GROUPS_MIN;
        while !self.tally.lock().plan.is_complete() {
            let assigned = self.tally.lock().plan.assign(groups_min);
            if let Some((share, wanted)) = assigned {
                let came = self.take_share(holder, size, share, &wanted).await;
                self.tally.lock().plan.release(share);
                came?;
            } else {
                sleep(SHARE_PATIENCE).await;
                groups_min = 1;
            }
        }
        Ok(())
    }

    /// Allocates the partial download and stores its last group.
    async fn begin(
        &self,
        peer: NodeId,
        size: u64,
        items: Vec<BaoContentItem>,
    ) -> Result<(), ApiError> {
        self.check_size(size)?;
        let (content, cid) = (self.role.clone(), self.wanted.cid);
        let opened = tokio::task::spawn_blocking(move || content.store.partial(cid, size)).await;
        let Partial { tree, mut missing } = opened.map_err(|e| read_error(&e))??;
        let mut sink = Sink::new(self.tree.get_or_init(|| Arc::new(tree)).clone());
        for item in &items {
            sink.add(item).map_err(|e| unstored(&e))?;
        }
        sink.flush().map_err(|e| unstored(&e))?;
        let (mut tally, lacking) = (self.tally.lock(), bytes_in(&missing, size));
        tally.download.set(|progress| (progress.size, progress.received) = (size, size - lacking));
        tally.done.size = size;
        tally.plan = Plan::new(take_below(&mut missing, groups(size) - 1));
        tally.credit(peer, &missing);
        if lacking >= PARALLEL_BYTES_MIN {
            self.is_large.notify_one();
        }
        Ok(())
    }

    /// Downloads a share, or what other holders leave of it. Its progress counts even on failure.
    async fn take_share(
        &self,
        holder: &str,
        size: u64,
        share: u64,
        wanted: &[(u64, u64)],
    ) -> Result<(), FetchError> {
        let (mut stream, again) = self.open(holder, &Request::new(self.wanted.cid, wanted)).await?;
        if again != size {
            return Err(FetchError::Invalid("reported inconsistent sizes".into()));
        }
        let (peer, tally, mut sink) = (stream.peer(), self.tally.clone(), Sink::new(self.tree()));
        let (last, fatal) =
            (wanted.last().map(|range| range.1), |e| FetchError::Fatal(unstored(&e)));
        let (clock, content) = (self.role.dialer.agent.clock, (self.wanted.cid, size));
        let keep = move |items: Items<'_>| {
            let mut flushed = clock.mono();
            loop {
                let item = items.next();
                if let Some(Ok(item)) = &item
                    && !sink.add(item).map_err(fatal)?
                    // The others may be waiting for a slow holder's last group.
                    && clock.mono().since(flushed) < SHARE_PATIENCE
                {
                    continue;
                }
                flushed = clock.mono();
                let (end, mut tally) = (sink.flush().map_err(fatal)?, tally.lock());
                let stored = tally.plan.advance(share, end);
                tally.credit(peer, &stored);
                let is_taken_over = !tally.plan.is_open(share) && Some(end) != last;
                if item.transpose()?.is_none() || is_taken_over {
                    return Ok(());
                }
            }
        };
        receive(clock, &mut stream, content, wanted, keep).await
    }

    /// Sends a request and returns the stream with the size that the holder claims.
    async fn open(&self, holder: &str, request: &Request) -> Result<(Stream, u64), FetchError> {
        let service: Service = Service::CONTENT.parse().expect("a service name");
        let label = self.label(holder).await;
        let callee = Callee { peer: holder, label: &label };
        let connected = self.role.dialer.connect_to(callee, &service, CONNECT_TIMEOUT).await;
        let mut stream = connected.map_err(|error| match error.retryable {
            true => FetchError::Interrupted(error.message),
            false => FetchError::Unavailable(error.code, error.message),
        })?;
        stream.allow_lanes();
        let response = async {
            write_frame(&mut stream, request).await?;
            stream.shutdown().await
        };
        timeout(STALL_MAX, response).await.map_err(io::Error::from)??;
        let frame =
            timeout(STALL_MAX, read_frame(&mut stream)).await.map_err(io::Error::from)??;
        let reply = Reply::decode(&frame.unwrap_or_default()).ok().and_then(Reply::outcome);
        match reply {
            Some(Ok(size)) => Ok((stream, size)),
            Some(Err(NOT_HERE)) => {
                Err(FetchError::Unavailable(Code::NotFound, "does not have this content".into()))
            }
            Some(Err(BUSY)) => Err(FetchError::Busy),
            Some(Err(other)) => Err(FetchError::Interrupted(format!("refused with code {other}"))),
            None => Err(FetchError::Interrupted("sent an invalid reply".into())),
        }
    }

    fn check_size(&self, size: u64) -> Result<(), ApiError> {
        match self.wanted.size_max {
            Some(max) if size > max => {
                Err(ApiError::new(Code::LimitReached, format!("{} is too large", self.wanted.cid))
                    .why(format!("it is {size} bytes; the limit is {max}"))
                    .hint("raise --max-size"))
            }
            _ => Ok(()),
        }
    }

    /// Combines the holders' errors under the most significant error code.
    async fn final_error(&self, notes: &BTreeMap<String, FetchError>) -> ApiError {
        let mut response = Vec::new();
        let (mut code, mut culprit) = (Code::NotFound, None);
        let weight = |code: Code| match code {
            Code::NotFound | Code::NoSuchService => 0,
            Code::ContentInvalid => 3,
            Code::PeerOffline => 2,
            _ => 1,
        };
        for (holder, miss) in notes {
            let (this, text) = match miss {
                FetchError::Unavailable(code, text) => (*code, text.clone()),
                FetchError::Invalid(text) => (Code::ContentInvalid, text.clone()),
                FetchError::Interrupted(text) => (Code::PeerOffline, text.clone()),
                FetchError::Busy => (Code::PeerOffline, "busy with other transfers".into()),
                FetchError::Fatal(_) => continue,
            };
            let label = self.label(holder).await;
            response.push(format!("{label}: {text}"));
            if weight(this) > weight(code) {
                code = this;
                culprit = matches!(miss, FetchError::Interrupted(_)).then_some(holder);
            }
        }
        let cid = self.wanted.cid;
        let message = match (code, self.fetched()) {
            (_, 1..) => format!("the download of {cid} is incomplete"),
            (Code::NotFound, _) => format!("none of the peers asked has {cid}"),
            _ => format!("{cid} could not be fetched"),
        };
        let why = if response.is_empty() {
            "there is no trusted peer to ask".into()
        } else {
            response.join("; ")
        };
        let hint = match (self.tree.get(), culprit) {
            (Some(_), _) => {
                "run the same command again to resume, or try another peer with --from".into()
            }
            (None, Some(holder)) => {
                let peer = self.argument_for(holder).await;
                format!("check the path with {HOMING} ping {peer}, or try another peer with --from")
            }
            (None, None) if code.denies_access() => {
                format!("request access: {HOMING} handshake PEER --allow content")
            }
            (None, None) => format!(
                "name a peer that has it with --from PEER; {HOMING} status lists your peers"
            ),
        };
        ApiError::new(code, message).why(why).hint(hint)
    }

    /// Returns a holder's label if a command would take it to mean that holder, or else its ID.
    async fn argument_for(&self, holder: &str) -> String {
        let label = self.label(holder).await;
        let meant = self.role.dialer.agent.holder(&label).await;
        if meant == holder.parse().ok() { label } else { holder.to_owned() }
    }

    async fn label(&self, holder: &str) -> String {
        match holder.parse() {
            Ok(id) => {
                self.role.dialer.agent.summary(id).await.map_or(holder.to_owned(), |s| s.label())
            }
            Err(_) => holder.to_owned(),
        }
    }
}

fn unstored(error: &io::Error) -> ApiError {
    failed("cannot store the content", error)
}
