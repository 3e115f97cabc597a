//! Raises `keeper_full` on a keeper that has no room, and on its fleet's administrator.
//!
//! The keeper tells its trackers. The administrator asks them when a user looks, so a fleet without
//! a full keeper sends nothing.

use std::time::Duration;

use homing_api::{ApiError, Code};
use homing_core::io::{Holding, PeerRef};
use homing_core::{Answer, Command};

use super::state::Refusals;
use crate::content::limits::{RESTING_PAUSE, SEARCH_PAUSE, SHOWN_MAX};
use crate::content::role::Content;
use crate::content::store::versions::Label;

/// How long `status` waits for the trackers.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

impl Content {
    /// Reports a version that did not fit, and deletes the parts that had arrived.
    pub(super) async fn note_outcome(&self, label: &Label, error: Option<&ApiError>) {
        let now = self.mono();
        let Some(error) = error else {
            // A job with a name for each run never offers the refused one again.
            return self.edit_refusals(|all| {
                all.own
                    .retain(|refused, (at, _)| refused != label && now.since(*at) < RESTING_PAUSE);
            });
        };

        let (Label::Kept(Some(owner), name), Code::LimitReached | Code::DiskFull) =
            (label, error.code)
        else {
            return;
        };

        let text = format!("{}/{name}: {}", self.label(*owner).await, error.message_with_cause());
        self.edit_refusals(|all| {
            if all.own.len() >= SHOWN_MAX && !all.own.contains_key(label) {
                all.own.pop_first();
            }
            all.own.insert(label.clone(), (now, text));
        });

        let has_record = self.known(*owner, name).await.is_some();
        let label = label.clone();
        let _ = self
            .with_store(move |store| store.edit_book(|book| book.abandon(&label, has_record)))
            .await;
    }

    pub(crate) fn on_space_freed(&self) {
        self.edit_refusals(|all| all.own.clear());
    }

    /// Asks the trackers which keepers are full, if this agent administers a fleet.
    pub async fn find_full_keepers(&self) {
        let agent = &self.dialer.agent;
        let now = agent.now();
        let is_due = self.refusals.lock().next_search <= now.mono;
        let administers =
            move |core: &homing_core::Agent| core.fleets(now).iter().any(|it| it.administered);
        if !is_due || !agent.query(administers).await.unwrap_or(false) {
            return;
        }
        self.refusals.lock().next_search = now.mono.after(SEARCH_PAUSE);
        let search = agent.raw_command(Command::FindHolders(Holding::FULL_KEEPER));
        let answer = tokio::time::timeout(SEARCH_TIMEOUT, search).await;
        let Ok(Ok(Ok(Answer::Holders(keepers)))) = answer else { return };
        let mut names = Vec::new();
        for keeper in keepers.unwrap_or_default() {
            let _ =
                tokio::time::timeout(SEARCH_TIMEOUT, agent.ask_fleets(&PeerRef::NodeId(keeper)))
                    .await;
            names.push(self.label(keeper).await);
        }
        names.sort();
        self.edit_refusals(|all| all.full_keepers = names);
    }

    fn edit_refusals(&self, edit: impl FnOnce(&mut Refusals)) {
        let mut all = self.refusals.lock();
        let had_room = all.own.is_empty();
        edit(&mut all);
        let own = all.own.values().map(|(_, text)| text.clone());
        let others = all.full_keepers.iter().map(|name| format!("{name} is full"));
        self.dialer.health.set_all("keeper_full", own.chain(others));
        if had_room != all.own.is_empty() {
            self.changed.notify_one();
        }
    }
}
