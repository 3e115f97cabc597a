//! The operations behind `ref` and `resolve REF`.

use std::time::Duration;

use data_encoding::BASE64;
use homing_api::agent::Done;
use homing_api::references::{
    KeepReference, Keeper, Reference as ApiReference, ReferenceList, ReferenceRecord,
    ReferenceResolution, ReferenceState, ResolveReference, TakeReference, WithdrawRequest,
};
use homing_api::{ApiError, Code, HOMING, Plan, Schema, Stamp};
use homing_content::content::keepers::content_in;
use homing_control::agent::expect_answer;
use homing_control::reference_watch::state_of;
use homing_core::io::{ReferenceCommand, ReferenceKey, ReferenceView};
use homing_core::writes::Subject;
use homing_core::{Answer, Command};
use homing_types::fleet::limits::NEVER;
use homing_types::{IpnsName, Reference, ReferenceName};

use super::millis;
use super::peers::{layer_name, within};
use crate::node::Node;

/// The timeout for looking up a reference's owner by name.
const OWNER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for a link to a reference's owner, before its keepers are asked instead.
const OWNER_LINK_MAX: Duration = Duration::from_secs(3);
/// How long a listing waits for references that keepers may return after a move.
const RECOVERY_WAIT_MAX: Duration = Duration::from_secs(3);
/// How long `status` repeats that a listing was incomplete.
const DOUBT_SHOWN: Duration = Duration::from_secs(60);
/// The retry interval for `references.keep` entries whose owner is not found yet.
const KEEP_RETRY: Duration = Duration::from_secs(30);
/// Time allowed for checking the IPNS name after resolving `OWNER/NAME`.
const IPNS_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Renews and announces a reference.
    ///
    /// # Errors
    /// `not_found`, `withdrawn`.
    pub async fn renew_reference(&self, name: &str) -> Result<ApiReference, ApiError> {
        let command = ReferenceCommand::Renew(reference_name(name)?);
        self.has_reference(&reference_name(name)?).await?;
        let view = self.reference_command(name, command).await?;
        self.shared.content.wake();
        self.reference_of(&view).await
    }

    /// Withdraws a reference and retires its key.
    ///
    /// # Errors
    /// `not_found`; `would_undo` if that deletes its content, without consent.
    pub async fn withdraw_reference(
        &self,
        request: &WithdrawRequest,
    ) -> Result<ApiReference, ApiError> {
        let name = reference_name(&request.name)?;
        self.has_reference(&name).await?;
        let key = ReferenceKey::Bound { owner: self.node_id(), name: name.clone() };
        let plan =
            self.plan_release(&key, format!("withdraw {name}, and retire its IPNS name")).await?;

        let view = if plan.goes_ahead(&request.apply)? {
            let view =
                self.reference_command(&request.name, ReferenceCommand::Withdraw(name)).await?;
            self.shared.content.on_published(&view, None, None).await?;
            view
        } else {
            let now = self.now();
            let find = move |agent: &homing_core::Agent| {
                agent.references(now).into_iter().find(|view| view.key == key)
            };
            let unknown =
                || ApiError::new(Code::NotFound, format!("this agent has no reference {name}"));
            self.query(find).await?.ok_or_else(unknown)?
        };
        Ok(ApiReference { plan: Some(plan), ..self.reference_of(&view).await? })
    }

    /// Starts or stops keeping another agent's reference available.
    ///
    /// # Errors
    /// `usage`, `limit_reached`, or `not_found` if its owner is unknown.
    pub async fn keep_reference(&self, request: &KeepReference) -> Result<Done, ApiError> {
        let key = match self.kept_as(&request.reference).await?.filter(|_| !request.keep) {
            Some(key) => key,
            None => self.reference_key(&request.reference).await?,
        };
        let mut plan = if request.keep {
            self.expect_reference(&request.reference, &key).await?;
            Plan::on(&())
        } else {
            self.plan_release(&key, format!("stop keeping {}", request.reference)).await?
        };
        let keeping = format!("keep {}", request.reference);
        if !plan.goes_ahead(&request.apply)? {
            let kept = self.kept_as(&request.reference).await?;
            plan.note_unforeseen(request.keep && kept.is_none(), &keeping);
            return Ok(Done::after(plan));
        }

        let command = ReferenceCommand::Keep { key: key.clone(), keep: request.keep };
        let answer = self.command(&request.reference, Command::Reference(command)).await?;
        if request.keep {
            self.shared.content.wake();
        } else {
            self.shared.content.stop_keeping(&key).await?;
        }
        plan.note_unforeseen(!matches!(answer, Answer::Done { changed: false }), &keeping);
        Ok(Done::after(plan))
    }

    /// Finds a kept reference as the list shows it, since its owner may have left the fleet.
    async fn kept_as(&self, text: &str) -> Result<Option<ReferenceKey>, ApiError> {
        let Some((label, wanted)) = text.split_once('/') else { return Ok(None) };
        let now = self.now();
        let mut found = Vec::new();
        for view in self.query(move |agent| agent.references(now)).await? {
            if let ReferenceKey::Bound { owner, name } = &view.key
                && name.as_str() == wanted
                && self.summary(*owner).await?.label() == label
            {
                found.push(view.key);
            }
        }
        Ok(found.pop().filter(|_| found.is_empty()))
    }

    /// Checks that the reference exists, to catch typos.
    async fn expect_reference(&self, what: &str, key: &ReferenceKey) -> Result<(), ApiError> {
        if self.knows_reference(key.clone()).await? {
            return Ok(());
        }
        match self.newest_reference(what, key.clone(), OWNER_LOOKUP_TIMEOUT).await {
            Err(error) if error.code == Code::NotFound => {
                Err(error.hint("check the name on its owner: homing ref list"))
            }
            _ => Ok(()),
        }
    }

    /// Caches a verified external record and stores it in the DHT.
    ///
    /// # Errors
    /// If the agent has stopped or cannot write its store.
    pub async fn offer_reference(&self, reference: Reference) -> Result<bool, ApiError> {
        let command = Command::Reference(ReferenceCommand::Offer(Box::new(reference)));
        expect_answer!(Answer::Done { changed } = self.command("the record", command).await?);
        Ok(changed)
    }

    /// Announces and keeps a bound reference signed by a delegate.
    ///
    /// # Errors
    /// `signature_invalid`, `limit_reached`, or `stale_sequence` if a newer version is known.
    pub async fn take_reference(&self, request: &TakeReference) -> Result<Done, ApiError> {
        let refused =
            |why: String| ApiError::new(Code::SignatureInvalid, "invalid reference").why(why);
        let bytes = BASE64.decode(request.signed.as_bytes()).map_err(|e| refused(e.to_string()))?;
        let reference =
            Reference::verify(&bytes, self.now()).map_err(|e| refused(e.to_string()))?;
        let Some((owner, name)) = reference.owner().map(|(owner, name)| (owner, name.clone()))
        else {
            return Err(refused("it has no binding to an owner".into()));
        };

        // The offer does not fail if a newer version is known, so look at what the core has kept.
        let key = ReferenceKey::Bound { owner, name: name.clone() };
        let changed = self.offer_reference(reference.clone()).await?;
        let wanted = key.clone();
        let newest = self.query(move |agent| agent.known_reference(&wanted)).await?;
        if newest.as_ref() != Some(&reference) {
            return Err(ApiError::new(Code::StaleSequence, "a newer version is known").hint(
                format!(
                    "view it with {HOMING} resolve {owner}/{name}, or publish again to replace it"
                ),
            ));
        }

        if owner != self.node_id() {
            let command = ReferenceCommand::Keep { key, keep: true };
            self.command("the reference", Command::Reference(command)).await?;
        }
        self.shared.content.wake();
        Ok(Done::new(changed))
    }

    pub(super) async fn reference_command(
        &self,
        what: &str,
        command: ReferenceCommand,
    ) -> Result<ReferenceView, ApiError> {
        let answer = self.command(what, Command::Reference(command)).await;
        let hinted = |error: ApiError| match error.code {
            Code::NotFound => {
                error.hint(format!("list this agent's references: {HOMING} ref list"))
            }
            _ => error,
        };
        expect_answer!(Answer::Reference(view) = answer.map_err(hinted)?);
        Ok(*view)
    }

    /// Lists this agent's references and those it keeps for others.
    ///
    /// # Errors
    /// If the agent has stopped, or has none stored and cannot ask whether it has any.
    pub async fn references(&self) -> Result<ReferenceList, ApiError> {
        let content = &self.shared.content;
        let doubt = content.list_for_certain(RECOVERY_WAIT_MAX).await.err();
        let now = self.now();
        content.count_copies(&self.query(move |agent| agent.references(now)).await?).await;
        let list = self.known_references().await?;
        let health = &self.shared.health;
        match doubt {
            Some(doubt) if list.references.is_empty() => return Err(doubt),
            Some(doubt) => health.raise_until(
                "references_incomplete",
                doubt.message_with_cause(),
                homing_os::clock::since_boot().after(DOUBT_SHOWN),
            ),
            None => health.clear("references_incomplete"),
        }
        Ok(list)
    }

    /// Works like [`Self::references`] without asking the network.
    pub(crate) async fn known_references(&self) -> Result<ReferenceList, ApiError> {
        let now = self.now();
        let mut references = Vec::new();
        for view in self.query(move |agent| agent.references(now)).await? {
            if !(view.is_resting && view.is_withdrawn()) {
                references.push(self.reference_of(&view).await?);
            }
        }
        self.shared.agent.saved(Subject::OwnReferences).await?;
        Ok(ReferenceList { schema: Schema::new(), references })
    }

    /// Returns the signed record of a locally known reference.
    ///
    /// # Errors
    /// `not_found`, `usage`.
    pub async fn export_reference(&self, text: &str) -> Result<ReferenceRecord, ApiError> {
        let key = self.reference_key(text).await?;
        let known = self.query(move |agent| agent.known_reference(&key)).await?;
        self.shared.agent.saved(Subject::OwnReferences).await?;
        let reference = known.ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("no record of {text} is known here"))
                .hint(format!("look it up first: {HOMING} resolve {text}"))
        })?;
        Ok(ReferenceRecord {
            schema: Schema::new(),
            reference: text.to_owned(),
            ipns: reference.record.name().to_string(),
            record: BASE64.encode(reference.record.bytes()),
            binding: reference.binding.as_ref().map(|b| BASE64.encode(b.bytes())),
        })
    }

    /// Looks up and verifies the latest version of a reference.
    ///
    /// # Errors
    /// `not_found` (also if it has expired), `withdrawn`, `usage`.
    pub async fn resolve_reference(
        &self,
        request: ResolveReference,
    ) -> Result<ReferenceResolution, ApiError> {
        let (timeout, text) = (within(request.timeout_ms)?, request.reference.trim().to_owned());
        let key = self.reference_key(&text).await?;
        let found = self.certain_reference(&text, key, timeout).await?;

        let (record, bound) = (&found.reference.record, found.reference.owner());
        let name = bound.map(|(_, name)| name.to_string());
        let owner = self.maybe_summary(bound.map(|(owner, _)| owner)).await?;
        let peers = self.summaries(&found.peers).await?;
        Ok(ReferenceResolution {
            schema: Schema::new(),
            reference: text,
            value: record.value_text(),
            sequence: record.sequence,
            ipns: record.name().to_string(),
            owner,
            name,
            expires: Stamp(record.ends()),
            ttl_s: record.ttl.as_secs(),
            layer: layer_name(found.layer).to_owned(),
            replicas: found.replicas.into(),
            agreed: found.agreed.into(),
            peers,
            elapsed_ms: millis(found.elapsed),
            record: BASE64.encode(record.bytes()),
            binding: found.reference.binding.as_ref().map(|b| BASE64.encode(b.bytes())),
        })
    }

    /// Looks a reference up, and says `not_found` only if that is certain.
    pub(super) async fn certain_reference(
        &self,
        text: &str,
        key: ReferenceKey,
        timeout: Duration,
    ) -> Result<homing_core::io::ReferenceResolution, ApiError> {
        let found = self.newest_reference(text, key.clone(), timeout).await;
        let is_missing = found.as_ref().is_err_and(|error| error.code == Code::NotFound);
        let (ReferenceKey::Bound { owner, name }, true) = (&key, is_missing) else { return found };
        self.shared.content.find_for_certain(*owner, name.as_str()).await?;
        if self.knows_reference(key.clone()).await? {
            if *owner == self.node_id() {
                // It has just come back, and has outlived its lifetime meanwhile.
                self.reference_command(text, ReferenceCommand::Renew(name.clone())).await?;
            }
            return self.look_up_reference(text, key, timeout).await;
        }
        Err(ApiError::new(Code::NotFound, format!("{text} was not found"))
            .why("nobody who was asked has it")
            .hint("on its owner: homing ref list; a former member's are under NODEID/NAME"))
    }

    pub(super) async fn knows_reference(&self, key: ReferenceKey) -> Result<bool, ApiError> {
        self.query(move |agent| agent.known_reference(&key).is_some()).await
    }

    /// Like [`Node::resolve_reference`], but takes a parsed key and returns the core's result.
    ///
    /// # Errors
    /// `not_found` (also if it has expired), `withdrawn`.
    pub async fn newest_reference(
        &self,
        what: &str,
        key: ReferenceKey,
        timeout: Duration,
    ) -> Result<homing_core::io::ReferenceResolution, ApiError> {
        let started = self.now().mono;
        self.gather_versions(&key, timeout).await;
        let left = timeout.saturating_sub(self.now().mono.since(started));
        let by_name = self.look_up_reference(what, key.clone(), left).await;
        let known = |key: ReferenceKey| self.query(move |agent| agent.known_reference(&key));
        let bound = known(key.clone()).await?.filter(|r| r.binding.is_some() && !r.is_withdrawn());
        let Some(bound) = bound else { return by_name };
        // A delegate may have published under the IPNS name only. The core merges what this finds.
        let left = timeout.saturating_sub(self.now().mono.since(started)).min(IPNS_CHECK_TIMEOUT);
        let ipns = ReferenceKey::Ipns(*bound.record.name());
        match (self.look_up_reference(what, ipns, left).await, known(key).await?) {
            (Ok(mut found), Some(merged))
                if merged.record != bound.record
                    && merged.record == found.reference.record
                    && !merged.is_withdrawn() =>
            {
                (found.reference, found.elapsed) = (merged, self.now().mono.since(started));
                Ok(found)
            }
            _ => by_name,
        }
    }

    /// Connects to a reference's owner, who knows the latest version, or else asks its keepers.
    async fn gather_versions(&self, key: &ReferenceKey, timeout: Duration) {
        let content = &self.shared.content;
        let has_fleet = content.has_fleet().await;
        let gather = async {
            match key {
                ReferenceKey::Bound { owner, name } if *owner == self.node_id() => {
                    content.recover(name.as_str()).await;
                }
                // Peers that trust each other are linked whenever they can be.
                _ if !has_fleet => {}
                ReferenceKey::Bound { owner, name } => {
                    if !content.link(*owner, OWNER_LINK_MAX.min(timeout / 3)).await {
                        content.recall(*owner, Some(name.as_str())).await;
                    }
                }
                ReferenceKey::Ipns(_) => {}
            }
        };
        let _ = tokio::time::timeout(timeout * 2 / 3, gather).await;
    }

    async fn look_up_reference(
        &self,
        what: &str,
        key: ReferenceKey,
        timeout: Duration,
    ) -> Result<homing_core::io::ReferenceResolution, ApiError> {
        let answer = self.command(what, Command::ResolveReference { key, timeout }).await?;
        expect_answer!(Answer::ReferenceResolved(found) = answer);
        Ok(*found)
    }

    /// Parses an IPNS name, a local reference name or `AGENT/NAME`.
    ///
    /// # Errors
    /// `usage` for invalid syntax; `not_found` or `ambiguous_name` for the agent.
    pub async fn reference_key(&self, text: &str) -> Result<ReferenceKey, ApiError> {
        let text = text.trim();
        if let Ok(name) = text.parse::<IpnsName>() {
            return Ok(ReferenceKey::Ipns(name));
        }

        // One of this agent's own names comes first. After a move, only its keepers may know it.
        let own = text.parse::<ReferenceName>().ok();
        let own_key = |name| ReferenceKey::Bound { owner: self.node_id(), name };
        if let Some(key) = own.clone().map(own_key) {
            if !self.knows_reference(key.clone()).await? {
                self.shared.content.recover(text).await;
            }
            if self.knows_reference(key.clone()).await? {
                return Ok(key);
            }
        }

        let unknown = match text.split_once('/') {
            Some((owner, name)) => {
                let name = reference_name(name)?;
                let content = &self.shared.content;
                match content.find_agent(owner).await {
                    Ok(found) => {
                        // A node ID means that host, but a name means whoever carries on its work.
                        let adopter = if found.to_string().starts_with(owner) {
                            None
                        } else {
                            content.adopter(found, name.as_str()).await
                        };
                        return Ok(ReferenceKey::Bound { owner: adopter.unwrap_or(found), name });
                    }
                    Err(error) => match content.owner_with_short_id(owner).await {
                        Some(owner) => return Ok(ReferenceKey::Bound { owner, name }),
                        None => error,
                    },
                }
            }
            None => ApiError::new(Code::NotFound, format!("this agent has no reference {text}"))
                .hint("for another agent's reference, use AGENT/NAME or its IPNS name (k51…)"),
        };

        // This agent's own names can have slashes too.
        let Some(name) = own else { return Err(unknown) };
        if self.has_reference(&name).await? { Ok(own_key(name)) } else { Err(unknown) }
    }

    /// Returns whether this agent has a reference, which after a move the fleet may have to return.
    async fn has_reference(&self, name: &ReferenceName) -> Result<bool, ApiError> {
        let content = &self.shared.content;
        let key = ReferenceKey::Bound { owner: self.node_id(), name: name.clone() };
        content.recover(name.as_str()).await;
        if self.knows_reference(key.clone()).await? {
            return Ok(true);
        }
        if content.has_fleet().await {
            // Only a tracker returns references unasked, but any node answers a lookup.
            let _ = self.look_up_reference(name.as_str(), key.clone(), OWNER_LOOKUP_TIMEOUT).await;
        }
        content.find_for_certain(self.node_id(), name.as_str()).await?;
        self.knows_reference(key).await
    }

    pub(super) async fn reference_of(
        &self,
        view: &ReferenceView,
    ) -> Result<ApiReference, ApiError> {
        let now = self.now();
        let (owner, name) = match &view.key {
            ReferenceKey::Bound { owner, name } => {
                (Some(self.summary(*owner).await?), Some(name.to_string()))
            }
            ReferenceKey::Ipns(_) => (None, None),
        };

        let mut keepers = Vec::new();
        for copy in self.shared.content.copies_of(view) {
            let holds_until =
                copy.holds_until.map(|ends| Stamp(if view.is_lasting() { NEVER } else { ends }));
            let id = copy.peer;
            let trusted =
                self.query(move |agent| agent.access(now, id).relation().is_trusted()).await?;
            keepers.push(Keeper { peer: self.summary(id).await?, holds_until, trusted });
        }

        let shown = match (&owner, &name) {
            (Some(_), Some(name)) if view.own => name.clone(),
            (Some(owner), Some(name)) => format!("{}/{name}", owner.label()),
            _ => view.key.to_string(),
        };

        let record = view.reference.as_ref().map(|r| &r.record);
        let content = record.and_then(|record| content_in(&record.value_text()));
        let has_copy = keepers.iter().any(|keeper| keeper.holds_until.is_some());
        // Copies of the record alone do not make content outlive its owner.
        let state = match (state_of(view, now.wall), content) {
            (ReferenceState::Ok, Some(_)) if !has_copy && self.shared.content.has_keepers(view) => {
                ReferenceState::Alone
            }
            (ReferenceState::Ok, Some(cid))
                if !has_copy && !self.shared.content.has_all(cid).await =>
            {
                ReferenceState::Unknown
            }
            (state, _) => state,
        };

        let remaining =
            if view.is_lasting() { NEVER.since(now.wall) } else { view.remaining(now.wall) };
        Ok(ApiReference {
            schema: Schema::new(),
            reference: shown,
            own: view.own,
            state,
            owner,
            name,
            ipns: record.map(|r| r.name().to_string()),
            value: record.map(|r| r.value_text()),
            sequence: record.map(|r| r.sequence),
            expires: record.map(|r| Stamp(r.ends())),
            remaining_s: remaining.as_secs(),
            lifetime_s: view.lifetime.as_secs(),
            ttl_s: record.map(|r| r.ttl.as_secs()),
            keepers,
            replicas: view.replicas.map(|(kept, _)| kept as u64),
            replicas_asked: view.replicas.map(|(_, asked)| asked as u64),
            next: view.next.map(Stamp),
            plan: None,
        })
    }

    /// Starts keeping each entry of `references.keep` once its owner is found.
    pub(crate) async fn keep_configured(self) {
        let mut open = self.shared.config.references.keep.clone();
        while !open.is_empty() {
            let mut left = Vec::new();
            for reference in open {
                let request = KeepReference {
                    reference: reference.clone(),
                    keep: true,
                    apply: Default::default(),
                };
                // An invalid entry would never succeed, so only the other failures are tried again.
                match self.keep_reference(&request).await {
                    Ok(_) => {}
                    Err(error) if error.code == Code::Usage => {
                        tracing::warn!(%reference, %error, "invalid entry in references.keep");
                    }
                    Err(error) => {
                        tracing::debug!(%reference, %error, "cannot keep the reference yet");
                        left.push(reference);
                    }
                }
            }
            open = left;

            tokio::select! {
                () = self.shared.agent.ended() => return,
                () = tokio::time::sleep(KEEP_RETRY) => {}
            }
        }
    }
}

pub(super) fn reference_name(text: &str) -> Result<ReferenceName, ApiError> {
    text.trim().parse().map_err(|e: homing_types::reference::ReferenceNameError| {
        let shown: String = text.chars().take(80).collect();
        ApiError::new(Code::Usage, format!("{shown:?} is not a valid reference name"))
            .why(e.to_string())
            .hint("use lowercase segments separated by /, such as planner/checkpoint")
    })
}
