//! Draws a history from a seed. No choice depends on a key or on what a daemon has answered.

use std::collections::BTreeSet;
use std::mem::discriminant;

use super::model::{Act, Id, KEEPER_NAMES, Model, PATHS, Reference, Role, SERVER, SERVICES};

const HOSTS_MAX: usize = 3;
const KEEPERS_MAX: usize = 2;
/// Years pass only twice, which the tokens outlast.
const YEARS_UNTIL_DAY: i64 = 1_600;

/// Whether a history also has the administrator's acts on hosts, tokens and keys.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mix {
    Owners,
    Everything,
}

struct Random(u64);

impl Random {
    /// Chooses one item, by `SplitMix64`.
    fn pick(&mut self, acts: &[Act]) -> Act {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        acts[((mixed ^ (mixed >> 31)) % acts.len() as u64) as usize]
    }
}

pub(super) fn draw(seed: u64, steps: usize, mix: Mix) -> Vec<Act> {
    let mut random = Random(seed);
    let mut model = Model::new();
    let mut history: Vec<Act> = Vec::new();
    for _ in 0..steps {
        let mut acts = [acts_on_shares(&model), acts_on_names(&model)].concat();
        if mix == Mix::Everything {
            acts.extend(acts_of_the_administrator(&model));
        }
        // Of two kinds, the one that has been rarer wins. Those that matter most in combination
        // with others count as a third.
        let mut kinds = acts.clone();
        kinds.dedup_by_key(|act| discriminant(act));
        let count = |kind: &Act| {
            let count = history.iter().filter(|act| is_same_kind(act, kind)).count();
            let is_common = matches!(
                kind,
                Act::Lend { .. }
                    | Act::EndShare(..)
                    | Act::Move(_)
                    | Act::StayOffForAWeek(_)
                    | Act::Return(_)
            );
            if is_common { count / 3 } else { count }
        };
        let kind = std::cmp::min_by_key(random.pick(&kinds), random.pick(&kinds), count);
        acts.retain(|act| is_same_kind(act, &kind));
        let act = random.pick(&acts);
        model.apply(act);
        history.push(act);
    }
    history
}

fn is_same_kind(one: &Act, other: &Act) -> bool {
    discriminant(one) == discriminant(other)
}

fn outsiders(model: &Model, is_on: bool) -> Vec<Id> {
    let all = [true, false].map(|has_relay| model.all(Role::Outsider { has_relay })).concat();
    all.into_iter().filter(|id| model.agents[*id].is_on == is_on).collect()
}

/// Lists the acts that make sense now, with those of one kind next to each other.
fn acts_on_shares(model: &Model) -> Vec<Act> {
    let present = outsiders(model, true);
    let mut acts = Vec::new();
    for to in present.iter().copied() {
        for service in SERVICES {
            let lent = model.shares.get(&(to, service)).map(|share| share.path);
            for path in PATHS.into_iter().filter(|path| lent != Some(path)) {
                acts.extend([None, Some(10)].map(|days| Act::Lend { to, service, path, days }));
            }
        }
    }
    let listed = model.shares.iter().filter(|(_, share)| share.is_listed);
    acts.extend(listed.map(|((id, service), _)| Act::EndShare(*id, service)));
    acts.extend(model.shares.keys().map(|(_, service)| Act::RemoveAndExposeAgain(service)));
    acts.extend(model.shares.keys().map(|(_, service)| Act::ReplaceService(service)));
    if model.all(Role::Host).len() < HOSTS_MAX {
        let has_no_share = |id: &&Id| model.shares.keys().all(|key| key.0 != **id);
        acts.extend(present.iter().filter(has_no_share).map(|id| Act::Admit(*id)));
    }
    if let Some(absent) = outsiders(model, false).pop() {
        acts.push(Act::Return(absent));
    } else {
        acts.extend(present.iter().chain(&[SERVER]).map(|id| Act::StayOffForAWeek(*id)));
    }

    // With only its key, an outsider is found through its relay, and the server gets its
    // references back from their keepers.
    let has_relay = |id: &&Id| model.agents[**id].role == Role::Outsider { has_relay: true };
    acts.extend(present.iter().filter(has_relay).map(|id| Act::Move(*id)));
    if !model.must_keep(Reference::ByName).is_empty() {
        // The server moves twice as often.
        acts.extend([Act::Move(SERVER); 2]);
        acts.extend(model.has_backup.then_some(Act::RestoreServer));
    }
    acts.push(Act::BackUpServer);
    acts
}

fn acts_on_names(model: &Model) -> Vec<Act> {
    let keepers = model.all(Role::Keeper);
    let mut acts: Vec<_> = keepers.iter().map(|id| Act::Remove(*id)).collect();
    if let Some(name) = KEEPER_NAMES.into_iter().find(|name| !model.used_names.contains(name)) {
        acts.extend(keepers.iter().map(|id| Act::Rename(*id, name)));
    }
    let freed = model.used_names.iter().filter(|name| model.holder(name).is_none());
    acts.extend(freed.map(|name| Act::StrangerTakesName(name)));
    if model.holder(KEEPER_NAMES[0]).is_none() && keepers.len() < KEEPERS_MAX {
        acts.push(Act::SuccessorTakesName);
    }
    if model.all(Role::Partner).is_empty() {
        acts.push(Act::JoinSecondFleet);
    }
    acts
}

fn acts_of_the_administrator(model: &Model) -> Vec<Act> {
    let hosts = model.all(Role::Host);
    let mut acts = vec![Act::ReplaceToken, Act::SetPolicy, Act::Rotate, Act::RestoreLaptop];
    acts.push(Act::RemoveWithAFastClock);
    acts.extend((hosts.len() < HOSTS_MAX).then_some(Act::Join));
    acts.extend((model.day < YEARS_UNTIL_DAY).then_some(Act::LetYearsPass));
    for kind in [Act::Move, Act::Retag, Act::RemoveInAnOutage] {
        acts.extend(hosts.iter().copied().map(kind));
    }
    acts
}

/// A sequence of acts that has once gone wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trap {
    BorrowerWithoutARelayReturns,
    SecondFleetHasTheKeepersTag,
    LentServiceIsExposedAgain,
    FormerBorrowerJoins,
    StrangerTakesTheKeepersName,
    AnotherShareEndsAndTheLenderMovesDuringAnAbsence,
    SecondLineForOneService,
}

/// Lists the traps in a history, so that a change to [`draw`] cannot make a fixed seed harmless.
pub(super) fn traps(history: &[Act]) -> BTreeSet<Trap> {
    let mut model = Model::new();
    let mut found = BTreeSet::new();
    for (step, act) in history.iter().enumerate() {
        let since = |is_start: &dyn Fn(&Act) -> bool| {
            let before = &history[..step];
            before.iter().rposition(is_start).map_or(&[][..], |start| &before[start..])
        };
        let has_share = |id| model.shares.keys().any(|key| key.0 == id);
        let is_used =
            |service| model.shares.keys().any(|key| key.1 == service && model.agents[key.0].is_on);
        let has_keeper = !model.all(Role::Keeper).is_empty();
        found.extend(match *act {
            Act::Return(id) if has_share(id) => {
                let absence = since(&|act| *act == Act::StayOffForAWeek(id));
                let is_end = |act: &Act| matches!(act, Act::EndShare(other, _) if *other != id);
                let mut after_an_end = absence.iter().skip_while(|act| !is_end(act));
                if model.agents[id].role == (Role::Outsider { has_relay: false }) {
                    Some(Trap::BorrowerWithoutARelayReturns)
                } else if after_an_end.any(|act| *act == Act::Move(SERVER)) {
                    Some(Trap::AnotherShareEndsAndTheLenderMovesDuringAnAbsence)
                } else {
                    None
                }
            }
            Act::JoinSecondFleet if has_keeper => Some(Trap::SecondFleetHasTheKeepersTag),
            Act::RemoveAndExposeAgain(service) if is_used(service) => {
                Some(Trap::LentServiceIsExposedAgain)
            }
            Act::Admit(id) => {
                let after = since(&|act| matches!(act, Act::EndShare(other, _) if *other == id));
                (!after.is_empty()).then_some(Trap::FormerBorrowerJoins)
            }
            Act::StrangerTakesName(name) if name == KEEPER_NAMES[0] && has_keeper => {
                Some(Trap::StrangerTakesTheKeepersName)
            }
            Act::Lend { to, service, .. } if model.shares.contains_key(&(to, service)) => {
                Some(Trap::SecondLineForOneService)
            }
            _ => None,
        });
        model.apply(*act);
    }
    found
}
