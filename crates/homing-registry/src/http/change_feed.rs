//! Follows the change log, including writes by other instances, to invalidate cached responses and
//! feed event streams. Also sweeps expired entities and starts due card fetches and lookups.

use std::sync::Weak;
use std::time::Duration;

use super::{Shared, card_queue, clock, refresh};
use crate::storage::Subject;

/// Changes read at once.
const BATCH: u32 = 512;
/// How often expired entities are swept.
const SWEEP: Duration = Duration::from_secs(30);

/// Runs until the registry is dropped.
pub(super) async fn follow(registry: Weak<Shared>) {
    let (mut position, mut journal) = (None, None);
    let mut swept = clock::mono();
    loop {
        let (poll, woken) = {
            let Some(app) = registry.upgrade() else { return };
            catch_up(&app, &mut position).await;
            read_journal(&app, &mut journal).await;
            card_queue::start_due(&app);
            refresh::start_due(&app);
            if clock::mono().since(swept) >= SWEEP {
                swept = clock::mono();
                sweep(&app).await;
            }
            (app.settings.poll, app.events.woken())
        };
        tokio::select! {
            () = tokio::time::sleep(poll) => {}
            () = woken.notified() => {}
        }
    }
}

async fn catch_up(app: &Shared, position: &mut Option<u64>) {
    // The first round only finds the end of the log, from which the later ones follow it.
    let Some(mut at) = *position else {
        if let Ok(totals) = app.storage.totals(clock::now()).await {
            app.events.begin(totals.changes);
            *position = Some(totals.changes);
        }
        return;
    };

    loop {
        let changes = match app.storage.changes(at, BATCH).await {
            Ok(changes) => changes,
            Err(error) => {
                tracing::debug!(%error, "cannot read the change log");
                return;
            }
        };
        if changes.is_empty() {
            return;
        }

        // Forget before telling subscribers, so that one who reacts does not read the old answer.
        for change in &changes {
            app.answers.forget(&change.node_id, change.name.as_ref());
            at = change.number;
        }
        *position = Some(at);
        app.events.push(changes);
    }
}

/// Follows the journal, which also has the cards and heartbeats, and wakes the other registries.
async fn read_journal(app: &Shared, position: &mut Option<u64>) {
    let Some(at) = position else {
        // The last entry may not be committed yet.
        *position = app.storage.journal_end().await.ok().map(|end| end.saturating_sub(1));
        return;
    };
    while let Ok(entries) = app.storage.journal(*at, BATCH).await
        && let Some(last) = entries.last()
    {
        *at = last.number;
        for entry in &entries {
            if let Subject::Entity(agent) = &entry.subject {
                app.answers.forget(agent, None);
            }
        }
        app.mesh.journal_end.send_replace(*at);
    }
}

async fn sweep(app: &Shared) {
    match app.storage.sweep(clock::now()).await {
        Ok(swept) if swept.expired + swept.tombstones > 0 => {
            tracing::debug!(
                "swept {} expired entities, {} tombstones",
                swept.expired,
                swept.tombstones
            );
            app.events.wake();
        }
        Ok(_) => {}
        Err(error) => tracing::warn!(%error, "cannot remove expired entities"),
    }
}
