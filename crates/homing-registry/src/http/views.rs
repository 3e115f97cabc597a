//! JSON representations of entities. Each includes the signed record, so that clients can verify
//! and dial the agent without trusting the registry.

use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use homing_types::{Address, Now, Record, Wall};
use serde::Serialize;
use serde_json::Value;

use crate::entity::{Entity, Source, Status};
use crate::listing::{EntityKind, Listing, Skill, is_hidden};
use crate::network::Layer;
use crate::storage::Version;

/// A registered agent.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "Entity"))]
pub(super) struct EntityView {
    /// Always `homing.entity/v1`.
    pub(super) schema: &'static str,
    /// SHA-256 of its public key, 64 hexadecimal digits.
    #[cfg_attr(test, schema(min_length = 64, max_length = 64))]
    pub(super) node_id: String,
    /// The agent's permanent IPv6 address.
    pub(super) address: String,
    /// The name it claims, or the one that it holds as a member of the registry's fleets.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) name: Option<String>,
    /// Its full name as a member of the registry's fleets, such as `gpu-1.research`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) member: Option<String>,
    /// The current status.
    pub(super) status: Status,
    /// The record's sequence: the highest wins.
    pub(super) sequence: u64,
    /// When the record was signed.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) issued: String,
    /// The record's expiry time.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) expires: String,
    /// Time of first registration.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) registered: String,
    /// Arrival time of the current record.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) updated: String,
    /// The origin of the record.
    pub(super) source: SourceView,
    /// The newest heartbeat.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false, format = DateTime))]
    pub(super) heartbeat: Option<String>,
    /// Agent or service.
    #[serde(rename = "type")]
    pub(super) kind: EntityKind,
    /// The display name.
    pub(super) title: String,
    /// A short description.
    pub(super) summary: String,
    /// A one-word category, or empty.
    pub(super) category: String,
    /// Keywords for search.
    pub(super) tags: Vec<String>,
    /// The skills from its card.
    pub(super) skills: Vec<Skill>,
    /// The supported protocols, in lower case.
    pub(super) protocols: Vec<String>,
    /// The endpoint for clients that do not run a node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) service_url: Option<String>,
    /// The URL of its OpenAPI document.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) openapi_url: Option<String>,
    /// Pricing, copied from its card.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Object, required = false))]
    pub(super) pricing: Option<Value>,
    /// The node ID of its verified owner.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) owner: Option<String>,
    /// The fleet memberships that this registry has verified.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    pub(super) fleets: Vec<MembershipView>,
    /// Named services that it offers to peers it trusts.
    pub(super) services: Vec<String>,
    /// Relays at which it can be reached, home relay first.
    pub(super) relays: Vec<String>,
    /// The agent card referenced by the record, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) card: Option<CardView>,
    /// SHA-256 of the attestation evidence referenced by its record; not verified by the registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) attestation: Option<String>,
    /// The signed record, base64url of the COSE object.
    pub(super) record: String,
}

/// A verified membership of a fleet.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct MembershipView {
    /// The fleet's ID, 64 hexadecimal digits.
    pub(super) id: String,
    /// The fleet's name, which is not necessarily unique.
    pub(super) name: String,
    /// The tags that the fleet gave the agent.
    pub(super) tags: Vec<String>,
    /// When the agent joined.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) since: String,
    /// When the membership expires unless it is renewed.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) expires: String,
}

/// A record's reference to an agent card.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct CardView {
    /// The card's URL.
    pub(super) url: String,
    /// The card's SHA-256 as 64 hexadecimal digits.
    pub(super) sha256: String,
    /// Whether this registry has a copy of the card.
    pub(super) stored: bool,
}

/// The way a record reached this registry.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub(super) enum SourceView {
    /// Registered here.
    Registered,
    /// Received from a peer.
    Gossip,
    /// Found in the DHT.
    Dht,
    /// Found by another registry, in a federated search.
    Federation,
}

impl From<Source> for SourceView {
    fn from(source: Source) -> Self {
        match source {
            Source::Registered => Self::Registered,
            Source::Gossip => Self::Gossip,
            Source::Dht => Self::Dht,
        }
    }
}

/// Registry metadata for a view that has no stored [`Entity`].
pub(super) struct EntityMetadata {
    pub(super) status: Status,
    pub(super) source: SourceView,
    pub(super) registered: Wall,
    pub(super) updated: Wall,
    pub(super) heartbeat: Option<Wall>,
    pub(super) card_stored: bool,
}

impl EntityView {
    /// Builds the view of a stored entity.
    pub(super) fn of(entity: &Entity, now: Now) -> Self {
        let known = EntityMetadata {
            status: entity.status(now),
            source: entity.source.into(),
            registered: entity.registered,
            updated: entity.updated,
            heartbeat: entity.heartbeat,
            card_stored: entity.card.is_some(),
        };
        Self::build(&entity.record, &entity.listing, &known)
    }

    /// Builds the view of a verified record and its listing.
    pub(super) fn build(record: &Record, listing: &Listing, known: &EntityMetadata) -> Self {
        Self {
            schema: "homing.entity/v1",
            node_id: record.node_id().to_string(),
            address: Address::of(&record.node_id()).to_string(),
            name: record.name.as_ref().map(ToString::to_string),
            member: None,
            status: known.status,
            sequence: record.sequence.0,
            issued: time(record.issued),
            expires: time(record.expires),
            registered: time(known.registered),
            updated: time(known.updated),
            source: known.source,
            heartbeat: known.heartbeat.map(time),
            kind: listing.kind,
            title: listing.title.clone(),
            summary: listing.summary.clone(),
            category: listing.category.clone(),
            tags: listing.tags.iter().filter(|tag| !is_hidden(tag)).cloned().collect(),
            fleets: Vec::new(),
            skills: listing.skills.clone(),
            protocols: listing.protocols.clone(),
            service_url: listing.service_url.clone(),
            openapi_url: listing.openapi_url.clone(),
            pricing: listing.pricing.clone(),
            owner: listing.owner.clone(),
            services: record.services.iter().map(ToString::to_string).collect(),
            relays: record.relays.iter().map(|r| r.url.clone()).collect(),
            attestation: record.attestation.map(|digest| HEXLOWER.encode(&digest)),
            card: record.card.as_ref().map(|card| CardView {
                url: card.url.clone(),
                sha256: HEXLOWER.encode(&card.sha256),
                stored: known.card_stored,
            }),
            record: BASE64URL_NOPAD.encode(record.bytes()),
        }
    }
}

/// Formats a time as RFC 3339, clamped to the year 9999.
pub(super) fn time(wall: Wall) -> String {
    const LAST: Wall = Wall(253_402_300_799_999);
    wall.min(LAST).to_string()
}

/// The source and timing of a lookup.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct FoundView {
    /// The layer that found the record.
    pub(super) layer: Layer,
    /// Time since the record was signed.
    pub(super) age_ms: u64,
    /// Time spent in each layer queried, in order.
    pub(super) spent: Vec<SpentView>,
}

/// Time spent in one layer.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct SpentView {
    /// The lookup layer.
    pub(super) layer: Layer,
    /// The duration in microseconds.
    pub(super) us: u64,
}

/// An entity with details of its lookup.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct FoundEntity {
    #[serde(flatten)]
    pub(super) entity: EntityView,
    /// The source and timing of the lookup.
    pub(super) found: FoundView,
}

/// One page of entities.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct EntityPage {
    /// Always `homing.entities/v1`.
    pub(super) schema: &'static str,
    /// Entities in registration order.
    pub(super) items: Vec<EntityView>,
    /// The cursor of the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) next: Option<String>,
}

/// One version of an entity.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct VersionView {
    /// Its sequence.
    pub(super) sequence: u64,
    /// When it was signed.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) issued: String,
    /// The record's expiry time.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) expires: String,
    /// The record's arrival time.
    #[cfg_attr(test, schema(format = DateTime))]
    pub(super) received: String,
    /// The origin of the record.
    pub(super) source: SourceView,
    /// Whether it is a tombstone.
    pub(super) withdrawn: bool,
    /// The signed record, base64url of the COSE object.
    pub(super) record: String,
}

impl From<&Version> for VersionView {
    fn from(version: &Version) -> Self {
        let record = &version.record;
        Self {
            sequence: record.sequence.0,
            issued: time(record.issued),
            expires: time(record.expires),
            received: time(version.received),
            source: version.source.into(),
            withdrawn: record.is_withdrawn(),
            record: BASE64URL_NOPAD.encode(record.bytes()),
        }
    }
}

/// One page of versions.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct HistoryPage {
    /// Always `homing.history/v1`.
    pub(super) schema: &'static str,
    /// The agent's node ID.
    pub(super) node_id: String,
    /// Newest first.
    pub(super) items: Vec<VersionView>,
    /// The cursor of the next page; absent on the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(nullable = false))]
    pub(super) next: Option<String>,
}
