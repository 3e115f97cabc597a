//! What owners and keepers remember about copies. A restart finds all of it out again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use homing_api::ApiError;
use homing_audit_log::{KeptVersions, VersionIndex};
use homing_home::home::Home;
use homing_types::{Mono, NodeId, Reference, Wall};
use parking_lot::Mutex;

use super::list::Keepers;
use crate::content::store::versions::Label;

/// How long a keeper's announcement may trail its word.
pub(super) const ANNOUNCING_TIME: Duration = Duration::from_secs(1);

/// The copies of each of this agent's references, by name.
#[derive(Debug, Default)]
pub(crate) struct Copies(Mutex<BTreeMap<String, Placement>>);

#[derive(Debug, Default)]
pub(super) struct Placement {
    pub keepers: BTreeMap<NodeId, Option<Held>>,
    /// The value and keepers of the last attempt, and why it failed.
    pub problem: Option<(String, Keepers, ApiError)>,
    pub tried: Mono,
    /// When its upkeep was last started, and for which sequence.
    pub started: Option<(Mono, u64)>,
    /// Held while a version is handed out. Versions that come meanwhile skip to the latest.
    pub turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Clone, Debug)]
pub(super) struct Held {
    pub value: String,
    pub sequence: u64,
    pub ends: Wall,
    pub confirmed: Mono,
}

impl Held {
    pub(super) fn of(reference: &Reference, confirmed: Mono) -> Self {
        let record = &reference.record;
        Self {
            value: record.value_text(),
            sequence: record.sequence,
            ends: record.ends(),
            confirmed,
        }
    }
}

impl Placement {
    /// Returns whether every keeper is known to have this version.
    pub(super) fn is_settled(&self, reference: &Reference) -> bool {
        let has_it = |held: &Held| {
            held.sequence == reference.record.sequence && held.ends == reference.record.ends()
        };
        !self.keepers.is_empty() && self.keepers.values().all(|it| it.as_ref().is_some_and(has_it))
    }
}

impl Copies {
    /// Counts the references whose upkeep is under way.
    pub(super) fn in_turn(&self) -> usize {
        self.0.lock().values().filter(|it| Arc::strong_count(&it.turn) > 1).count()
    }

    /// Stops counting the copies that were confirmed before `asked` by the keepers in `is_lost`.
    pub(super) fn discount(&self, asked: Mono, is_lost: impl Fn(&NodeId) -> bool) {
        for placement in self.0.lock().values_mut() {
            for (keeper, held) in &mut placement.keepers {
                held.take_if(|held| {
                    is_lost(keeper) && asked.since(held.confirmed) >= ANNOUNCING_TIME
                });
            }
        }
    }

    /// Lists the running keepers that have any copy.
    pub(crate) fn holders(&self) -> BTreeSet<NodeId> {
        let all = self.0.lock();
        let keepers = all.values().flat_map(|it| &it.keepers);
        keepers.filter(|(_, held)| held.is_some()).map(|(keeper, _)| *keeper).collect()
    }

    /// Returns the keepers that were last chosen for a name.
    pub(super) fn chosen(&self, name: &str) -> BTreeSet<NodeId> {
        self.0.lock().get(name).map_or_default(|it| it.keepers.keys().copied().collect())
    }

    /// Forgets a withdrawn name unless a keeper still has to hear of that, and returns whether it has.
    pub(super) fn forget_once_told(&self, name: &str, withdrawal: &Reference) -> bool {
        let mut all = self.0.lock();
        let is_told =
            all.get(name).is_none_or(|it| it.keepers.is_empty() || it.is_settled(withdrawal));
        if is_told {
            all.remove(name);
        }
        is_told
    }

    pub(super) fn with<T>(&self, name: &str, act: impl FnOnce(&mut Placement) -> T) -> T {
        act(self.0.lock().entry(name.to_owned()).or_default())
    }
}

/// When each kept reference is next looked after, with its sequence then; `None` while it is.
#[derive(Debug, Default)]
pub(crate) struct Duties(pub(super) Mutex<BTreeMap<Label, Option<(Mono, u64)>>>);

/// The causes of `keeper_full`.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// What this keeper has had no room for, and when.
    pub own: BTreeMap<Label, (Mono, String)>,
    /// The names of the other keepers that are full, if this agent administers their fleet.
    pub full_keepers: Vec<String>,
    /// When the trackers may be asked for them again.
    pub next_search: Mono,
}

/// How far an owner has got its references back in this run.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// When each keeper has sent its whole list.
    pub(super) lists: BTreeMap<NodeId, Mono>,
    /// Whether all keepers that were running have done so.
    pub(super) is_done: bool,
    /// When the trackers were last asked which keepers run.
    pub(super) counted: Mono,
    /// The names that keepers have from a stolen key.
    pub(super) disowned: BTreeSet<String>,
}

/// The versions in this agent's own logs, and those that it has been given.
pub(crate) struct Versions {
    pub(super) index: VersionIndex,
    pub(super) kept: KeptVersions,
}

impl Versions {
    pub(crate) fn new(home: &Path) -> Self {
        Self { index: VersionIndex::new(&Home::at(home).audit()), kept: KeptVersions::new(home) }
    }
}
