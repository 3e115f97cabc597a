//! Chooses the registries to link to, and runs a follower for each one that is linked or listed.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use homing_types::{InstanceId, NodeId};
use tokio::task::{AbortHandle, JoinSet};

use super::follow;
use super::limits::{CHOICE_INTERVAL, FOLLOWED_MAX, LINKED_MAX, REVIEW_INTERVAL};
use crate::entity::Source;
use crate::http::exchange::{Peer, REGISTRY_SERVICE};
use crate::http::{App, Registry, clock};
use crate::limits::PAGE_MAX;
use crate::listing::service_tag;
use crate::storage::Filter;

impl Registry {
    /// Follows the other registries until it is dropped.
    pub async fn follow_mesh(self) {
        tokio::join!(keep_links(&self.shared), keep_followers(&self.shared));
    }
}

async fn keep_links(app: &App) {
    let (me, mut chosen) = (app.network.node_id(), BTreeSet::new());
    let filter = Filter { tags: vec![service_tag(REGISTRY_SERVICE)], ..Filter::default() };
    loop {
        if let Ok(page) = app.storage.page(clock::now(), &filter, None, PAGE_MAX).await {
            // The others are instances on this database, or have no node.
            let others = page.items.iter().filter(|it| it.source != Source::Registered);
            let mut others: Vec<_> = others.map(|it| it.node_id()).filter(|id| *id != me).collect();
            // Each registry prefers different ones, so that none has to serve all.
            others.sort_by_key(|id| std::array::from_fn::<u8, 32, _>(|n| id.0[n] ^ me.0[n]));
            let wanted: BTreeSet<_> = others.into_iter().take(LINKED_MAX).collect();
            if wanted != chosen {
                app.network.link_registries(wanted.clone()).await;
                chosen = wanted;
            }
        }
        tokio::time::sleep(CHOICE_INTERVAL).await;
    }
}

async fn keep_followers(app: &App) {
    let mut tasks = JoinSet::new();
    for url in &app.settings.peers {
        tasks.spawn(follow::run(Arc::clone(app), Peer::Url(url.clone()), Arc::default()));
    }

    let mut running: HashMap<(NodeId, InstanceId), AbortHandle> = HashMap::new();
    // A position outlasts a link, but not an instance, whose successor may have another database.
    let mut positions: HashMap<(NodeId, InstanceId), Arc<AtomicU64>> = HashMap::new();
    loop {
        let mut linked = app.network.linked_registries().await;
        linked.truncate(FOLLOWED_MAX);

        // An aborted follower cannot remove its own entry from `answering`.
        for ((peer, _), task) in running.extract_if(|key, _| !linked.contains(key)) {
            task.abort();
            app.mesh.answering.lock().remove(&Peer::Node(peer));
        }

        if positions.len() > 2 * FOLLOWED_MAX {
            positions.retain(|key, _| linked.contains(key));
        }

        for key in linked {
            running.entry(key).or_insert_with(|| {
                let position = Arc::clone(positions.entry(key).or_default());
                tasks.spawn(follow::run(Arc::clone(app), Peer::Node(key.0), position))
            });
        }

        // The set keeps each ended task until it is joined.
        while tasks.try_join_next().is_some() {}
        tokio::time::sleep(REVIEW_INTERVAL).await;
    }
}
