//! Downloads content, trying one holder after another until it is complete.
//!
//! The last group comes first because it proves the size. Only verified data is written, so any
//! holder can continue where another stopped. Holders that refuse or send invalid data are dropped.
//! The others are retried for [`RETRY_WINDOW`] after the last byte; a download that never started
//! fails immediately.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bao_tree::io::sync::{DecodeResponseIter, OutboardMut};
use bao_tree::io::{BaoContentItem, DecodeError};
use bytes::BytesMut;
use homing_api::{ApiError, Code, HOMING};
use homing_base::{ContentId, NodeId, Service};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tracing::{debug, warn};

use super::limits::{
    CONNECT_TIMEOUT, HOLDERS_MAX, PACE_BYTES, PACE_TIME, PIECE_BYTES, RANGES_MAX, RETRY_MAX,
    RETRY_WINDOW, STALL_MAX,
};
use super::pipe::{PipeReader, pipe};
use super::store::{Partial, failed};
use super::tree::{GROUP_BYTES, bytes_in, geometry, groups, last_group, ranges};
use super::wire::{BUSY, NOT_HERE, Reply, Request, read_frame, write_frame};
use super::{Content, read_error};
use crate::handles::streams::Stream;
use crate::primitives::clock::Clock;
use crate::primitives::task::blocking;

#[derive(Clone, Debug)]
pub(crate) struct FetchSpec {
    pub(crate) cid: ContentId,
    /// The peers to try first.
    pub(crate) from: Vec<String>,
    pub(crate) size_max: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) received: u64,
    /// The total size, or 0 until it is verified.
    pub(crate) size: u64,
    pub(crate) from: Option<NodeId>,
}

/// The result of a successful download.
#[derive(Clone, Debug, Default)]
pub(crate) struct FetchSummary {
    pub(crate) size: u64,
    /// Bytes that came from peers.
    pub(crate) fetched: u64,
    pub(crate) from: Vec<NodeId>,
    /// The peers that sent invalid data.
    pub(crate) blamed: Vec<NodeId>,
}

/// State shared by concurrent requests for the same content.
#[derive(Debug, Default)]
pub(super) struct Download {
    pub(super) gate: tokio::sync::Mutex<()>,
    progress: Mutex<Progress>,
}

/// The reason a request to one holder failed.
enum FetchError {
    /// This holder lacks the content or denies access.
    Unavailable(Code, String),
    /// The holder sent invalid data.
    Invalid(String),
    /// A retry may succeed.
    Interrupted(String),
    /// A local error ends the download.
    Fatal(ApiError),
}

impl From<io::Error> for FetchError {
    fn from(error: io::Error) -> Self {
        FetchError::Interrupted(error.to_string())
    }
}

impl Download {
    fn set(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock());
    }
}

/// A download in progress.
struct Fetch<'a> {
    role: &'a Arc<Content>,
    download: Arc<Download>,
    wanted: FetchSpec,
    partial: Option<Partial>,
    done: FetchSummary,
}

impl Content {
    pub(super) fn download(&self, cid: ContentId) -> Arc<Download> {
        let mut downloads = self.downloads.lock();
        downloads.retain(|_, download| Arc::strong_count(download) > 1);
        downloads.entry(cid).or_default().clone()
    }

    pub(crate) fn fetch_progress(&self, cid: ContentId) -> Progress {
        *self.download(cid).progress.lock()
    }

    /// Downloads and verifies content. Dropping the future keeps the partial download.
    ///
    /// # Errors
    /// `not_found`, `content_invalid`, `limit_reached`, `disk_full`, or a connection error.
    pub(crate) async fn fetch_content(
        self: &Arc<Self>,
        wanted: FetchSpec,
    ) -> Result<FetchSummary, ApiError> {
        let download = self.download(wanted.cid);
        let _gate = download.gate.lock().await;
        let _permit = self.fetching.acquire().await.expect("never closed");
        download.set(|progress| *progress = Progress::default());
        let mut fetch = Fetch {
            role: self,
            download: download.clone(),
            wanted,
            partial: None,
            done: FetchSummary::default(),
        };
        if let Some(size) = fetch.here().await? {
            fetch.check_size(size)?;
            return Ok(FetchSummary { size, ..fetch.done });
        }
        let asked = fetch.ask_holders().await;
        let counts = &self.counts;
        counts.fetched_bytes.add(fetch.done.fetched);
        counts.blamed.add(fetch.done.blamed.len() as u64);
        if asked.is_ok() { &counts.fetched } else { &counts.failed }.add(1);
        asked.map(|()| fetch.done)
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

    async fn ask_holders(&mut self) -> Result<(), ApiError> {
        let mut holders = self.role.holders(&self.wanted.from).await?;
        let mut notes: BTreeMap<String, FetchError> = BTreeMap::new();
        let clock = self.role.dialer.agent.clock;
        let (mut last_byte, mut wait) = (clock.mono(), Duration::from_millis(250));
        loop {
            let before = self.done.fetched;
            for holder in std::mem::take(&mut holders) {
                match self.ask(&holder).await {
                    Ok(()) => return Ok(()),
                    Err(FetchError::Fatal(error)) => return Err(error),
                    Err(miss) => {
                        if matches!(miss, FetchError::Interrupted(_)) {
                            holders.push(holder.clone());
                        }
                        notes.insert(holder, miss);
                    }
                }
            }
            if self.done.fetched > before {
                (last_byte, wait) = (clock.mono(), Duration::from_millis(250));
            }
            let may_retry = self.done.fetched > 0 && clock.mono().since(last_byte) < RETRY_WINDOW;
            if holders.is_empty() || !may_retry {
                return Err(self.final_error(&notes).await);
            }
            tokio::time::sleep(wait).await;
            wait = (2 * wait).min(RETRY_MAX);
        }
    }

    /// Gets everything that is missing from one holder.
    async fn ask(&mut self, holder: &str) -> Result<(), FetchError> {
        self.role.counts.asked.add(1);
        let (mut stream, size) =
            self.open(holder, &Request { cid: self.wanted.cid, groups: None }).await?;
        let peer = stream.peer();
        self.download.set(|progress| progress.from = Some(peer));
        let asked = self.take(holder, &mut stream, size).await;
        if let Err(FetchError::Invalid(why)) = &asked {
            warn!(peer = %peer.fmt_short(), cid = %self.wanted.cid, why, "a peer sent invalid content");
            self.done.blamed.push(peer);
        }
        asked
    }

    async fn take(
        &mut self,
        holder: &str,
        stream: &mut Stream,
        size: u64,
    ) -> Result<(), FetchError> {
        let cid = self.wanted.cid;
        let last = last_group(size);
        let items = Arc::new(Mutex::new(Vec::new()));
        let kept = items.clone();
        let keep = move |item| {
            kept.lock().push(item);
            Ok(())
        };
        receive(self.role.dialer.agent.clock, stream, (cid, size), &last, keep).await?;
        // From here on the size is proven.
        let items = std::mem::take(&mut *items.lock());
        let peer = stream.peer();
        self.begin(peer, size, items).await.map_err(FetchError::Fatal)?;
        while let Some(wanted) = self.next_ranges() {
            let (mut stream, again) = self.open(holder, &Request::new(cid, &wanted)).await?;
            if again != size {
                return Err(FetchError::Invalid("reported inconsistent sizes".into()));
            }
            self.groups(&mut stream, peer, &wanted).await?;
        }
        let Some(partial) = self.partial.take() else { return Ok(()) };
        let content = self.role.clone();
        let settled = tokio::task::spawn_blocking(move || content.store.commit(cid, &partial.tree));
        let settled = settled.await.unwrap_or_else(|e| Err(read_error(&e)));
        settled.map_err(FetchError::Fatal)?;
        self.role.note_damage(cid, false);
        Ok(())
    }

    /// Allocates the partial download and stores its last group.
    async fn begin(
        &mut self,
        peer: NodeId,
        size: u64,
        items: Vec<BaoContentItem>,
    ) -> Result<(), ApiError> {
        if self.partial.is_some() {
            return Ok(());
        }
        self.check_size(size)?;
        self.done.size = size;
        let (content, cid) = (self.role.clone(), self.wanted.cid);
        let opened = tokio::task::spawn_blocking(move || content.store.partial(cid, size)).await;
        let mut partial = opened.map_err(|e| read_error(&e))??;
        let mut sink = partial.sink().map_err(|e| failed("cannot store the content", &e))?;
        for item in items {
            sink(item).map_err(|e| failed("cannot store the content", &e))?;
        }
        let last = groups(size) - 1;
        if partial.missing.last().is_some_and(|(_, to)| *to > last) {
            self.done.fetched += bytes_in(&last_group(size), size);
            self.done.from.push(peer);
            let range = partial.missing.last_mut().expect("just seen");
            range.1 = last;
            partial.missing.retain(|(from, to)| from < to);
        }
        let received = size - bytes_in(&partial.missing, size);
        self.download.set(|progress| (progress.size, progress.received) = (size, received));
        self.partial = Some(partial);
        Ok(())
    }

    fn next_ranges(&self) -> Option<Vec<(u64, u64)>> {
        let missing = &self.partial.as_ref()?.missing;
        (!missing.is_empty()).then(|| missing.iter().take(RANGES_MAX).copied().collect())
    }

    /// Downloads the given groups, recording progress even on failure.
    async fn groups(
        &mut self,
        stream: &mut Stream,
        peer: NodeId,
        wanted: &[(u64, u64)],
    ) -> Result<(), FetchError> {
        let partial = self.partial.as_mut().expect("begun");
        let size = self.done.size;
        let mut write = partial.sink()?;
        let reached = Arc::new(AtomicU64::new(0));
        let (noted, download) = (reached.clone(), self.download.clone());
        let keep = move |item: BaoContentItem| {
            let leaf = match &item {
                BaoContentItem::Leaf(leaf) => Some((leaf.offset, leaf.data.len() as u64)),
                BaoContentItem::Parent(_) => None,
            };
            write(item)?;
            if let Some((offset, bytes)) = leaf {
                noted.store(offset / GROUP_BYTES + 1, Ordering::Release);
                download.set(|progress| progress.received += bytes);
            }
            Ok(())
        };
        let (clock, content) = (self.role.dialer.agent.clock, (self.wanted.cid, size));
        let came = receive(clock, stream, content, wanted, keep).await;
        let before = bytes_in(&partial.missing, size);
        let reached = reached.load(Ordering::Acquire);
        partial.missing.iter_mut().for_each(|range| range.0 = range.0.max(reached));
        partial.missing.retain(|(from, to)| from < to);
        let fetched = before - bytes_in(&partial.missing, size);
        self.done.fetched += fetched;
        if fetched > 0 && self.done.from.last() != Some(&peer) {
            self.done.from.push(peer);
        }
        came
    }

    /// Sends a request and returns the stream with the size that the holder claims.
    async fn open(&self, holder: &str, request: &Request) -> Result<(Stream, u64), FetchError> {
        let service: Service = Service::CONTENT.parse().expect("a service name");
        let connected = self.role.dialer.connect(holder, &service, CONNECT_TIMEOUT).await;
        let mut stream = connected.map_err(|error| match error.retryable {
            true => FetchError::Interrupted(error.message),
            false => FetchError::Unavailable(error.code, error.message),
        })?;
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
            Some(Err(BUSY)) => Err(FetchError::Interrupted("busy with other transfers".into())),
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
        let mut code = Code::NotFound;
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
                FetchError::Fatal(_) => continue,
            };
            if weight(this) > weight(code) {
                code = this;
            }
            response.push(format!("{}: {text}", self.label(holder).await));
        }
        let cid = self.wanted.cid;
        let message = match (code, self.done.fetched) {
            (_, 1..) => format!("the download of {cid} is incomplete"),
            (Code::NotFound, _) => format!("none of the peers asked has {cid}"),
            _ => format!("{cid} could not be fetched"),
        };
        let why = if response.is_empty() {
            "there is no trusted peer to ask".into()
        } else {
            response.join("; ")
        };
        let hint = match (&self.partial, code) {
            (Some(_), _) => {
                "run the same command again to resume, or try another peer with --from".into()
            }
            (None, code) if code.denies_access() => {
                format!("request access: {HOMING} handshake PEER --allow content")
            }
            (None, _) => format!(
                "name a peer that has it with --from PEER; {HOMING} status lists your peers"
            ),
        };
        ApiError::new(code, message).why(why).hint(hint)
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

impl Partial {
    /// Returns a writer for verified items that can move to another thread.
    fn sink(&self) -> io::Result<impl FnMut(BaoContentItem) -> io::Result<()> + Send + use<>> {
        let data = self.tree.data.try_clone()?;
        let mut pairs = self.tree.pairs_to_write()?;
        Ok(move |item| match item {
            BaoContentItem::Parent(parent) => pairs.save(parent.node, &parent.pair),
            BaoContentItem::Leaf(leaf) => data.write_all_at(&leaf.data, leaf.offset),
        })
    }
}

/// Reads encoded groups, verifies them on a blocking thread and passes them to `keep`.
async fn receive(
    clock: Clock,
    stream: &mut Stream,
    (cid, size): (ContentId, u64),
    groups: &[(u64, u64)],
    mut keep: impl FnMut(BaoContentItem) -> io::Result<()> + Send + 'static,
) -> Result<(), FetchError> {
    let (pieces, arriving) = pipe();
    let ranges = ranges(groups);
    let decoding = tokio::task::spawn_blocking(move || {
        let mut from = PipeReader::new(arriving);
        let items = DecodeResponseIter::new(cid.0.into(), geometry(size), &mut from, &ranges);
        for item in items {
            let kept = keep(item.map_err(|e| classify(&e))?);
            kept.map_err(|e| FetchError::Fatal(failed("cannot store the content", &e)))?;
        }
        match from.has_more() {
            true => Err(FetchError::Invalid("sent more data than requested".into())),
            false => Ok(()),
        }
    });
    let read = async {
        let (mut pace, mut buffer) = (TransferRate::default(), BytesMut::new());
        loop {
            // Read in large pieces, because waking the verifier for each packet is expensive.
            if buffer.capacity() < PIECE_BYTES / 4 {
                buffer.reserve(PIECE_BYTES);
            }
            let asked = clock.mono();
            let read = timeout(STALL_MAX, stream.read_buf(&mut buffer)).await;
            let read = read.map_err(io::Error::from)??;
            if read == 0 {
                return Ok(());
            }
            pace.note(clock.mono().since(asked), read)?;
            if pieces.send(buffer.split().freeze()).await.is_err() {
                // The verifier has finished or failed.
                return Ok::<_, io::Error>(());
            }
        }
    }
    .await;
    drop(pieces);
    let decoded = decoding.await.map_err(|e| FetchError::Fatal(read_error(&e)))?;
    match (decoded, read) {
        (Err(FetchError::Interrupted(_)), Err(error)) => Err(error.into()),
        (decoded, _) => decoded,
    }
}

/// A holder's transfer rate, excluding time spent on local hashing and disk I/O.
#[derive(Default)]
struct TransferRate {
    waited: Duration,
    bytes: usize,
}

impl TransferRate {
    fn note(&mut self, waited: Duration, bytes: usize) -> io::Result<()> {
        self.waited += waited;
        self.bytes += bytes;
        if self.waited < PACE_TIME {
            return Ok(());
        }
        if self.bytes < PACE_BYTES {
            let why = format!("it sent {} bytes in {} s", self.bytes, self.waited.as_secs());
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        }
        *self = Self::default();
        Ok(())
    }
}

fn classify(error: &DecodeError) -> FetchError {
    match error {
        DecodeError::ParentHashMismatch(node) => {
            let from = node.chunk_range().start.to_bytes();
            FetchError::Invalid(format!("sent an invalid proof at offset {from}"))
        }
        DecodeError::LeafHashMismatch(chunk) => {
            let (from, to) = (chunk.to_bytes(), chunk.to_bytes() + GROUP_BYTES);
            FetchError::Invalid(format!("it sent wrong bytes between {from} and {to}"))
        }
        DecodeError::LeafNotFound(chunk) => {
            FetchError::Interrupted(format!("the stream ended before byte {}", chunk.to_bytes()))
        }
        other => {
            debug!(%other, "the encoded content ended early");
            FetchError::Interrupted("the stream ended early".into())
        }
    }
}
