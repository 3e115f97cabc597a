//! The operation behind `publish` and `ref adopt`: store, copy to the keepers, sign.
//!
//! A publisher that waits signs only once the copies exist. So if it dies at any point, the name
//! leads to a version that its keepers have. Earlier versions make room only after that.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use homing_api::content::{PublishContent, PublishProgress};
use homing_api::documents::AdoptReferences;
use homing_api::references::{PublishReference, Reference, ReferenceList};
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_content::content::folder::Review;
use homing_content::content::keepers::{Keepers, Legacy, content_in};
use homing_content::content::{Draft, Meter};
use homing_core::io::{ReferenceCommand, ReferenceKey};
use homing_dht::Mode;
use homing_dht::mode::SETTING_NAME;
use homing_home::outgoing::Excludes;
use homing_types::reference::content_path;
use homing_types::{ContentId, ReferenceName, Seq};

use super::references::reference_name;
use crate::node::Node;

/// How long a second name waits for its keepers if it is not to wait for their copies.
const NAMING_WAIT: Duration = Duration::from_secs(5);

/// How long a publication waits for the log keepers. The version's own keepers have its entry anyway.
const LOG_KEEPER_WAIT: Duration = Duration::from_secs(2);

/// The progress of a publication's two long stages.
#[derive(Default)]
pub(crate) struct Meters {
    storing: Arc<Meter>,
    copying: Meter,
    review: OnceLock<Review>,
}

impl Meters {
    pub(crate) fn progress(&self) -> Option<PublishProgress> {
        let mut progress = PublishProgress::default();
        (progress.stored_bytes, progress.size_bytes) = self.storing.read();
        progress.copied_bytes = self.copying.read().0;
        progress.waiting_for = self.copying.note();
        if let Some(review) = self.review.get() {
            (progress.files, progress.warnings) = (Some(review.files), review.warnings.clone());
        }
        (progress != PublishProgress::default()).then_some(progress)
    }
}

impl Node {
    /// Sets the value of a reference, saves it and announces it.
    ///
    /// # Errors
    /// `usage` for an invalid name, value or duration; `limit_reached`; `disk_full`.
    pub async fn publish_reference(
        &self,
        request: PublishReference,
    ) -> Result<Reference, ApiError> {
        let full = PublishContent {
            name: request.name,
            value: Some(request.value),
            lifetime_s: request.lifetime_s,
            ttl_s: request.ttl_s,
            keepers: request.keepers,
            no_wait: request.no_wait,
            ..Default::default()
        };
        self.publish_content(full).await
    }

    /// Publishes a file, a folder or a value, and waits for its keepers unless the request says not to.
    ///
    /// # Errors
    /// Those of [`Self::publish_reference`] and [`Self::add_content`], or why a copy is missing.
    pub async fn publish_content(&self, request: PublishContent) -> Result<Reference, ApiError> {
        self.publish_with(request, &Meters::default()).await
    }

    pub(crate) async fn publish_with(
        &self,
        request: PublishContent,
        meters: &Meters,
    ) -> Result<Reference, ApiError> {
        let name = reference_name(&request.name)?;
        self.refuse_if_retired(&name).await?;
        self.publish_version(request, meters, None).await
    }

    /// Fails if another host has adopted one of this agent's references, so that no reader follows it.
    async fn refuse_if_retired(&self, name: &ReferenceName) -> Result<(), ApiError> {
        let key = ReferenceKey::Bound { owner: self.node_id(), name: name.clone() };
        let known = self.query(move |agent| agent.known_reference(&key)).await?;
        if known.is_none_or(|it| it.is_withdrawn()) {
            return Ok(());
        }
        let Some(adopter) = self.shared.content.adopter(self.node_id(), name.as_str()).await else {
            return Ok(());
        };

        let message = format!("{name} was taken over by {}", adopter.fmt_short());
        Err(ApiError::new(Code::StaleSequence, message)
            .why("that member has this agent's name too, and readers get its versions")
            .hint(format!(
                "go on from its latest version: {HOMING} ref adopt {name}; or start from nothing: \
                 {HOMING} ref withdraw {name}"
            )))
    }

    /// `adopts` is the sequence of a predecessor's binding, if the value comes from that reference.
    /// The keepers then have the content already.
    #[homing_os::boxed]
    async fn publish_version(
        &self,
        request: PublishContent,
        meters: &Meters,
        adopts: Option<Seq>,
    ) -> Result<Reference, ApiError> {
        let content = &self.shared.content;
        let name = reference_name(&request.name)?;
        check_lifetime(&request)?;

        let named = self.new_keepers(&name, &request).await?;
        self.inherit_before_publishing(&name, named.as_ref()).await?;
        let inherited = self.inherited_keepers(&name, &request).await?;
        let is_second_name = adopts.is_some() || inherited.is_some();
        let new_keepers = named.or(inherited);
        let keepers = new_keepers.clone().or_else(|| content.keepers_of(name.as_str()));
        let keepers = keepers.filter(|keepers| !keepers.names.is_empty());

        if request.wait && keepers.is_none() {
            return Err(ApiError::new(Code::Usage, format!("{name} has no keepers to wait for"))
                .hint("name them, such as --keepers tag:store"));
        }
        let waits = keepers.is_some() && !request.no_wait;

        let mut chosen = None;
        let mut agents = None;
        if let Some(keepers) = &new_keepers {
            chosen = Some(content.choose_keepers(name.as_str(), keepers).await?);
            // The core asks these to keep the record.
            agents = Some(content.agents_among(keepers).await?);
        }

        // Copy before signing, so that the name never leads to content that only we have.
        let (value, draft) = self.value_of(&name, &request, meters).await?;
        if waits
            && let Some(keepers) = &keepers
            && let Some(cid) = content_in(&value)
        {
            let copied = content.copy_ahead(name.as_str(), cid, keepers, &meters.copying).await;
            chosen = Some(copied.map_err(|error| not_published(&name, error))?);
        }

        let command = ReferenceCommand::Publish {
            name: name.clone(),
            value,
            lifetime: request.lifetime_s.map(Duration::from_secs),
            ttl: request.ttl_s.map(Duration::from_secs),
            keepers: agents,
            adopts,
        };
        // Once it is signed, the store has to hear of it even if the caller has left.
        let (node, signed_after) = (self.clone(), self.now().wall);
        let view = homing_control::agent::uninterrupted(async move {
            let content = &node.shared.content;
            if let Some(draft) = &draft {
                content.enter_version(name.as_str(), draft).await?;
            }
            let view = node.reference_command(name.as_str(), command).await?;
            content.on_published(&view, new_keepers, chosen).await?;
            if let Some(draft) = draft {
                content.settle(draft).await?;
            }
            Ok::<_, ApiError>(view)
        });
        let view = view.await??;

        if waits {
            self.until_logged(&view, signed_after).await?;
            let logs = tokio::time::timeout(LOG_KEEPER_WAIT, self.shared.history.flush(false));
            tokio::join!(content.await_copies(&view, &meters.copying), logs).0?;
        } else if is_second_name {
            // The keepers have the content, and should hear of its name before the job ends.
            let _ = tokio::time::timeout(NAMING_WAIT, content.await_copies(&view, &meters.copying))
                .await;
        }

        self.reference_of(&view).await
    }

    /// Publishes what earlier holders of this agent's name have saved as its own, with their keepers.
    ///
    /// # Errors
    /// `not_found` for a name that none of them has; why a version cannot be fetched.
    #[homing_os::boxed]
    pub(crate) async fn adopt_references(
        &self,
        request: AdoptReferences,
    ) -> Result<ReferenceList, ApiError> {
        let content = &self.shared.content;
        let wanted = request.name.as_deref().map(reference_name).transpose()?;
        let wanted = wanted.as_ref().map(ReferenceName::as_str);
        let predecessors = content.predecessors(self.node_id(), wanted).await;
        let names = match wanted {
            Some(name) => vec![name.to_owned()],
            None => content.legacy_names(&predecessors).await,
        };

        let mut references = Vec::new();
        for name in names {
            // An earlier host with this agent's own key may have saved a later version.
            content.recover(&name).await;
            let key = ReferenceKey::Bound { owner: self.node_id(), name: reference_name(&name)? };
            if self.knows_reference(key).await?
                && content.adopter(self.node_id(), &name).await.is_none()
            {
                continue;
            }

            match content.legacy(&predecessors, &name).await {
                Some(legacy) => references.push(self.adopt(&name, &legacy).await?),
                None if wanted.is_some() => {
                    let message =
                        format!("no earlier host with this agent's name and role has {name}");
                    return Err(ApiError::new(Code::NotFound, message)
                        .hint("see what its keepers have; on one of them: homing ref list"));
                }
                None => {}
            }
        }

        Ok(ReferenceList { schema: Schema::new(), references })
    }

    async fn adopt(&self, name: &str, legacy: &Legacy) -> Result<Reference, ApiError> {
        let content = &self.shared.content;
        content.take_legacy(name, legacy).await.map_err(|mut error| {
            let why = error.message_with_cause();
            error.message = format!("{name} was not taken over, because it cannot be fetched");
            // `not_found` would tell a job that nothing has been saved, and the predecessor's removal
            // is no reason either.
            if matches!(error.code, Code::NotFound | Code::NotAMember) {
                return ApiError::new(Code::PeerOffline, error.message)
                    .why(why)
                    .hint(format!("start its keepers, and try again: {HOMING} fleet members"));
            }
            error.why(why)
        })?;
        let request = PublishContent {
            name: name.to_owned(),
            value: Some(legacy.reference.record.value_text()),
            no_wait: true,
            ..Default::default()
        };
        let adopts = legacy.reference.binding.as_ref().map(|binding| binding.sequence);
        self.publish_version(request, &Meters::default(), adopts).await
    }

    /// Returns the keepers for a second name of a kept version, such as `best`.
    async fn inherited_keepers(
        &self,
        name: &ReferenceName,
        request: &PublishContent,
    ) -> Result<Option<Keepers>, ApiError> {
        let content = &self.shared.content;
        let Some(cid) = request.value.as_deref().and_then(|it| content_in(it.trim())) else {
            return Ok(None);
        };
        let keepers = content.keepers_of_version(cid).await?;
        Ok(keepers.map(|theirs| content.keepers_of(name.as_str()).unwrap_or(theirs)))
    }

    /// Returns the keepers that a request names, and `None` if the earlier ones stay.
    async fn new_keepers(
        &self,
        name: &ReferenceName,
        request: &PublishContent,
    ) -> Result<Option<Keepers>, ApiError> {
        let content = &self.shared.content;
        if content.keepers_of(name.as_str()).is_none() {
            // After a move with only the key, the keepers know who they are.
            content.recover(name.as_str()).await;
        }
        let earlier = || content.keepers_of(name.as_str()).unwrap_or_default().names;
        if request.keepers.is_none() && request.copies.is_none() {
            return Ok(None);
        }
        let mut keepers = Keepers {
            names: request.keepers.clone().unwrap_or_else(earlier),
            copies: request.copies,
            meanings: None,
        };
        keepers.names.retain(|name| !name.trim().is_empty());
        keepers.names.sort();
        keepers.names.dedup();
        keepers.check()?;
        content.note_meanings(name.as_str(), &mut keepers).await?;
        Ok(Some(keepers))
    }

    /// Fails if a folder without files would replace another version, as when a volume is not mounted.
    async fn refuse_to_empty(
        &self,
        name: &ReferenceName,
        path: &str,
        empty: ContentId,
    ) -> Result<(), ApiError> {
        let key = ReferenceKey::Bound { owner: self.node_id(), name: name.clone() };
        let current = self.query(move |agent| agent.known_reference(&key)).await?;
        let is_safe = current.is_none_or(|current| {
            current.is_withdrawn() || content_in(&current.record.value_text()) == Some(empty)
        });
        if is_safe { Ok(()) } else { Err(PublishContent::empty_folder(name.as_str(), path)) }
    }

    /// Stores the request's file or folder if it has one, and returns the value to publish.
    async fn value_of(
        &self,
        name: &ReferenceName,
        request: &PublishContent,
        meters: &Meters,
    ) -> Result<(String, Option<Draft>), ApiError> {
        let content = &self.shared.content;
        let (text, draft) = match (&request.path, &request.value) {
            (Some(path), None) => {
                content.check_volumes(request.clone()).await?;
                let what = self.selection(path.clone(), request.exclude.clone());
                let draft = content.draft_version(what, &meters.storing).await?;
                if draft.review.files == 0 && !request.force {
                    self.refuse_to_empty(name, path, draft.added.cid).await?;
                }
                meters.review.get_or_init(|| draft.review.clone());
                (draft.added.cid.to_string(), Some(draft))
            }
            (None, _) if !request.exclude.is_empty() => return Err(Excludes::misplaced()),
            (None, Some(value)) => (value.trim().to_owned(), None),
            _ => {
                return Err(ApiError::new(
                    Code::Usage,
                    "a publication needs either a path or a value",
                ));
            }
        };

        let mut value = content_path(&text).map_err(|error| {
            ApiError::new(Code::Usage, error.to_string()).hint(format!(
                "publish a CID or a path; for a file or folder, use: {HOMING} publish {name} --file PATH"
            ))
        })?;

        if name.as_str() == SETTING_NAME && Mode::from_setting(&value).is_none() {
            return Err(ApiError::new(Code::Usage, format!("{value} is not a valid DHT mode"))
                .why(format!("{SETTING_NAME} sets the mode when dht.network_key is this agent"))
                .hint("use /homing/dht/kademlia or /homing/dht/cluster/64"));
        }

        // The slash marks a folder, so that no reader takes the manifest for the file.
        if let Some(cid) = content_in(&value)
            && content.is_folder(cid).await
        {
            value = format!("/ipfs/{cid}/");
        }
        Ok((value, draft))
    }
}

/// Refuses what the core would, before anything is copied.
fn check_lifetime(request: &PublishContent) -> Result<(), ApiError> {
    let Some(lifetime) = request.lifetime_s.filter(|it| *it > 0) else { return Ok(()) };
    let ttl = Duration::from_secs(request.ttl_s.unwrap_or(0));
    homing_core::references::check_times(Duration::from_secs(lifetime), ttl)
        .map_err(|why| ApiError::new(Code::Usage, why))
}

fn not_published(name: &ReferenceName, mut cause: ApiError) -> ApiError {
    let why = cause.message_with_cause();
    cause.message = format!("{name} was not published, because a copy is missing");
    let anyway = "to publish without that copy, add --no-wait";
    let hint =
        cause.hint.take().map_or_else(|| anyway.to_owned(), |hint| format!("{hint}; {anyway}"));
    cause.why(why).hint(hint)
}
