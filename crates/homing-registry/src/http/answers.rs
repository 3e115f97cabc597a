//! The response cache for entity lookups, indexed by the requested key.
//!
//! An entry is dropped when its entity changes, its name gains or loses a claimant, or its status
//! times out. [`super::change_feed`] picks up changes by other instances. To avoid caching a stale
//! read, take [`Answers::ticket`] before reading; [`Answers::keep`] discards the result if anything
//! changed in between.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::body::Bytes;
use axum::http::HeaderValue;
use homing_types::{Name, NodeId, Now, Wall};
use parking_lot::RwLock;
use sha2::{Digest, Sha256};

use super::views::EntityView;
use crate::entity::{Entity, HEARTBEAT_LIFE_MS, Source, Status};
use crate::listing::FLEET_TAG_PREFIX;

/// Maximum cached responses, about 2 kB each.
const ANSWERS_MAX: usize = 32_768;
/// How long the response for a fleet member is cached.
const MEMBER_CACHE_MS: u64 = 1_000;
/// How long the response for a record from the network is cached.
const NETWORK_CACHE_MS: u64 = 5_000;

/// A serialised entity.
#[derive(Debug)]
pub(super) struct RenderedEntity {
    pub(super) node_id: NodeId,
    /// Whether the record was not registered here, so that the network may have a newer one.
    pub(super) is_from_network: bool,
    /// The JSON object without its closing brace, so that `found` can be appended.
    pub(super) json: Bytes,
    /// The signed record.
    pub(super) record: Bytes,
    /// A weak ETag, because `found` varies between responses.
    pub(super) json_etag: HeaderValue,
    pub(super) record_etag: HeaderValue,
    pub(super) issued: Wall,
    pub(super) expires: Wall,
    pub(super) status: Status,
    /// The earliest time at which the status can change without a write.
    valid_until: Wall,
}

impl RenderedEntity {
    pub(super) fn of(entity: &Entity, now: Now, view: &EntityView) -> Self {
        // The object is left open, so that each response can add its own fields.
        let mut json = serde_json::to_vec(view).expect("plain values serialise");
        json.pop();

        let hex = |bytes: &[u8]| data_encoding::HEXLOWER.encode(&Sha256::digest(bytes)[..16]);
        let etag = |text: String| HeaderValue::try_from(text).expect("hexadecimal digits");

        // A status also changes with time alone, and no write drops the entry then.
        let record = &entity.record;
        let silent =
            entity.heartbeat.map_or(Wall(u64::MAX), |at| Wall(at.0 + HEARTBEAT_LIFE_MS + 1));
        let valid_until = match view.status {
            // A member can be removed at any time.
            _ if entity.listing.tags.iter().any(|tag| tag.starts_with(FLEET_TAG_PREFIX)) => {
                Wall(now.wall.0 + MEMBER_CACHE_MS).min(record.expires)
            }
            Status::Active => record.expires.min(silent),
            Status::Inactive => record.expires,
            Status::Expired | Status::Withdrawn => Wall(u64::MAX),
        };

        // A lookup that misses the cache keeps the entity among those that are refreshed.
        let is_from_network = entity.source != Source::Registered;
        let valid_until = match is_from_network {
            true => valid_until.min(Wall(now.wall.0 + NETWORK_CACHE_MS)),
            false => valid_until,
        };

        Self {
            node_id: record.node_id(),
            is_from_network,
            json_etag: etag(format!("W/\"{}\"", hex(&json))),
            record_etag: etag(format!("\"{}\"", hex(record.bytes()))),
            json: json.into(),
            record: Bytes::copy_from_slice(record.bytes()),
            issued: record.issued,
            expires: record.expires,
            status: view.status,
            valid_until,
        }
    }
}

#[derive(Default)]
pub(super) struct Answers {
    kept: RwLock<CachedResponse>,
    /// The number of invalidations so far.
    changes: AtomicU64,
}

#[derive(Default)]
struct CachedResponse {
    by_key: HashMap<String, Arc<RenderedEntity>>,
    keys: HashMap<NodeId, Vec<String>>,
    /// Cache keys by name, invalidated when another agent claims the name.
    names: HashMap<Name, Vec<String>>,
}

/// The state of the cache before a read.
pub(super) struct Ticket(u64);

impl Answers {
    /// Returns the cached response for a key as spelled in the request.
    pub(super) fn find(&self, key: &str, now: Now) -> Option<Arc<RenderedEntity>> {
        let kept = self.kept.read();
        let found = kept.by_key.get(key)?;
        (now.wall < found.valid_until).then(|| Arc::clone(found))
    }

    /// Captures the cache state; call it before reading an entity.
    pub(super) fn ticket(&self) -> Ticket {
        Ticket(self.changes.load(Ordering::Acquire))
    }

    /// Caches a response unless the ticket is stale. `name` is set if the key is a name.
    pub(super) fn keep(
        &self,
        ticket: Ticket,
        key: &str,
        name: Option<&Name>,
        answer: &Arc<RenderedEntity>,
    ) {
        let mut kept = self.kept.write();
        if self.changes.load(Ordering::Acquire) != ticket.0 {
            return;
        }
        if kept.by_key.len() >= ANSWERS_MAX {
            *kept = CachedResponse::default();
        }
        if kept.by_key.insert(key.to_owned(), Arc::clone(answer)).is_none() {
            kept.keys.entry(answer.node_id).or_default().push(key.to_owned());
            if let Some(name) = name {
                kept.names.entry(name.clone()).or_default().push(key.to_owned());
            }
        }
    }

    /// Invalidates an entity and its current name. A former name is either among the entity's own
    /// keys or was ambiguous and never cached.
    pub(super) fn forget(&self, id: &NodeId, name: Option<&Name>) {
        let mut kept = self.kept.write();
        self.changes.fetch_add(1, Ordering::AcqRel);
        for key in kept.keys.remove(id).unwrap_or_default() {
            kept.by_key.remove(&key);
        }
        for key in name.and_then(|name| kept.names.remove(name)).unwrap_or_default() {
            let Some(gone) = kept.by_key.remove(&key) else { continue };
            if let Some(keys) = kept.keys.get_mut(&gone.node_id) {
                keys.retain(|k| *k != key);
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.kept.read().by_key.len()
    }
}

#[cfg(test)]
mod tests {
    use homing_types::{AgentRecord, IdentityKey, InstanceId, Mono, Seq};

    use super::*;
    use crate::listing::Listing;

    fn now() -> Now {
        Now { mono: Mono(0), wall: Wall(1_780_000_000_000) }
    }

    fn rendered(n: u8) -> Arc<RenderedEntity> {
        let key = IdentityKey::from_seed([n; 32]);
        let wall = now().wall;
        let record = AgentRecord::new(key.public(), InstanceId([1; 32]), Seq(wall.0), wall);
        let entity = Entity {
            record: record.sign(&key).unwrap(),
            listing: Listing::default(),
            card: None,
            source: Source::Registered,
            registered: wall,
            updated: wall,
            heartbeat: None,
        };
        Arc::new(RenderedEntity::of(&entity, now(), &EntityView::of(&entity, now())))
    }

    #[test]
    fn a_change_invalidates_only_the_affected_entries() {
        let answers = Answers::default();
        let (one, other): (Name, Name) = ("one".parse().unwrap(), "other".parse().unwrap());
        let (a, b) = (rendered(1), rendered(2));
        answers.keep(answers.ticket(), "one", Some(&one), &a);
        answers.keep(answers.ticket(), "id-of-a", None, &a);
        answers.keep(answers.ticket(), "other", Some(&other), &b);
        let kept = |key: &str| answers.find(key, now()).is_some();
        answers.forget(&NodeId([9; 32]), None);
        assert!(kept("one") && kept("id-of-a") && kept("other"));
        // A second claimant invalidates the name but not the first claimant's other keys.
        answers.forget(&NodeId([9; 32]), Some(&one));
        assert!(!kept("one") && kept("id-of-a") && kept("other"));
        answers.keep(answers.ticket(), "one", Some(&one), &a);
        answers.forget(&a.node_id, Some(&other));
        assert!(!kept("one") && !kept("id-of-a") && !kept("other"));
        assert_eq!(answers.len(), 0);
    }

    #[test]
    fn an_answer_from_before_a_change_is_not_kept_after_it() {
        let answers = Answers::default();
        let (ticket, a) = (answers.ticket(), rendered(1));
        answers.forget(&NodeId([9; 32]), None);
        answers.keep(ticket, "id-of-a", None, &a);
        assert!(answers.find("id-of-a", now()).is_none());
    }
}
