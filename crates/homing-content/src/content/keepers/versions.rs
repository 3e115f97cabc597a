//! Passes the list of a reference's versions to its keepers, its readers and its owner's next host.
//!
//! Each version travels as the owner's signed audit entry, so a keeper can withhold one but invent
//! none, and nobody sees any other entry of the log. A keeper has the entry before it confirms the
//! version, so that outlives a host that dies while its log keeper is down.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::future::join_all;
use homing_api::{ApiError, Code};
use homing_audit_log::limits::VERSIONS_KEPT_MAX;
use homing_audit_log::{LoggedVersion, VersionIndex};
use homing_control::agent::blocking;
use homing_core::audit::{Fact, SignedEntry, UnverifiedEntry};
use homing_core::io::ReferenceView;
use homing_retry::CallLimit;
use homing_streams::streams::Stream;
use homing_types::{ContentId, IpnsName, NodeId, ReferenceName, cbor};
use minicbor::bytes::ByteVec;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::spread::Version;
use super::state::Versions;
use super::value::content_of;
use super::wire::{NO_CONTENT, Step};
use crate::content::holdings::Subject;
use crate::content::limits::{
    FRAME_BYTES_MAX, HOLDERS_MAX, IDLE_TIMEOUT, RECALL_TIMEOUT, VERSIONS_LISTED_MAX,
};
use crate::content::passing::Ask;
use crate::content::role::{Content, service};
use crate::content::serve::withhold;
use crate::content::store::versions::{Group, Label, Origin};
use crate::content::wire::{Reply, Request, denial, read_frame, write_frame};

const _: () = assert!(VERSIONS_KEPT_MAX * 9 + 64 < FRAME_BYTES_MAX);

/// What has come of asking for the versions of a reference.
#[derive(Default)]
pub struct Testimony {
    /// The owner's entries about references, by sequence.
    pub entries: BTreeMap<u64, SignedEntry>,
    /// Whether anyone has answered.
    pub is_answered: bool,
    /// Whether all who may have entries have.
    pub is_whole: bool,
    /// A refusal of access.
    pub denial: Option<ApiError>,
}

impl Content {
    /// Looks at the up-to-date index of this agent's logs.
    ///
    /// # Errors
    /// If the agent has stopped.
    pub async fn with_index<T: Send + 'static>(
        &self,
        look: impl FnOnce(&VersionIndex) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.with_versions(|versions| {
            versions.index.update();
            look(&versions.index)
        })
        .await
    }

    async fn with_versions<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Versions) -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let versions = self.versions.clone();
        blocking(move || work(&mut versions.lock())).await
    }

    /// Lists the IPNS names that one of this agent's references has had.
    ///
    /// # Errors
    /// If the agent has stopped.
    pub async fn ipns_names(&self, name: &ReferenceName) -> Result<Vec<String>, ApiError> {
        let name = name.clone();
        let names = self.dialer.agent.query(move |it| it.reference_state().ipns_names(&name));
        Ok(names.await?.iter().map(IpnsName::to_string).collect())
    }

    /// Lists the latest versions of a reference whose entries are in this home, oldest first.
    ///
    /// # Errors
    /// If the agent has stopped.
    pub async fn logged_versions(
        &self,
        owner: NodeId,
        name: &ReferenceName,
    ) -> Result<Vec<LoggedVersion>, ApiError> {
        self.versions_except(owner, name, VERSIONS_LISTED_MAX, Vec::new()).await
    }

    async fn versions_except(
        &self,
        owner: NodeId,
        name: &ReferenceName,
        max: usize,
        skip: Vec<u64>,
    ) -> Result<Vec<LoggedVersion>, ApiError> {
        let own = if owner == self.me { Some(self.ipns_names(name).await?) } else { None };
        let name = name.clone();
        self.with_versions(move |Versions { index, kept }| {
            let mut all = kept.read(owner, &name);
            if let Some(names) = own {
                index.update();
                all.retain(|it| names.contains(&it.update.name));
                all.extend(index.read(&names, max, &skip));
            }
            // A keeper whose list is full would drop what is older again.
            let floor = skip.iter().min().filter(|_| skip.len() >= max).copied().unwrap_or(0);
            all.retain(|it| it.update.sequence >= floor && !skip.contains(&it.update.sequence));
            all.sort_by_key(|it| it.update.sequence);
            all.dedup_by_key(|it| it.update.sequence);
            all.split_off(all.len().saturating_sub(max))
        })
        .await
    }

    /// Stores entries about a reference. Without room for them, a copy is still worth keeping.
    ///
    /// # Errors
    /// If the agent has stopped.
    pub async fn keep_versions(
        &self,
        owner: NodeId,
        name: &ReferenceName,
        entries: Vec<SignedEntry>,
    ) -> Result<(), ApiError> {
        let name = name.clone();
        if let Err(error) =
            self.with_versions(move |it| it.kept.add(owner, &name, &entries)).await?
        {
            tracing::warn!(%error, "cannot store the list of a reference's versions");
        }
        Ok(())
    }

    pub(super) async fn forget_versions(&self, label: &Label) -> Result<(), ApiError> {
        let Label::Kept(Some(owner), name) = label else { return Ok(()) };
        let (owner, Ok(name)) = (*owner, name.parse::<ReferenceName>()) else { return Ok(()) };
        self.with_versions(move |it| it.kept.remove(owner, &name)).await
    }

    /// Confirms a version, and takes the entries that this keeper lacks. Returns its last word.
    pub(super) async fn take_versions(
        &self,
        stream: &mut Stream,
        version: &Version,
    ) -> io::Result<Option<Step>> {
        let done = Step { is_done: Some(true), ..Step::default() };
        let reference = version.reference.as_ref().filter(|it| !it.is_withdrawn());
        let Some((reference, (owner, name))) = reference.and_then(|it| Some((it, it.owner()?)))
        else {
            return Ok(Some(done));
        };
        let held = self.logged_versions(owner, name).await.map_err(io::Error::other)?;
        let versions = Some(held.iter().map(|it| it.update.sequence).collect());
        write_frame(stream, &Step { versions, ..done.clone() }).await?;
        let mut entries = read_entries(stream, owner, VERSIONS_KEPT_MAX).await?;
        if entries.is_empty() {
            return Ok(None);
        }
        // Only the owner can say that another IPNS name has been this reference's.
        let (is_owners, ipns) = (stream.peer() == owner, reference.record.name().to_string());
        entries.retain(|entry| is_owners || entry.fact.subject(&entry.author) == ipns);
        self.keep_versions(owner, name, entries).await.map_err(io::Error::other)?;
        Ok(Some(done))
    }

    /// Sends a keeper the entries that it lacks, and waits until they are on its disk.
    pub(super) async fn give_versions(
        &self,
        stream: &mut Stream,
        version: &Version,
        theirs: Vec<u64>,
    ) -> io::Result<()> {
        let name = version.name.parse::<ReferenceName>().map_err(io::Error::other)?;
        let lacking = self.versions_except(version.owner, &name, VERSIONS_KEPT_MAX, theirs).await;
        let lacking = lacking.map_err(io::Error::other)?;
        if !lacking.is_empty() {
            write_entries(stream, lacking).await?;
            stream.shutdown().await?;
            timeout(IDLE_TIMEOUT, read_frame(stream)).await??;
        }
        Ok(())
    }

    /// Lists a reference's versions for a peer that may have its content.
    pub(crate) async fn answer_versions(
        self: &Arc<Self>,
        stream: &mut Stream,
        owner: NodeId,
        name: &str,
    ) -> io::Result<()> {
        let (peer, endpoint) = (stream.peer(), stream.endpoint());
        let name = name.parse::<ReferenceName>().map_err(io::Error::other)?;
        let versions = self.logged_versions(owner, &name).await.map_err(io::Error::other)?;
        if owner != self.me && owner != peer && !versions.is_empty() {
            let known = self.known(owner, name.as_str()).await;
            let root = known.as_ref().and_then(content_of).unwrap_or(NO_CONTENT);
            let ask = Ask { peer, endpoint, within: root, content: Vec::new(), kept_for: None };
            if let Err(refusal) = self.clear_with(&ask, Origin::Agent(owner), root).await {
                withhold(stream, refusal).await?;
                return stream.finish(IDLE_TIMEOUT).await;
            }
        }
        write_frame(stream, &Reply::yes(versions.len() as u64)).await?;
        write_entries(stream, versions).await?;
        stream.finish(IDLE_TIMEOUT).await
    }

    /// Asks some peers, and the owner's running keepers, for the versions of a reference.
    pub async fn ask_for_versions(
        &self,
        owner: NodeId,
        name: &ReferenceName,
        mut peers: Vec<NodeId>,
    ) -> Testimony {
        let keepers = self.holders_of(Subject::KeeperOf(owner)).await;
        let is_whole = keepers.is_some() || !self.has_fleet().await;
        peers.extend(keepers.into_iter().flatten());
        peers.sort_by_key(|peer| (*peer != owner, *peer));
        peers.dedup();
        peers.retain(|peer| *peer != self.me);
        peers.truncate(HOLDERS_MAX);
        let mut all = Testimony { is_whole, ..Testimony::default() };
        for answer in join_all(peers.iter().map(|it| self.ask_one(*it, owner, name))).await {
            match answer {
                Ok(entries) => {
                    all.is_answered |= !entries.is_empty();
                    all.entries.extend(entries.into_iter().filter_map(|entry| match &entry.fact {
                        Fact::Reference(update) => Some((update.sequence, entry.clone())),
                        _ => None,
                    }));
                }
                Err(error) if error.code.denies_access() => all.denial = all.denial.or(Some(error)),
                Err(_) => all.is_whole = false,
            }
        }
        all
    }

    async fn ask_one(
        &self,
        peer: NodeId,
        owner: NodeId,
        name: &ReferenceName,
    ) -> Result<Vec<SignedEntry>, ApiError> {
        let limit = CallLimit { timeout: RECALL_TIMEOUT, extensible: true };
        let mut stream = self.dialer.try_connect(peer, &service(), limit).await?;
        stream.annotate(|call| call.method = Some("list".to_owned()));
        let (recall, name, versions) = (Some(owner), Some(name.to_string()), Some(true));
        let request = Request { recall, name, versions, ..Request::last_group(NO_CONTENT) };
        let exchange = async {
            write_frame(&mut stream, &request).await.ok()?;
            stream.shutdown().await.ok()?;
            let frame = timeout(2 * RECALL_TIMEOUT, read_frame(&mut stream)).await.ok()?.ok()?;
            match Reply::decode(&frame?).ok()?.outcome()? {
                Ok(_) => read_entries(&mut stream, owner, VERSIONS_LISTED_MAX).await.ok().map(Ok),
                Err(refused) => denial(refused).map(Err),
            }
        };
        match timeout(IDLE_TIMEOUT, exchange).await.ok().flatten() {
            Some(answer) => answer.map_err(|code| {
                ApiError::new(
                    code,
                    "the reference's owner does not let this agent have its content",
                )
            }),
            None => Err(ApiError::new(Code::PeerOffline, "the list was interrupted")),
        }
    }

    /// Returns whether this agent or a running member has a version's content. Nobody can say no
    /// without a tracker, or while none of the owner's keepers is running.
    pub async fn is_stored(&self, owner: NodeId, cid: ContentId) -> Option<bool> {
        if self.has_all(cid).await || !self.holders_of(Subject::Content(cid)).await?.is_empty() {
            return Some(true);
        }
        let is_keeper = self.store.read_book(|book| book.count(Group::For(Some(owner))) > 0);
        (is_keeper || !self.holders_of(Subject::KeeperOf(owner)).await?.is_empty()).then_some(false)
    }

    /// Finds the reference of which an earlier host has published some content as a version.
    pub(super) async fn earlier_view_with(
        &self,
        cid: ContentId,
    ) -> Result<Option<ReferenceView>, ApiError> {
        if self.settings.is_first_home {
            return Ok(None);
        }
        let find = move |index: &VersionIndex| {
            index.earlier_name_of(&format!("/ipfs/{cid}"))?.parse::<IpnsName>().ok()
        };
        let Some(ipns) = self.with_index(find).await? else { return Ok(None) };
        let now = self.dialer.agent.now();
        let is_it = move |view: &ReferenceView| {
            view.own && view.reference.as_ref().is_some_and(|it| *it.record.name() == ipns)
        };
        self.dialer.agent.query(move |agent| agent.references(now).into_iter().find(is_it)).await
    }
}

async fn write_entries(stream: &mut Stream, versions: Vec<LoggedVersion>) -> io::Result<()> {
    for version in versions {
        timeout(IDLE_TIMEOUT, write_frame(stream, &ByteVec::from(version.bytes))).await??;
    }
    Ok(())
}

/// Reads up to `max` entries, and returns those that `owner` has signed.
async fn read_entries(
    stream: &mut Stream,
    owner: NodeId,
    max: usize,
) -> io::Result<Vec<SignedEntry>> {
    let mut frames = Vec::new();
    while frames.len() < max
        && let Some(frame) = timeout(IDLE_TIMEOUT, read_frame(stream)).await??
    {
        frames.push(frame);
    }
    let verify = move |frame: Vec<u8>| {
        let bytes: ByteVec = cbor::decode(&frame, FRAME_BYTES_MAX).ok()?;
        let entry = UnverifiedEntry::parse(&bytes).ok()?.verify().ok()?;
        (entry.author.node_id() == owner).then_some(entry)
    };
    blocking(move || frames.into_iter().filter_map(verify).collect())
        .await
        .map_err(io::Error::other)
}
