//! Chooses the keepers of a reference, and hands one version to them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bao_tree::blake3;
use futures_util::future::join_all;
use homing_api::{ApiError, Code, HOMING};
use homing_core::io::{Replica, ReplicaHealth};
use homing_streams::dialer::Callee;
use homing_streams::streams::Stream;
use homing_types::fleet::TagRef;
use homing_types::{ContentId, NodeId, Reference};
use tokio::time::timeout;

use super::list::Keepers;
use super::wire::{Keep, NO_CONTENT, Step};
use crate::content::limits::{
    CONNECT_TIMEOUT, COPIES_DEFAULT, IDLE_TIMEOUT, KEEPER_SILENCE_MAX, REQUESTS_MAX,
};
use crate::content::meter::Meter;
use crate::content::passing::Ask;
use crate::content::role::{Content, service};
use crate::content::serve;
use crate::content::store::versions::Label;
use crate::content::wire::{Request, read_frame, write_frame};

/// One version of a reference, and who should keep it.
#[derive(Clone, Debug)]
pub(super) struct Version {
    pub owner: NodeId,
    pub name: String,
    pub content: Option<ContentId>,
    /// `None` while the owner waits for the copies before it signs.
    pub reference: Option<Reference>,
    pub keepers: Keepers,
}

/// The agents that can stand for one name or tag, the best first.
pub(super) struct Group {
    name: String,
    pub candidates: Vec<NodeId>,
    pub wanted: usize,
    /// The copies without which the version does not count as kept.
    required: usize,
}

/// What has come of handing a version out.
#[derive(Default)]
pub(super) struct Outcome {
    /// The keepers that have it.
    pub holders: BTreeSet<NodeId>,
    /// Those that should have it, and do not.
    pub lacking: BTreeSet<NodeId>,
    /// Why a required copy is missing.
    pub failure: Option<ApiError>,
    /// Why a further copy of a tag is missing.
    pub setback: Option<ApiError>,
}

impl Content {
    /// Finds the agent that each name was meant for, and the running members of each tag.
    pub(super) async fn groups(
        &self,
        version: &Version,
        preferred: &BTreeSet<NodeId>,
    ) -> Vec<Result<Group, ApiError>> {
        let keepers = &version.keepers;
        let mut meanings = keepers.meanings.clone().unwrap_or_default();
        let mut groups = Vec::new();
        for name in keepers.agents() {
            let found = self.agent_meant(name, keepers.meaning(name)).await;
            let holder = found.map(|(holder, meaning)| {
                meanings.extend(meaning.map(|it| (name.clone(), it)));
                holder
            });
            if holder.as_ref().ok() != Some(&version.owner) {
                let group =
                    |it| Group { name: name.clone(), candidates: vec![it], wanted: 1, required: 1 };
                groups.push(holder.map(group));
            }
        }
        for (text, tag) in keepers.tags() {
            let found = self.members_meant(&tag, keepers.meaning(text)).await;
            groups.push(found.and_then(|(members, meaning)| {
                meanings.insert(text.clone(), meaning);
                self.group_of_tag(version, &tag, members, preferred)
            }));
        }
        self.update_meanings(version, meanings).await;
        groups
    }

    pub(super) fn group_of_tag(
        &self,
        version: &Version,
        tag: &TagRef,
        members: Vec<Replica>,
        preferred: &BTreeSet<NodeId>,
    ) -> Result<Group, ApiError> {
        let name = tag.to_string();
        if let Some(copies) = version
            .keepers
            .copies
            .filter(|copies| version.owner == self.me && *copies as usize > members.len())
        {
            let message = format!(
                "{copies} copies need as many members with {name}, and it has {}",
                members.len()
            );
            return Err(ApiError::new(Code::Usage, message).hint("lower --copies, or add a member"));
        }
        let running = members.into_iter().filter(|it| it.health < ReplicaHealth::Draining);
        let mut candidates: Vec<_> =
            running.map(|it| it.peer).filter(|it| *it != version.owner).collect();
        // Every host of the owner, and every keeper, arrives at the same order.
        candidates.sort_by_cached_key(|member| {
            let draw =
                blake3::hash(&[&version.owner.0, &member.0, version.name.as_bytes()].concat());
            (!preferred.contains(member), *draw.as_bytes())
        });
        let copies = version.keepers.copies;
        let wanted = copies.unwrap_or(COPIES_DEFAULT) as usize;
        Ok(Group { name, candidates, wanted, required: copies.unwrap_or(1) as usize })
    }

    /// Hands a version to its keepers. Those in `holders` are known to have it.
    pub(super) async fn spread(
        self: &Arc<Self>,
        version: &Version,
        groups: Vec<Result<Group, ApiError>>,
        holders: &BTreeSet<NodeId>,
        meter: &Meter,
    ) -> Outcome {
        let fill = async |group: Result<Group, ApiError>| match group {
            Ok(group) => self.fill(version, group, holders, meter).await,
            Err(error) => Outcome { failure: Some(error), ..Outcome::default() },
        };
        let mut all = Outcome::default();
        for outcome in join_all(groups.into_iter().map(fill)).await {
            all.holders.extend(outcome.holders);
            all.lacking.extend(outcome.lacking);
            all.failure = all.failure.or(outcome.failure);
            all.setback = all.setback.or(outcome.setback);
        }
        all
    }

    async fn fill(
        self: &Arc<Self>,
        version: &Version,
        group: Group,
        holders: &BTreeSet<NodeId>,
        meter: &Meter,
    ) -> Outcome {
        let (have, others): (Vec<_>, Vec<_>) =
            group.candidates.iter().partition(|it| holders.contains(it));
        let mut outcome = Outcome { holders: have.into_iter().collect(), ..Outcome::default() };

        // Only as many are asked at once as copies are missing. The next candidates take the places
        // of those that fail.
        let mut others = others.into_iter();
        let mut last_error = None;
        loop {
            let next: Vec<_> =
                others.by_ref().take(group.wanted.saturating_sub(outcome.holders.len())).collect();
            if next.is_empty() {
                break;
            }
            let results =
                join_all(next.iter().map(|keeper| self.hand_over(version, *keeper, meter)));
            for (keeper, result) in next.iter().zip(results.await) {
                if result.is_ok() { &mut outcome.holders } else { &mut outcome.lacking }
                    .insert(*keeper);
                last_error = result.err().or(last_error);
            }
        }

        // Once there are enough copies, a member that has failed is no longer a keeper.
        let copies = outcome.holders.len();
        if copies >= group.wanted {
            outcome.lacking.clear();
        } else if copies >= group.required {
            outcome.setback = last_error;
        } else {
            let running = group.candidates.len();
            let message = format!(
                "{running} of the {} members that {} needs are running",
                group.required, group.name
            );
            let too_few = || {
                ApiError::new(Code::PeerOffline, message).hint(format!("{HOMING} fleet members"))
            };
            outcome.failure = Some(last_error.unwrap_or_else(too_few));
        }
        outcome
    }

    pub(super) async fn hand_over(
        self: &Arc<Self>,
        version: &Version,
        keeper: NodeId,
        meter: &Meter,
    ) -> Result<(), ApiError> {
        let label = self.label(keeper).await;
        let callee = Callee { peer: &keeper.to_string(), label: &label };
        let mut stream = match self.dialer.connect_to(callee, &service(), CONNECT_TIMEOUT).await {
            Ok(stream) => stream,
            Err(error) => {
                // The core asks a linked keeper for the record, which needs no access to content.
                if !error.retryable {
                    self.link(keeper, CONNECT_TIMEOUT).await;
                }
                return Err(error);
            }
        };
        stream.allow_lanes();

        let step = self.converse(version, &mut stream, meter).await.map_err(|error| {
            ApiError::new(Code::PeerOffline, format!("the copy to {label} was interrupted"))
                .why(error.to_string())
        })?;

        let not_kept = format!("{label} has not kept the copy");
        match step {
            Step { is_done: Some(true), .. } => {
                let _ = stream.finish(IDLE_TIMEOUT).await;
                Ok(())
            }
            Step { refusal: Some((code, text)), .. } => {
                Err(refusal(&code, not_kept, &text, &label))
            }
            _ => Err(ApiError::new(Code::ScopeDenied, not_kept).why("it sent an invalid answer")),
        }
    }

    /// Serves a keeper's requests, and returns its last word.
    async fn converse(
        self: &Arc<Self>,
        version: &Version,
        stream: &mut Stream,
        meter: &Meter,
    ) -> std::io::Result<Step> {
        let label = Label::Kept(Some(version.owner), version.name.clone());
        self.record_content(stream, "keep", version.content, Some(label)).await;

        let keep = Keep {
            name: version.name.clone(),
            reference: version.reference.as_ref().map(|it| it.to_bytes().into()),
            keepers: version.keepers.clone(),
        };
        let request = Request::last_group(version.content.unwrap_or(NO_CONTENT));
        write_frame(stream, &Request { keep: Some(Box::new(keep)), ..request }).await?;

        // From here on the keeper leads: it asks for what it lacks, on this same stream.
        let ended = || std::io::Error::other("the keeper has stopped");
        loop {
            let frame =
                timeout(KEEPER_SILENCE_MAX, read_frame(stream)).await??.ok_or_else(ended)?;
            let step = Step::parse(&frame).unwrap_or_default();
            if let Some(theirs) = &step.versions {
                self.give_versions(stream, version, theirs.clone()).await?;
                return Ok(step);
            }
            let Some(asks) = step.asks else { return Ok(step) };

            let mut requests = Vec::new();
            for _ in 0..asks.min(REQUESTS_MAX as u64) {
                requests.push(serve::read_request(stream).await?.ok_or_else(ended)?);
            }

            // The keeper may have no access to this agent's content, and gets only this version.
            let ask = Ask {
                peer: stream.peer(),
                endpoint: stream.endpoint(),
                within: version.content.unwrap_or(NO_CONTENT),
                content: requests.iter().map(|request| request.cid).collect(),
                kept_for: Some(version.owner),
            };

            let count = |bytes| {
                meter.done.fetch_add(bytes, Ordering::Relaxed);
            };
            match self.clear(&ask).await {
                Ok(publisher) => serve::send(self, stream, requests, publisher, count).await?,
                Err(refusal) => serve::withhold(stream, refusal).await?,
            }
        }
    }
}

/// Converts a keeper's refusal. Its text is the keeper's, so it is cut and cleaned.
fn refusal(code: &str, message: String, text: &str, keeper: &str) -> ApiError {
    let known = [
        Code::LimitReached,
        Code::DiskFull,
        Code::NotFound,
        Code::PeerOffline,
        Code::StaleSequence,
    ];
    let code = Code::from_text(code).filter(|it| known.contains(it)).unwrap_or(Code::ScopeDenied);
    let text: String = text.chars().filter(|c| !c.is_control()).take(300).collect();
    let error = ApiError::new(code, message).why(text);
    match code {
        Code::LimitReached | Code::DiskFull => error.hint(format!(
            "on {keeper}, free space (homing ref keep AGENT/NAME --stop) or raise content.max_bytes; \
             or name another keeper"
        )),
        _ => error,
    }
}
