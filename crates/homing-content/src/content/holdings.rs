//! Tells the fleet's trackers what this agent holds, and asks them who else does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bao_tree::blake3;
use homing_control::roster;
use homing_core::io::{Holding, RosterEntry};
use homing_core::references::limits::HOLDINGS_MAX;
use homing_core::{Answer, Command};
use homing_types::fleet::FleetId;
use homing_types::{ContentId, Name, NodeId};

use super::limits::{ANNOUNCED_MAX, FEW_REFERENCES};
use super::role::Content;
use super::store::Store;
use super::store::shelves::{Shelf, listing};
use super::store::versions::{Entry, Group, Label};

/// How long after a start the first word from the fleet is waited for.
const SETTLING_MAX: Duration = Duration::from_secs(10);
const SETTLING_PAUSE: Duration = Duration::from_millis(25);

/// Something that an agent can hold.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject<'a> {
    /// A complete file or folder.
    Content(ContentId),
    /// Any reference of this owner, as a keeper.
    KeeperOf(NodeId),
    /// An owner's reference as a keeper, with the content that it names, if any.
    Copy(NodeId, &'a str, Option<ContentId>),
    /// Any reference of an owner whose last name and tags in a fleet were these, as a keeper.
    KeeperOfClaim(FleetId, &'a Name, &'a [Name]),
    /// Any reference of an owner with this short node ID, as a keeper.
    KeeperOfShortId(&'a str),
}

impl Subject<'_> {
    /// Returns a hash, so that a tracker learns neither CIDs nor names.
    pub(super) fn key(self) -> Holding {
        let mut hasher = blake3::Hasher::new_derive_key("homing holding v1");
        match self {
            Self::Content(cid) => hasher.update(&[1]).update(&cid.0),
            Self::KeeperOf(owner) => hasher.update(&[2]).update(&owner.0),
            Self::Copy(owner, name, cid) => {
                let cid = cid.map_or([0; 32], |cid| cid.0);
                hasher.update(&[3]).update(&owner.0).update(&cid).update(name.as_bytes())
            }
            Self::KeeperOfClaim(fleet, name, tags) => {
                let tags: BTreeSet<_> = tags.iter().map(Name::as_str).collect();
                let words: Vec<_> = [name.as_str()].into_iter().chain(tags).collect();
                hasher.update(&[4]).update(&fleet.0.0).update(words.join(" ").as_bytes())
            }
            Self::KeeperOfShortId(digits) => hasher.update(&[5]).update(digits.as_bytes()),
        };
        Holding(u64::from_be_bytes(*hasher.finalize().as_bytes().first_chunk().expect("it has 32")))
    }
}

impl Content {
    /// Lists the running members that hold something, or returns `None` if no tracker has answered.
    pub(super) async fn holders_of(&self, subject: Subject<'_>) -> Option<Vec<NodeId>> {
        self.until_settled().await;
        match self.dialer.agent.raw_command(Command::FindHolders(subject.key())).await {
            Ok(Ok(Answer::Holders(holders))) => holders,
            _ => None,
        }
    }

    /// Lists the running members of this agent's fleets.
    pub(super) async fn running_members(&self) -> Vec<NodeId> {
        let agent = &self.dialer.agent;
        let now = agent.now();
        let fleets = agent.query(move |agent| agent.fleets(now)).await.unwrap_or_default();
        let mut running = Vec::new();
        for fleet in fleets.iter().filter(|fleet| fleet.synced > 0) {
            let entries = self.roster(fleet.ledger.id()).await.into_iter().flatten();
            running
                .extend(entries.filter(|it| it.presence.online).map(|it| it.membership.node_id()));
        }
        running.retain(|member| *member != self.me);
        running
    }

    /// Lists a fleet's members, or returns `None` if the fleet cannot be asked.
    pub(super) async fn roster(&self, fleet: FleetId) -> Option<Vec<RosterEntry>> {
        roster::all(&self.dialer.agent, fleet).await.ok().map(|(entries, _)| entries)
    }

    /// Waits while an agent that has just started is still reaching its fleet. A job's first command
    /// comes that early, and must not be told that nobody has its checkpoint.
    async fn until_settled(&self) {
        let agent = &self.dialer.agent;
        while self.mono().since(self.opened) < SETTLING_MAX
            && agent.query(|agent| agent.is_reaching_fleet()).await.unwrap_or(false)
        {
            tokio::time::sleep(SETTLING_PAUSE).await;
        }
    }

    /// Announces a new version at once, or leaves that to the upkeep if its owner has many here.
    pub(super) async fn announce_version(self: &Arc<Self>, kept_for: Option<NodeId>) {
        let count = self.store.read_book(|book| book.count(Group::For(kept_for)));
        if count <= FEW_REFERENCES {
            self.announce().await;
        }
        self.changed.notify_one();
    }

    /// Looks at the store, and announces what is complete.
    pub(super) async fn announce(self: &Arc<Self>) {
        // An earlier look must not overtake a later one.
        let mut announced = self.announced.lock().await;
        let is_private = !self.settings.serves || !self.has_fleet().await;
        let look =
            move |store: &Arc<Store>| Ok(if is_private { BTreeSet::new() } else { keys(store) });
        if let Ok(mut keys) = self.with_store(look).await {
            let is_full = !is_private && !self.refusals.lock().own.is_empty();
            keys.extend(is_full.then_some(Holding::FULL_KEEPER));
            if announced.as_ref() != Some(&keys) {
                // If this is cancelled, it is unknown what the core has.
                *announced = None;
                let held = self.dialer.agent.raw_command(Command::Hold(keys.clone())).await;
                *announced = matches!(held, Ok(Ok(_))).then_some(keys);
            }
        }
    }
}

fn keys(store: &Store) -> BTreeSet<Holding> {
    let dated = listing(&store.shelves.dir(Shelf::Top))
        .filter_map(|(cid, entry)| Some((entry.metadata().ok()?.modified().ok()?, cid)));
    let mut dated: Vec<_> = dated.collect();
    dated.sort_unstable();

    let entries: Vec<_> =
        store.read_book(|book| book.entries(Group::All).take(HOLDINGS_MAX).cloned().collect());

    // The owners come first, because everything that is kept for them can be found that way.
    let owners: BTreeSet<_> = store
        .read_book(|book| book.entries(Group::Kept).filter_map(|it| it.label.owner()).collect());
    let mut keys: BTreeSet<_> = owners.into_iter().map(|it| Subject::KeeperOf(it).key()).collect();

    let newest = dated.into_iter().rev().take(ANNOUNCED_MAX).map(|(_, cid)| cid);
    let complete: BTreeSet<_> = newest.filter(|cid| store.has_all(*cid)).collect();
    keys.extend(complete.iter().map(|cid| Subject::Content(*cid).key()));

    // What does not fit is found through its owner's keepers.
    for entry in &entries {
        let aliases = aliases_of(entry);
        if keys.len() + aliases.len() + 2 >= HOLDINGS_MAX {
            break;
        }
        keys.extend(aliases);
        if entry.current.is_none_or(|cid| complete.contains(&cid) || store.has_all(cid)) {
            keys.extend(entry.current.map(|cid| Subject::Content(cid).key()));
            if let Label::Kept(Some(owner), name) = &entry.label {
                keys.insert(Subject::Copy(*owner, name, entry.current).key());
            }
        }
    }

    keys
}

/// Lists the keys under which the owner of a kept reference is found without its node ID.
pub(super) fn aliases_of(entry: &Entry) -> Vec<Holding> {
    let short_id = entry.label.owner().map(|it| Subject::KeeperOfShortId(&it.fmt_short()).key());
    entry.claims.iter().copied().map(Holding).chain(short_id).collect()
}
