//! The operations behind `content` and `fetch`.

use std::time::Duration;

use homing_api::agent::Done;
use homing_api::content::{ContentList, FetchProgress, RemoveContentRequest};
use homing_api::documents::{
    AddContentRequest, AddedContent, FetchRequest, Fetched, IdentifyPath, PathIdentity,
};
use homing_api::references::{ReferenceResolution, ResolveReference};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_content::content::folder::Overwrite;
use homing_content::content::keepers::cid_in;
use homing_content::content::{FetchSpec, FetchSummary, Label, Selection};
use homing_types::{Cid, ContentId, IpnsName, Mono, NodeId, Service};

use crate::node::Node;

/// The timeout for resolving a reference.
const RESOLVE_MS: u64 = 10_000;
/// The most references that lead to one content, as in kubo.
const REFERENCE_DEPTH_MAX: usize = 32;
/// How long keepers may take to find their relay again after its restart.
const KEEPER_RETURN_MAX: Duration = Duration::from_secs(15);
const KEEPER_RETURN_PAUSE: Duration = Duration::from_millis(500);

/// A fetch whose reference has been resolved.
pub(crate) struct PlannedFetch {
    pub spec: FetchSpec,
    /// The owner and name of the reference.
    reference: Option<(NodeId, String)>,
    is_unconfirmed: bool,
    began: Mono,
}

impl Node {
    /// Stores a copy of a file or folder and serves it to trusted peers.
    pub async fn add_content(&self, request: AddContentRequest) -> Result<AddedContent, ApiError> {
        let what = self.selection(request.path, request.exclude);
        let (added, review) = self.shared.content.keep_content(what).await?;
        Ok(AddedContent {
            schema: Schema::new(),
            cid: added.cid,
            size_bytes: added.size,
            changed: added.is_new,
            files: Some(review.files),
            warnings: review.warnings,
        })
    }

    pub(super) fn selection(&self, path: String, exclude: Vec<String>) -> Selection {
        Selection { path, exclude, secret_files: self.shared.exposures.secret_files.clone() }
    }

    /// Lists complete and partial content.
    ///
    /// # Errors
    /// If the disk cannot be read.
    pub async fn content(&self) -> Result<ContentList, ApiError> {
        self.shared.content.kept_content().await
    }

    /// Removes stored content.
    ///
    /// # Errors
    /// `already_exists` while it is being downloaded; `would_undo` for a last copy, without consent.
    pub async fn remove_content(&self, request: RemoveContentRequest) -> Result<Done, ApiError> {
        let mut plan = self.plan_removal(request.cid).await?;
        if plan.goes_ahead(&request.apply)? {
            let was_stored = self.shared.content.drop_content(request.cid).await?;
            plan.note_unforeseen(was_stored, &format!("remove the parts of {}", request.cid));
        }
        Ok(Done::after(plan))
    }

    pub(crate) async fn identify_path(
        &self,
        request: IdentifyPath,
    ) -> Result<PathIdentity, ApiError> {
        if !request.path.starts_with('/') {
            return Err(ApiError::new(Code::Usage, format!("{} is not absolute", request.path)));
        }
        let look = move || homing_content::sidecar::identify(request.path.as_ref(), request.deep);
        let identity = homing_control::agent::blocking(look).await?;
        Ok(PathIdentity { schema: Schema::new(), identity })
    }

    /// Resolves a CID or reference to content and its likely holders.
    #[homing_os::boxed]
    pub(crate) async fn plan_fetch(&self, request: FetchRequest) -> Result<PlannedFetch, ApiError> {
        let began = self.shared.clock.mono();
        if request.exact && request.folder_to.is_none() {
            return Err(ApiError::new(Code::Usage, "`exact` needs `folder_to`"));
        }
        let overwrite = Overwrite::of(&request);

        let what = request.what.trim();
        let mut plan =
            match cid_in(what).filter(|_| what.starts_with('b') || what.starts_with("/ipfs/")) {
                Some(cid) => {
                    let spec = FetchSpec::of(content_id(what, &cid)?);
                    PlannedFetch { spec, reference: None, is_unconfirmed: false, began }
                }
                None => self.follow_references(what, began).await?,
            };

        for holder in request.from {
            // Any one member of a tag may be the only one that has the content.
            match self.tagged(&holder, Service::CONTENT).await? {
                Some(members) => {
                    plan.spec.from.extend(members.iter().map(|member| member.peer.to_string()))
                }
                None => plan.spec.from.push(holder),
            }
        }

        let earlier = self.shared.content.versions_before(&plan.spec);
        plan.spec.lineage.extend(earlier.iter().map(ContentId::to_string));
        plan.spec.size_max = request.max_size_bytes;
        plan.spec.folder_to = request.folder_to.map(|path| (path.into(), overwrite));
        Ok(plan)
    }

    /// Resolves a reference, and then each IPNS name that it leads to.
    async fn follow_references(&self, what: &str, began: Mono) -> Result<PlannedFetch, ApiError> {
        let resolve = async |reference: String| {
            self.resolve_reference(ResolveReference { reference, timeout_ms: RESOLVE_MS }).await
        };
        let mut found = resolve(what.to_owned()).await?;
        let bound = found.owner.as_ref().zip(found.name.as_ref());
        let mut names = vec![format!("/ipns/{}", found.ipns)];
        if let Some((owner, name)) = bound {
            names.extend(self.shared.content.lasting_names(owner.node_id, name.as_str()).await);
        }
        let (mut followed, mut is_unconfirmed) = (Vec::new(), false);
        loop {
            is_unconfirmed |= !self.is_latest(&found).await?;
            let Some(next) = ipns_name_in(&found.value) else {
                let mut plan = self.plan_version(what, found, began)?;
                plan.spec.lineage = names;
                return Ok(PlannedFetch { is_unconfirmed, ..plan });
            };
            followed.push(found.ipns.clone());
            check_depth(what, &followed, &next.to_string())?;
            found = resolve(self.spelling_of(next).await?).await.map_err(|error| {
                let cause = error.why.as_ref().map_or_default(|why| format!("; {why}"));
                error.why(format!("{what} leads to /ipns/{next}{cause}"))
            })?;
        }
    }

    /// Spells an IPNS name as `NODEID/NAME` if it is one of this agent's, whose keepers are known.
    async fn spelling_of(&self, ipns: IpnsName) -> Result<String, ApiError> {
        let me = self.node_id();
        let name = self.query(move |agent| agent.reference_state().own_name(ipns).cloned()).await?;
        Ok(name.map_or_else(|| ipns.to_string(), |name| format!("{me}/{name}")))
    }

    /// Returns whether somebody who would know has confirmed that this is the latest version.
    async fn is_latest(&self, found: &ReferenceResolution) -> Result<bool, ApiError> {
        match (&found.owner, &found.name) {
            (Some(owner), Some(name)) if owner.node_id == self.node_id() => {
                Ok(!self.shared.content.may_be_outdated(name).await?)
            }
            (Some(owner), _) => Ok(has_answered(found, owner.node_id)),
            (None, _) => Ok(!found.peers.is_empty() || found.agreed > 0),
        }
    }

    /// Fetches content. A member waits for the keepers of its own reference, which may be reconnecting.
    async fn download(&self, plan: &PlannedFetch) -> Result<FetchSummary, ApiError> {
        let content = &self.shared.content;
        let is_own = plan.reference.as_ref().is_some_and(|(owner, _)| *owner == self.node_id());
        loop {
            let error = match content.fetch_content(&plan.spec).await {
                Err(error)
                    if error.code == Code::NotFound
                        && plan.reference.is_some()
                        && content.has_fleet().await =>
                {
                    error
                }
                ended => return ended,
            };
            if !is_own || self.shared.clock.mono().since(plan.began) >= KEEPER_RETURN_MAX {
                // `not_found` would tell a job that it has never saved, and it would start from nothing.
                return Err(ApiError::new(
                    Code::PeerOffline,
                    "no running agent has the latest version",
                )
                .why(error.why.unwrap_or(error.message))
                .hint(format!("start its keepers, and try again: {HOMING} fleet members")));
            }
            tokio::time::sleep(KEEPER_RETURN_PAUSE).await;
        }
    }

    fn plan_version(
        &self,
        what: &str,
        found: ReferenceResolution,
        began: Mono,
    ) -> Result<PlannedFetch, ApiError> {
        let cid = cid_in(&found.value).ok_or_else(|| {
            ApiError::new(Code::Usage, format!("{what} points to {}", found.value))
                .why("that value is not a CID")
        })?;
        let mut spec = FetchSpec::of(content_id(what, &cid)?);
        let owner = found.owner.as_ref().map(|owner| owner.node_id);
        let is_own = owner == Some(self.node_id());
        spec.publisher = owner.filter(|_| !is_own).map(|id| (id, has_answered(&found, id)));
        spec.label = Some(match found.name.clone().filter(|_| is_own) {
            Some(name) => Label::Own(name),
            None => Label::Read(what.to_owned()),
        });
        Ok(PlannedFetch { spec, reference: owner.zip(found.name), is_unconfirmed: false, began })
    }

    #[homing_os::boxed]
    pub(crate) async fn run_fetch(&self, plan: PlannedFetch) -> Result<Fetched, ApiError> {
        let cid = plan.spec.cid;
        let done = match self.download(&plan).await {
            Ok(done) => done,
            Err(error) => return Err(self.with_earlier_version(&plan, error).await),
        };
        let folder = plan.spec.folder_to.filter(|_| done.files.is_some());
        let path = folder.map_or_else(|| self.shared.content.content_path(cid), |(path, _)| path);
        let elapsed = self.shared.clock.mono().since(plan.began);
        Ok(Fetched {
            schema: Schema::new(),
            cid,
            size_bytes: done.size,
            path: path.to_string_lossy().into_owned(),
            fetched_bytes: done.fetched,
            from: self.summaries(&done.from).await?,
            blamed: self.summaries(&done.blamed).await?,
            elapsed_ms: u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX),
            changed: done.fetched > 0,
            files: done.files,
            unconfirmed: plan.is_unconfirmed,
            notes: done.notes,
            lineage: if done.files.is_some() { plan.spec.lineage } else { Vec::new() },
        })
    }

    /// A publisher that has not waited for its keepers can die with the only copy of a version.
    async fn with_earlier_version(&self, plan: &PlannedFetch, error: ApiError) -> ApiError {
        let is_missing = matches!(error.code, Code::NotFound | Code::PeerOffline);
        let Some((owner, name)) = plan.reference.as_ref().filter(|_| is_missing) else {
            return error;
        };
        let stored = self
            .shared
            .content
            .recall(*owner, Some(name))
            .await
            .and_then(|mut it| it.stored.remove(name));
        match stored.filter(|cid| *cid != plan.spec.cid) {
            Some(cid) => {
                error.hint(format!("a keeper has an earlier version: {HOMING} fetch {cid}"))
            }
            None => error,
        }
    }

    /// Returns the download progress of `cid`.
    pub(crate) async fn progress_of(&self, cid: ContentId) -> Result<FetchProgress, ApiError> {
        let progress = self.shared.content.fetch_progress(cid);
        let from = self.maybe_summary(progress.from).await?;
        let (received_bytes, size_bytes) = (progress.received, progress.size);
        Ok(FetchProgress { schema: Schema::new(), cid, received_bytes, size_bytes, from })
    }
}

fn has_answered(found: &ReferenceResolution, id: NodeId) -> bool {
    found.peers.iter().any(|peer| peer.node_id == id)
}

fn ipns_name_in(value: &str) -> Option<IpnsName> {
    value.strip_prefix("/ipns/")?.trim_end_matches('/').parse().ok()
}

/// Refuses to go on to the IPNS name `next` in a loop, or after too many others.
fn check_depth(what: &str, followed: &[String], next: &str) -> Result<(), ApiError> {
    let why = if followed.iter().any(|name| name == next) {
        format!("its references form a loop, which returns to /ipns/{next}")
    } else if followed.len() >= REFERENCE_DEPTH_MAX {
        format!("it leads through more than {REFERENCE_DEPTH_MAX} references")
    } else {
        return Ok(());
    };
    Err(ApiError::new(Code::Usage, format!("{what} leads to no content"))
        .why(why)
        .hint(format!("follow it step by step: {HOMING} resolve {what}")))
}

/// Checks that a CID is of the raw BLAKE3 kind used for content.
fn content_id(what: &str, cid: &Cid) -> Result<ContentId, ApiError> {
    ContentId::try_from(cid).map_err(|e| {
        ApiError::new(Code::Usage, format!("{what} cannot be fetched")).why(e.to_string())
    })
}

#[cfg(test)]
mod tests;
