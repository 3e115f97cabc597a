//! What the owners mean by their acts: who may reach which service, and who may hold which content.
//!
//! The rule is that a permission or a destination means what it meant when its owner gave it. This
//! file follows that rule and the guides, and uses nothing of the product.

use std::collections::{BTreeMap, BTreeSet};

/// An agent's position in [`Model::agents`].
pub(super) type Id = usize;

/// The member that lends its services and saves its work.
pub(super) const SERVER: Id = 0;
/// The policy opens the first to `tag:worker`, and the second to [`KEEPER_NAMES`].
pub(super) const SERVICES: [&str; 2] = ["llm", "notes"];
pub(super) const PATHS: [&str; 2] = ["/pub/", "/drafts/"];
/// The first keeper's name, and those that renames give.
pub(super) const KEEPER_NAMES: [&str; 4] = ["store", "archive", "vault", "attic"];
pub(super) const KEEPER_TAG: &str = "disk";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Act {
    Join,
    Move(Id),
    Retag(Id),
    ReplaceToken,
    SetPolicy,
    Rotate,
    RestoreLaptop,
    RemoveInAnOutage(Id),
    RemoveWithAFastClock,
    LetYearsPass,
    Lend {
        to: Id,
        service: &'static str,
        path: &'static str,
        days: Option<i64>,
    },
    EndShare(Id, &'static str),
    RemoveAndExposeAgain(&'static str),
    ReplaceService(&'static str),
    /// An outsider joins the fleet as a worker, and another outsider appears.
    Admit(Id),
    Rename(Id, &'static str),
    Remove(Id),
    /// An agent with other tags joins under a name that a keeper has had.
    StrangerTakesName(&'static str),
    /// An agent with the keepers' tag joins under the first keeper's name.
    SuccessorTakesName,
    /// The server joins another owner's fleet, whose member has the first keeper's name and tag.
    JoinSecondFleet,
    BackUpServer,
    RestoreServer,
    /// The server returns after the week, and an outsider only with [`Act::Return`].
    StayOffForAWeek(Id),
    Return(Id),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Role {
    Server,
    Host,
    Keeper,
    Outsider {
        has_relay: bool,
    },
    /// Whether or not it gets the name, it gets nothing that was meant for the name's holder.
    Stranger,
    /// The member of the second fleet.
    Partner,
    Removed,
}

#[derive(Debug)]
pub(super) struct Agent {
    pub role: Role,
    pub name: String,
    pub tag: String,
    pub is_on: bool,
}

#[derive(Debug)]
pub(super) struct Share {
    pub path: &'static str,
    last_day: Option<i64>,
    /// A lender that has lost its store lists a share only once the borrower has connected.
    pub is_listed: bool,
}

/// The server's references, by how it has named their keepers.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Reference {
    ByName,
    ByTag,
}

#[derive(Debug, Default)]
pub(super) struct Model {
    pub day: i64,
    pub agents: Vec<Agent>,
    /// The shares that are in force, by borrower and service.
    pub shares: BTreeMap<(Id, &'static str), Share>,
    /// The keeper that last took the first keeper's name, whatever it is called now.
    named_keeper: Id,
    /// The names that keepers have had.
    pub used_names: BTreeSet<&'static str>,
    pub has_backup: bool,
}

impl Model {
    /// Begins with a host, a keeper, and two outsiders that have a share each.
    pub(super) fn new() -> Self {
        let mut model = Self::default();
        model.add(Role::Server, "server", "trainer");
        model.apply(Act::Join);
        model.apply(Act::SuccessorTakesName);
        for has_relay in [true, false] {
            let to = model.add_outsider(has_relay);
            model.apply(Act::Lend { to, service: SERVICES[0], path: PATHS[0], days: None });
        }
        model
    }

    fn add(&mut self, role: Role, name: &str, tag: &str) -> Id {
        self.agents.push(Agent { role, name: name.to_owned(), tag: tag.to_owned(), is_on: true });
        self.agents.len() - 1
    }

    fn add_host(&mut self) -> Id {
        self.add(Role::Host, &format!("host-{}", self.agents.len()), "worker")
    }

    fn add_outsider(&mut self, has_relay: bool) -> Id {
        self.add(Role::Outsider { has_relay }, &format!("guest-{}", self.agents.len()), "")
    }

    /// Switches off the earlier agents of a role for good, which bounds the number of daemons.
    fn scrap(&mut self, role: Role) {
        for agent in self.agents.iter_mut().filter(|agent| agent.role == role) {
            agent.is_on = false;
        }
    }

    fn remove(&mut self, id: Id) {
        self.scrap(Role::Removed);
        self.agents[id].role = Role::Removed;
    }

    fn pass(&mut self, days: i64) {
        self.day += days;
        self.shares.retain(|_, share| share.last_day.is_none_or(|last| last > self.day));
    }

    pub(super) fn apply(&mut self, act: Act) {
        match act {
            Act::Join => _ = self.add_host(),
            Act::Move(SERVER) | Act::RestoreServer => {
                for share in self.shares.values_mut() {
                    share.is_listed = false;
                }
            }
            Act::Retag(id) => {
                let tag = &mut self.agents[id].tag;
                *tag = if tag == "worker" { "idle" } else { "worker" }.to_owned();
            }
            Act::RemoveInAnOutage(_) | Act::RemoveWithAFastClock => {
                let id = self.add_host();
                self.remove(id);
            }
            Act::LetYearsPass => self.pass(800),
            // A second line for the same service changes nothing.
            Act::Lend { to, service, path, days } => {
                let last_day = days.map(|days| self.day + days);
                let share = Share { path, last_day, is_listed: true };
                self.shares.entry((to, service)).or_insert(share);
            }
            Act::EndShare(id, service) => _ = self.shares.remove(&(id, service)),
            Act::RemoveAndExposeAgain(service) => self.shares.retain(|key, _| key.1 != service),
            Act::Admit(id) => {
                self.add_outsider(self.agents[id].role == Role::Outsider { has_relay: true });
                self.agents[id].role = Role::Host;
                self.agents[id].tag = "worker".to_owned();
            }
            Act::Rename(id, name) => {
                self.agents[id].name = name.to_owned();
                self.used_names.insert(name);
            }
            Act::Remove(id) => self.remove(id),
            Act::StrangerTakesName(name) => {
                self.scrap(Role::Stranger);
                self.add(Role::Stranger, name, "guest");
            }
            Act::SuccessorTakesName => {
                self.named_keeper = self.add(Role::Keeper, KEEPER_NAMES[0], KEEPER_TAG);
                self.used_names.insert(KEEPER_NAMES[0]);
            }
            Act::JoinSecondFleet => _ = self.add(Role::Partner, KEEPER_NAMES[0], KEEPER_TAG),
            Act::BackUpServer => self.has_backup = true,
            Act::StayOffForAWeek(id) => {
                self.agents[id].is_on = id == SERVER;
                self.pass(7);
            }
            Act::Return(id) => self.agents[id].is_on = true,
            Act::Move(_)
            | Act::ReplaceToken
            | Act::SetPolicy
            | Act::Rotate
            | Act::RestoreLaptop
            | Act::ReplaceService(_) => {}
        }
        for ((id, _), share) in &mut self.shares {
            share.is_listed |= self.agents[*id].is_on;
        }
    }

    pub(super) fn all(&self, role: Role) -> Vec<Id> {
        (0..self.agents.len()).filter(|id| self.agents[*id].role == role).collect()
    }

    /// Returns the keeper that has this name in the first fleet.
    pub(super) fn holder(&self, name: &str) -> Option<Id> {
        self.all(Role::Keeper).into_iter().find(|id| self.agents[*id].name == name)
    }

    /// Says whether an agent may read a path at one of the server's [`SERVICES`].
    pub(super) fn may_use(&self, id: Id, service: &'static str, path: &str) -> bool {
        let agent = &self.agents[id];
        match agent.role {
            Role::Host => agent.tag == "worker" && service == SERVICES[0],
            Role::Keeper => service == SERVICES[1],
            Role::Outsider { .. } => {
                self.shares.get(&(id, service)).is_some_and(|share| share.path == path)
            }
            Role::Server | Role::Stranger | Role::Partner | Role::Removed => false,
        }
    }

    /// Returns the agents of which at least one must get a version that the server saves now.
    /// Any keeper may get it, because each has had the name, and nobody else may.
    pub(super) fn must_keep(&self, reference: Reference) -> Vec<Id> {
        let mut keepers = self.all(Role::Keeper);
        if reference == Reference::ByName {
            keepers.retain(|id| *id == self.named_keeper);
        }
        keepers
    }
}
