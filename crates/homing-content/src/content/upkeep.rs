//! The loop that looks after the store and the copies.

use std::sync::Arc;

use homing_os::{boxed, clock};
use tracing::debug;

use super::limits;
use super::role::Content;
use super::store::{self, Store};

impl Content {
    /// Removes old versions, announces what is stored, and looks after copies, until the node stops.
    #[boxed]
    pub async fn upkeep(self: Arc<Self>) {
        let agent = &self.dialer.agent;
        if let Err(error) = self.presume_meanings().await {
            debug!(%error, "cannot save the fleets of the keepers");
        }

        agent.spawn(self.clone().keep_recovering());
        agent.spawn(self.clone().keep_telling());
        self.presume_origins().await;
        self.tidy().await;

        let mut activity = self.dialer.fleet_activity.subscribe();
        loop {
            // The mark comes before the look, so that a fleet that is joined in between is not
            // missed.
            activity.mark_unchanged();
            let had_fleet = self.has_fleet().await;
            let began = self.mono();
            self.announce().await;

            let now = agent.now();
            let Ok(views) = agent.query(move |agent| agent.references(now)).await else { return };
            self.note_named(&views);
            self.tend_own(&views);
            self.tell_keepers();

            let usual_pause = limits::UPKEEP_PAUSE * (1 + views.len() as u32 / 1_024);
            // Looking at a large store must not take more than a hundredth of the time.
            let least_pause = self.mono().since(began) * 100;
            let has_many = views.len() > limits::FEW_REFERENCES;

            self.tend_kept(views);
            let has_full_keepers = !self.refusals.lock().full_keepers.is_empty();
            if has_full_keepers {
                self.find_full_keepers().await;
            }

            if let Err(error) = self.with_store(|store| store.collect()).await {
                debug!(%error, "cannot remove old versions");
            }
            crate::sidecar::sweep(&self.home, &self.dialer).await;
            self.tended.notify_one();

            // With many references a round is costly, so not even a change starts one at once.
            if has_many {
                tokio::time::sleep((self.mono().since(began) * 10).min(limits::UPKEEP_PAUSE)).await;
            }

            let first_fleet = async {
                while activity.changed().await.is_ok() && !self.has_fleet().await {
                    tokio::time::sleep(limits::SEARCH_PAUSE).await;
                }
            };
            let pause =
                clock::on_beat(usual_pause).max(least_pause).min(limits::RECHECK_PAUSE * 10);
            tokio::select! {
                () = self.changed.notified() => {}
                // The first fleet makes the store worth announcing.
                () = first_fleet, if !had_fleet => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    async fn tidy(self: &Arc<Self>) {
        let tidy = |store: &Arc<Store>| store.tidy().map_err(|e| store::unstored(&e));
        if let Err(error) = self.with_store(tidy).await {
            debug!(%error, "cannot tidy the content store");
        }
    }
}
