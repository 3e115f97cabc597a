//! The table of who owns which task or context.
//!
//! It spans all services, because one server can have several names, and a port for each binding.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use homing_mcp::tasks::Owner;
use homing_types::{NodeId, Service};
use serde::{Deserialize, Serialize};

use super::limits::CLAIMS_MAX;

/// The fact that a service has given an ID to a caller.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    /// A digest of the ID and its kind.
    pub(super) id: u64,
    pub(super) service: Service,
    pub(super) caller: NodeId,
    /// The tool whose call has returned the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) tool: Option<String>,
    /// Whether it ends earlier claims, as when a server counts from 1 again after a restart.
    pub(super) is_sole: bool,
}

#[derive(Default)]
pub(super) struct Table {
    /// The claims by ID and serial number.
    claims: BTreeMap<(u64, u64), Arc<Claim>>,
    /// Their keys by service and caller, oldest first.
    queues: BTreeMap<Service, BTreeMap<NodeId, VecDeque<(u64, u64)>>>,
    serial: u64,
}

impl Table {
    /// Returns whose an ID is. Other services count only if this one has not given it to anyone.
    pub(super) fn owner(&self, id: u64, service: &Service, caller: NodeId) -> Owner {
        let mut owner = Owner::Unknown;
        for (_, claim) in self.claims_of(id) {
            if claim.caller != caller {
                owner = Owner::Another;
            } else if claim.service == *service {
                return Owner::Caller;
            } else if owner == Owner::Unknown {
                owner = Owner::Caller;
            }
        }
        owner
    }

    pub(super) fn tool(&self, id: u64, service: &Service, caller: NodeId) -> Option<String> {
        let mut claims = self.claims_of(id).map(|(_, claim)| claim);
        claims.find(|it| it.service == *service && it.caller == caller)?.tool.clone()
    }

    /// Returns whether one of a caller's tool calls has returned a task.
    pub(super) fn has_tool(&self, service: &Service, caller: NodeId) -> bool {
        let own = self.queues.get(service).and_then(|all| all.get(&caller));
        own.into_iter().flatten().any(|key| self.claims[key].tool.is_some())
    }

    /// Returns whether any of the callers that have claims at a service `is_meant`.
    pub(super) fn has_caller(&self, service: &Service, is_meant: impl Fn(&NodeId) -> bool) -> bool {
        self.queues.get(service).is_some_and(|all| all.keys().any(is_meant))
    }

    /// Adds a claim, and returns whether that has changed anything.
    pub(super) fn insert(&mut self, new: &Arc<Claim>) -> bool {
        let is_replaced =
            |old: &Claim| old.service == new.service && (new.is_sole || old.caller == new.caller);
        let replaced: Vec<_> = self.claims_of(new.id).filter(|(_, it)| is_replaced(it)).collect();
        if let [(_, old)] = replaced[..]
            && old.caller == new.caller
            && (new.tool.is_none() || new.tool == old.tool)
        {
            return false;
        }
        let replaced: Vec<_> = replaced.into_iter().map(|(key, _)| key).collect();
        for key in replaced {
            self.remove(key);
        }
        self.make_room();
        self.serial += 1;
        let key = (new.id, self.serial);
        let queues = self.queues.entry(new.service.clone()).or_default();
        queues.entry(new.caller).or_default().push_back(key);
        self.claims.insert(key, new.clone());
        true
    }

    /// Lists the claims, oldest first.
    pub(super) fn all(&self) -> Vec<Arc<Claim>> {
        let mut all: Vec<_> = self.claims.iter().collect();
        all.sort_unstable_by_key(|((_, serial), _)| *serial);
        all.into_iter().map(|(_, claim)| claim.clone()).collect()
    }

    fn claims_of(&self, id: u64) -> impl Iterator<Item = ((u64, u64), &Claim)> {
        self.claims.range((id, 0)..=(id, u64::MAX)).map(|(key, claim)| (*key, &**claim))
    }

    /// Takes from the caller that has the most, so that nobody can push out a smaller one's.
    fn make_room(&mut self) {
        if self.claims.len() < CLAIMS_MAX {
            return;
        }
        let longest = self.queues.values().flat_map(BTreeMap::values).max_by_key(|it| it.len());
        if let Some(oldest) = longest.and_then(VecDeque::front).copied() {
            self.remove(oldest);
        }
    }

    fn remove(&mut self, key: (u64, u64)) -> Option<()> {
        let claim = self.claims.remove(&key)?;
        let queues = self.queues.get_mut(&claim.service)?;
        let queue = queues.get_mut(&claim.caller)?;
        let at = queue.binary_search_by_key(&key.1, |(_, serial)| *serial).ok()?;
        queue.remove(at);
        if queue.is_empty() {
            queues.remove(&claim.caller);
        }
        if queues.is_empty() {
            self.queues.remove(&claim.service);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(id: u64, service: &str, caller: u8, is_sole: bool) -> Arc<Claim> {
        let service = service.parse().unwrap();
        Arc::new(Claim { id, service, caller: NodeId([caller; 32]), tool: None, is_sole })
    }

    fn owners(table: &Table, service: &str) -> [Owner; 2] {
        [1, 2].map(|caller| table.owner(0, &service.parse().unwrap(), NodeId([caller; 32])))
    }

    #[test]
    fn a_caller_cannot_free_the_task_of_another_by_starting_many() {
        let mut table = Table::default();
        table.insert(&claim(0, "a2a", 1, true));
        for id in 1..=CLAIMS_MAX as u64 {
            table.insert(&claim(id, "a2a", 2, true));
        }
        assert_eq!(table.claims.len(), CLAIMS_MAX);
        assert_eq!(owners(&table, "a2a"), [Owner::Caller, Owner::Another]);
        assert_eq!(owners(&table, "grpc"), [Owner::Caller, Owner::Another]);
    }

    #[test]
    fn an_id_that_is_issued_again_changes_hands_only_at_that_service() {
        let mut table = Table::default();
        table.insert(&claim(0, "other", 1, true));
        table.insert(&claim(0, "a2a", 1, true));
        table.insert(&claim(0, "a2a", 2, false));
        assert_eq!(owners(&table, "a2a"), [Owner::Caller; 2]);
        assert!(table.insert(&claim(0, "a2a", 2, true)));
        assert!(!table.insert(&claim(0, "a2a", 2, true)));
        assert_eq!(owners(&table, "a2a"), [Owner::Another, Owner::Caller]);
        assert_eq!(owners(&table, "other"), [Owner::Caller, Owner::Another]);
    }
}
