//! Entity lookup in local storage and then in the network. Network results are stored.
//!
//! ```text
//! key ─► answers ─► storage ─ miss ─► one flight per key ─► Network::resolve ─► verified, stored, answered
//!                      └ withdrawn: 410, whatever the network says
//! ```
//! Misses are cached for [`MISS_LIFE`] so that repeated requests do not flood the network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use homing_api::Code;
use homing_types::{Address, Mono, Name, NodeId, Now, Record};
use parking_lot::Mutex;

use super::answers::RenderedEntity;
use super::problem::{Candidate, Outcome, Problem};
use super::reader::Reader;
use super::views::{SpentView, time};
use super::{App, Shared, clock, role};
use crate::entity::{Entity, EntityKey, Source, Status};
use crate::network::{Layer, NetworkError};

/// How long a miss is cached.
const MISS_LIFE: Duration = Duration::from_secs(2);
const MISSES_MAX: usize = 16_384;

/// An entity with the layer that found it and the lookup times.
pub(super) struct Found {
    pub(super) answer: Arc<RenderedEntity>,
    pub(super) layer: Layer,
    pub(super) spent: Vec<SpentView>,
}

/// Lookups in progress and recent misses.
#[derive(Default)]
pub(super) struct PendingLookups {
    state: Mutex<LookupState>,
}

#[derive(Default)]
struct LookupState {
    in_progress: BTreeMap<EntityKey, Flight>,
    missed: BTreeMap<EntityKey, Mono>,
}

/// The lookups of one key, which take turns.
#[derive(Default)]
struct Flight {
    turn: Arc<tokio::sync::Mutex<()>>,
    lookups: usize,
}

/// One lookup's part in a flight. It ends on drop, because a client can hang up at any time.
struct FlightGuard<'a> {
    pending: &'a PendingLookups,
    key: &'a EntityKey,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Drop for FlightGuard<'_> {
    fn drop(&mut self) {
        let mut state = self.pending.state.lock();
        let Some(flight) = state.in_progress.get_mut(self.key) else { return };
        flight.lookups -= 1;
        if flight.lookups == 0 {
            state.in_progress.remove(self.key);
        }
    }
}

impl PendingLookups {
    fn join<'a>(&'a self, key: &'a EntityKey) -> FlightGuard<'a> {
        let mut state = self.state.lock();
        let flight = state.in_progress.entry(key.clone()).or_default();
        flight.lookups += 1;
        FlightGuard { pending: self, key, turn: flight.turn.clone() }
    }

    fn note_miss(&self, key: &EntityKey, now: Mono) {
        let mut state = self.state.lock();
        if state.missed.len() >= MISSES_MAX {
            state.missed.clear();
        }
        state.missed.insert(key.clone(), now);
    }

    fn missed_recently(&self, key: &EntityKey, now: Mono) -> bool {
        let mut state = self.state.lock();
        let is_recent = state.missed.get(key).is_some_and(|at| now.since(*at) < MISS_LIFE);
        if !is_recent {
            state.missed.remove(key);
        }
        is_recent
    }

    /// Clears the cached misses for a new record's keys.
    pub(super) fn forget_misses(&self, record: &Record) {
        let mut state = self.state.lock();
        let id = record.node_id();
        state.missed.remove(&EntityKey::NodeId(id));
        state.missed.remove(&EntityKey::Address(Address::of(&id)));
        if let Some(name) = &record.name {
            state.missed.remove(&EntityKey::Name(name.clone()));
        }
    }
}

/// Parses a key from a request path.
pub(super) fn key(text: &str) -> Outcome<EntityKey> {
    text.parse().map_err(|e: homing_types::name::LabelError| {
        let shown: String = text.chars().take(80).collect();
        Problem::usage(format!("{shown:?} is not a valid node ID, address or name"))
            .why(e.to_string())
            .hint(
                "a node ID has 64 hexadecimal digits, an address begins with fd, \
                   and a name is a DNS label or NAME.FLEET",
            )
            .into()
    })
}

/// Looks up a single entity of any status in local storage.
pub(super) async fn local(app: &Reader, key: &EntityKey, now: Now) -> Outcome<Option<Entity>> {
    let mut entities = app.by_key(now, key).await?;
    match entities.len() {
        0 => Ok(None),
        1 => Ok(entities.pop()),
        _ => Err(ambiguous(key, &entities)),
    }
}

fn ambiguous(key: &EntityKey, entities: &[Entity]) -> Box<Problem> {
    let what = match key {
        EntityKey::NodeId(id) => id.to_string(),
        EntityKey::Address(address) => address.to_string(),
        EntityKey::Name(name) => name.to_string(),
        EntityKey::Member(name) => name.to_string(),
    };
    let candidates = entities.iter().map(candidate).collect();
    Problem::new(Code::AmbiguousName, format!("{} agents claim {what}", entities.len()))
        .why("names are not unique, and the registry does not choose between claimants")
        .hint("use the node ID or address instead")
        .candidates(candidates)
        .into()
}

pub(super) fn candidate(entity: &Entity) -> Candidate {
    let id = entity.node_id();
    Candidate {
        node_id: id.to_string(),
        address: Address::of(&id).to_string(),
        name: entity.record.name.as_ref().map_or_default(ToString::to_string),
        registered: time(entity.registered),
    }
}

/// Returns the cached response unless the entity is withdrawn.
pub(super) fn rendered(app: &App, text: &str, began: Now) -> Option<Found> {
    let answer = app.answers.find(text, began).filter(|_| !app.member_cache.has_fleets())?;
    finish(answer, Layer::Local, vec![spent(Layer::Local, began)]).ok()
}

/// Looks up `text` locally, then in the network if `outside` is set.
pub(super) async fn find(app: &Reader, text: &str, outside: bool) -> Outcome<Found> {
    let began = clock::now();

    // In a fleet, the answer depends on who asks and on who runs.
    let is_shared = !app.members.has_fleets();
    if is_shared && let Some(answer) = app.answers.find(text, began) {
        app.metrics.answer_hit();
        return finish(answer, Layer::Local, vec![spent(Layer::Local, began)]);
    }
    app.metrics.answer_miss();

    // The ticket is taken before the read, so that an answer overtaken by a write is not cached.
    let key = held(app, key(text)?);
    let ticket = app.answers.ticket();
    let answer = unexpired(app, &key, began).await?;
    let taken = vec![spent(Layer::Local, began)];
    if let Some(answer) = answer {
        let name = if let EntityKey::Name(name) = &key { Some(name) } else { None };
        if is_shared {
            app.answers.keep(ticket, text, name, &answer);
        }
        watch(app, &answer, false);
        return finish(answer, Layer::Local, taken);
    }

    if matches!(key, EntityKey::Member(_)) {
        let hint =
            "a registry resolves NAME.FLEET only for the members of a fleet that it has joined";
        return Err(Problem::not_found(text).hint(hint).into());
    }
    if !outside || app.flights.missed_recently(&key, began.mono) {
        return Err(Problem::not_found(text).into());
    }
    beyond(app, text, &key, taken).await
}

/// Replaces a member's name with its one holder, whose record the network can then be asked for.
fn held(app: &Reader, key: EntityKey) -> EntityKey {
    let holders = match &key {
        EntityKey::Name(name) => app.holders(name, None),
        EntityKey::Member(name) => app.holders(&name.member, Some(&name.fleet)),
        EntityKey::NodeId(_) | EntityKey::Address(_) => return key,
    };
    holders.first().filter(|_| holders.len() == 1).map_or(key, |id| EntityKey::NodeId(*id))
}

/// Queries the network, merging concurrent lookups for the same key.
async fn beyond(
    app: &Reader,
    text: &str,
    key: &EntityKey,
    taken: Vec<SpentView>,
) -> Outcome<Found> {
    let flight = app.flights.join(key);
    let _alone = flight.turn.lock().await;
    if app.flights.missed_recently(key, clock::mono()) {
        return Err(Problem::not_found(text).into());
    }
    let Ok(_slot) = app.outside.try_acquire() else {
        return Err(Problem::busy("too many concurrent network lookups").into());
    };
    ask(app, text, key, taken).await.inspect_err(|_| app.flights.note_miss(key, clock::mono()))
}

async fn ask(
    app: &Reader,
    text: &str,
    key: &EntityKey,
    mut taken: Vec<SpentView>,
) -> Outcome<Found> {
    // A concurrent lookup may have stored it.
    if let Some(answer) = unexpired(app, key, clock::now()).await? {
        return finish(answer, Layer::Local, taken);
    }

    let resolved = app.network.resolve(key, app.settings.resolve_timeout).await;
    let found = match resolved {
        Ok(found) => found,
        Err(NetworkError::NotFound { .. } | NetworkError::Refused { .. }) => {
            return Err(Problem::not_found(text).into());
        }
        Err(NetworkError::Unreachable(why)) => {
            return Err(Problem::not_found(text).why(why).into());
        }
    };
    taken.extend(found.spent.iter().map(|(layer, time)| SpentView {
        layer: *layer,
        us: u64::try_from(time.as_micros()).unwrap_or(u64::MAX),
    }));

    // The answer is read back from storage, which decides which record is the current one.
    for record in found.records {
        remember(app, key, record, found.layer).await?;
    }
    let answer = unexpired(app, key, clock::now()).await?;
    let answer = answer.ok_or_else(|| Problem::not_found(text))?;
    watch(app, &answer, true);
    finish(answer, found.layer, taken)
}

/// Has a record from the network refreshed. A fleet tells of its members' changes anyway.
fn watch(app: &Reader, answer: &RenderedEntity, is_fresh: bool) {
    if answer.is_from_network && app.members.of(&answer.node_id).is_empty() {
        app.refreshes.note(clock::mono(), answer.node_id, is_fresh);
    }
}

/// Renders the stored entity, unless its record has expired.
async fn unexpired(
    app: &Reader,
    key: &EntityKey,
    now: Now,
) -> Outcome<Option<Arc<RenderedEntity>>> {
    let entity = local(app, key, now).await?.filter(|entity| entity.status(now) != Status::Expired);
    let Some(entity) = entity else { return Ok(None) };
    let view = app.view(&entity, now).await;
    Ok(Some(Arc::new(RenderedEntity::of(&entity, now, &view))))
}

/// Stores a record from the network if it matches the requested key.
async fn remember(app: &App, key: &EntityKey, record: Record, layer: Layer) -> Outcome<()> {
    let now = clock::now();
    let id = record.node_id();
    let fits = match key {
        EntityKey::Name(asked) => record.name.as_ref() == Some(asked),
        key => key.identifies(&id),
    };
    if !fits || record.check_lifetime(now).is_err() {
        return Ok(());
    }
    let source = if layer == Layer::Dht { Source::Dht } else { Source::Gossip };
    role::store(app, record, source).await
}

fn finish(answer: Arc<RenderedEntity>, layer: Layer, taken: Vec<SpentView>) -> Outcome<Found> {
    if answer.status == Status::Withdrawn {
        return Err(Problem::withdrawn(&answer.node_id).into());
    }
    Ok(Found { answer, layer, spent: taken })
}

fn spent(layer: Layer, began: Now) -> SpentView {
    let us = clock::mono().since(began.mono).as_micros();
    SpentView { layer, us: u64::try_from(us).unwrap_or(u64::MAX) }
}

impl Shared {
    /// Invalidates cached responses and wakes event streams after a local change.
    pub(super) fn changed(&self, id: &NodeId, name: Option<&Name>) {
        self.answers.forget(id, name);
        self.events.wake();
    }
}

/// Loads the full entity from local storage.
pub(super) async fn known(app: &Reader, text: &str, now: Now) -> Outcome<Entity> {
    let key = key(text)?;
    local(app, &key, now).await?.ok_or_else(|| Problem::not_found(text).into())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::http::audience::Audience;
    use crate::http::testing;

    #[tokio::test]
    async fn a_flight_ends_with_its_last_lookup_even_if_that_is_cancelled() {
        for is_cancelled in [false, true] {
            let (registry, _folder) = testing::registry();
            let app = Reader::among(&registry.shared, Audience::Local, Arc::default());
            let flights = || app.flights.state.lock().in_progress.len();
            let key = key("nowhere").unwrap();
            let first = app.flights.join(&key);
            let turn = first.turn.lock().await;
            let mut waiting = [(); 2].map(|()| Box::pin(beyond(&app, "nowhere", &key, Vec::new())));
            assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
            drop(turn);
            drop(first);
            for lookup in waiting {
                assert_eq!(flights(), 1);
                assert!(is_cancelled || lookup.await.is_err());
            }
            assert_eq!(flights(), 0);
        }
    }
}
