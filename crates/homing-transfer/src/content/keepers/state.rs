//! What owners and keepers remember about copies. A restart finds all of it out again.

use std::collections::BTreeMap;
use std::sync::Arc;

use homing_api::ApiError;
use homing_base::{Mono, NodeId, Wall};
use parking_lot::Mutex;

use super::list::Keepers;
use crate::content::store::versions::Label;

/// The copies of each of this agent's references, by name.
#[derive(Debug, Default)]
pub(crate) struct Copies(Mutex<BTreeMap<String, Placement>>);

#[derive(Debug, Default)]
pub(super) struct Placement {
    pub keepers: BTreeMap<NodeId, Option<Held>>,
    /// The value and keepers of the last attempt, and why it failed.
    pub problem: Option<(String, Keepers, ApiError)>,
    pub tried: Mono,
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

impl Copies {
    pub(super) fn with<T>(&self, name: &str, act: impl FnOnce(&mut Placement) -> T) -> T {
        act(self.0.lock().entry(name.to_owned()).or_default())
    }
}

/// When each kept reference is next looked after, with its sequence then; `None` while it is.
#[derive(Debug, Default)]
pub(crate) struct Duties(pub(super) Mutex<BTreeMap<Label, Option<(Mono, u64)>>>);
