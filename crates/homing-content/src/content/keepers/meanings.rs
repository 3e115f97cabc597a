//! Keeps each name and tag on a list of keepers with those whom its owner meant.
//!
//! A tag stays in its fleet. A name stays with its member, or passes to one in the same role.

use std::collections::BTreeMap;
use std::time::Duration;

use homing_api::{ApiError, Code, HOMING};
use homing_control::agent::{expect_answer, peer_ref};
use homing_core::io::{Meaning, PeerRef, Replica};
use homing_core::{Agent, Answer, Command};
use homing_types::NodeId;
use homing_types::fleet::{FleetId, TagRef};
use tracing::debug;

use super::list::Keepers;
use super::spread::Version;
use crate::content::role::{Content, service};
use crate::content::store::versions::{Group, Label};

/// The time allowed for finding a tag's members.
const TAG_LOOKUP_MAX: Duration = Duration::from_secs(5);

impl Content {
    /// Notes what a new list of a reference's keepers means. A job names its keepers at each save,
    /// and each run may have a reference of its own. So what has been on any of this agent's lists keeps
    /// its meaning, unless this agent has left that fleet.
    ///
    /// # Errors
    /// `not_found`, `ambiguous_name`, `name_taken`; the denial of a tag.
    pub async fn note_meanings(&self, name: &str, keepers: &mut Keepers) -> Result<(), ApiError> {
        let joined = |agent: &Agent| agent.fleet_state().ids(None).collect::<Vec<_>>();
        let joined = self.dialer.agent.query(joined).await?;
        let mut earlier = BTreeMap::new();
        self.store.read_book(|book| {
            let own = book.entries(Group::All).filter(|it| matches!(it.label, Label::Own(_)));
            for (text, meaning) in
                own.filter_map(|it| it.keepers.as_ref()?.meanings.as_ref()).flatten()
            {
                earlier.entry(text.clone()).or_insert_with(|| meaning.clone());
            }
        });
        earlier.extend(self.keepers_of(name).and_then(|it| it.meanings).unwrap_or_default());
        earlier
            .retain(|_, it| it.fleets.is_empty() || it.fleets.iter().any(|f| joined.contains(f)));
        let mut meanings = BTreeMap::new();
        for text in keepers.agents() {
            let (_, meaning) = self.agent_meant(text, earlier.get(text)).await?;
            meanings.extend(meaning.map(|it| (text.clone(), it)));
        }
        for (text, tag) in keepers.tags() {
            meanings.insert(text.clone(), self.members_meant(&tag, earlier.get(text)).await?.1);
        }
        keepers.meanings = Some(meanings);
        Ok(())
    }

    /// Finds the keepers that are single agents.
    ///
    /// # Errors
    /// As for [`Self::note_meanings`].
    pub async fn agents_among(&self, keepers: &Keepers) -> Result<Vec<NodeId>, ApiError> {
        let mut agents = Vec::new();
        for text in keepers.agents() {
            agents.push(self.agent_meant(text, keepers.meaning(text)).await?.0);
        }
        Ok(agents)
    }

    /// Finds a keeper that is a single agent, and says what its name means from now on.
    pub(super) async fn agent_meant(
        &self,
        text: &str,
        saved: Option<&Meaning>,
    ) -> Result<(NodeId, Option<Meaning>), ApiError> {
        let (agent, name) = (&self.dialer.agent, peer_ref(text)?);
        if !matches!(name, PeerRef::Name(_) | PeerRef::Member(_)) {
            return Ok((self.find_agent(text).await?, None));
        }
        let found = self.find_agent(text).await;
        let meaning = agent.follow_name(&name, saved).await?;
        match meaning.as_ref().and_then(|it| it.holder) {
            Some(holder) => {
                if found.is_err() && saved.is_none_or(|it| it.holder != Some(holder)) {
                    self.refuse_provisional_name(text, holder).await?;
                }
                Ok((holder, meaning))
            }
            None => found.map(|peer| (peer, Some(Meaning::of_peer(peer)))),
        }
    }

    /// Lists the members with a tag, and says what it means from now on.
    pub(super) async fn members_meant(
        &self,
        tag: &TagRef,
        saved: Option<&Meaning>,
    ) -> Result<(Vec<Replica>, Meaning), ApiError> {
        let agent = &self.dialer.agent;

        // A tag that has a meaning is looked up only in those fleets, even if this agent has joined
        // another that uses the same tag.
        let saved: Vec<FleetId> = saved.map_or_default(|it| it.fleets.clone());
        let mut tags = vec![tag.clone()];
        if !saved.is_empty() {
            let (fleets, tag) = (saved.clone(), tag.clone());
            let in_fleets = move |agent: &Agent| -> Vec<_> {
                fleets.iter().filter_map(|id| agent.fleet_state().tag_in(*id, &tag)).collect()
            };
            tags = agent.query(in_fleets).await?;
        }

        let name = tag.to_string();
        let mut failure = tags.is_empty().then(|| {
            ApiError::new(Code::NotFound, format!("this agent has left the fleet of {name}"))
                .hint("name the keepers again with --keepers")
        });
        let mut members = BTreeMap::new();
        for tag in tags {
            let list = Command::Replicas { tag, service: Some(service()), timeout: TAG_LOOKUP_MAX };
            match self.dialer.command(&name, list).await {
                Ok(answer) => {
                    expect_answer!(Answer::Replicas(listed) = answer);
                    members.extend(listed.into_iter().map(|it| (it.peer, it)));
                }
                Err(error) => failure = Some(error),
            }
        }

        if members.is_empty() {
            return Err(failure.unwrap_or_else(|| {
                ApiError::new(Code::NotFound, format!("no other member has {name}"))
                    .hint(format!("{HOMING} fleet members"))
            }));
        }

        // A fleet that has failed to answer may still have the tag, so only a complete answer
        // changes the meaning.
        let mut fleets = saved.clone();
        if saved.len() != 1 && failure.is_none() {
            let (now, tag) = (agent.now(), tag.clone());
            fleets = agent.query(move |it| it.fleet_state().with_tag(now, &tag).collect()).await?;
            fleets.retain(|id| saved.is_empty() || saved.contains(id));
        }
        Ok((members.into_values().collect(), Meaning::within(fleets)))
    }

    /// Saves what has changed about the keepers of an own reference, such as a replacement.
    pub(super) async fn update_meanings(&self, version: &Version, new: BTreeMap<String, Meaning>) {
        let old = version.keepers.clone();
        if old.meanings.as_ref() == Some(&new)
            || self.keepers_of(&version.name).as_ref() != Some(&old)
        {
            return;
        }
        let label = Label::Own(version.name.clone());
        let saving = self.with_store(move |store| {
            store.edit_book(|book| {
                if book.get(&label).is_some_and(|it| it.keepers.as_ref() == Some(&old)) {
                    book.entry(&label).keepers = Some(Keepers { meanings: Some(new), ..old });
                }
            })
        });
        if let Err(error) = saving.await {
            debug!(%error, "cannot save who the keepers are");
        }
    }

    /// Ties the lists from version 0.4.0 to the fleets that they covered, before another is joined.
    pub(crate) async fn presume_meanings(&self) -> Result<(), ApiError> {
        let now = self.dialer.agent.now();
        let fleets =
            self.dialer.agent.query(move |it| it.fleet_state().earlier_fleets(now)).await?;

        let labels: Vec<Label> = self.store.read_book(|book| {
            let all = book.entries(Group::All);
            let old = all.filter(|it| it.keepers.as_ref().is_some_and(|it| it.meanings.is_none()));
            old.map(|it| it.label.clone()).collect()
        });
        if labels.is_empty() || fleets.is_empty() {
            return Ok(());
        }

        self.with_store(move |store| {
            store.edit_book(|book| {
                for label in &labels {
                    if book.get(label).is_some()
                        && let Some(Keepers { names, meanings, .. }) =
                            &mut book.entry(label).keepers
                    {
                        let tie = |text: &String| (text.clone(), Meaning::within(fleets.clone()));
                        meanings.get_or_insert_with(|| names.iter().map(tie).collect());
                    }
                }
            })
        })
        .await
    }
}
