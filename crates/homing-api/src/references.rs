//! Mutable references: `publish`, `ref …` and `resolve REF`.
//!
//! A reference is written `NAME` when it is this agent's, `AGENT/NAME` when it is another's, or as an IPNS
//! name (`k51…`).

use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;

/// The request body of `POST /v1/references`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PublishReference {
    /// Its name, such as `planner/checkpoint`.
    pub name: String,
    /// A CID, an IPNS name or a content path.
    pub value: String,
    /// How long the reference outlasts its last renewal. 0 means until it is withdrawn, as for a new
    /// one; `None` keeps the previous value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_s: Option<u64>,
    /// How long readers may cache the record; `None` keeps the previous value or five minutes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_s: Option<u64>,
    /// The agents and tags that keep the reference and its content; `None` keeps the previous list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keepers: Option<Vec<String>>,
    /// Whether to publish at once, before the keepers have their copies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_wait: bool,
}

/// The request body of `POST /v1/references/withdraw`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct WithdrawRequest {
    /// The name of a reference of this agent.
    pub name: String,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: crate::Apply,
}

/// The request body of `POST /v1/references/renew`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReferenceRequest {
    /// The name of a reference of this agent.
    pub name: String,
}

/// The request body of `POST /v1/references/resolve`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResolveReference {
    /// The reference, as `NAME`, `AGENT/NAME` or an IPNS name.
    pub reference: String,
    /// The timeout, at most 60,000 ms; defaults to 10,000.
    #[serde(default = "crate::default_timeout_ms")]
    pub timeout_ms: u64,
}

/// The request body of `POST /v1/references/keep`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct KeepReference {
    /// The reference, as `NAME`, `AGENT/NAME` or an IPNS name.
    pub reference: String,
    /// Whether to keep announcing the reference.
    pub keep: bool,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: crate::Apply,
}

/// The request body of `POST /v1/references/take`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TakeReference {
    /// The reference and its owner's binding in wire format (`spec/17-references.md`),
    /// base64-encoded.
    pub signed: String,
}

/// The availability of a reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ReferenceState {
    /// Other nodes hold the record, and more than half of its lifetime remains.
    Ok,
    /// The record is being announced; replicas are not expected during the first minute.
    Announcing,
    /// No replica is known, so the reference cannot be resolved while this agent is offline.
    Alone,
    /// The replicas have less than half of their lifetime left.
    Expiring,
    /// The reference can no longer be resolved.
    Expired,
    /// The owner has withdrawn the reference.
    Withdrawn,
    /// Its content is neither here nor at a keeper, or a kept reference has not been found yet.
    Unknown,
}

impl ReferenceState {
    /// Returns the name used in JSON and tables.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Announcing => "announcing",
            Self::Alone => "alone",
            Self::Expiring => "expiring",
            Self::Expired => "expired",
            Self::Withdrawn => "withdrawn",
            Self::Unknown => "unknown",
        }
    }
}

/// A reference of this agent, or one that it keeps for another.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Reference {
    /// The schema tag, `homing.reference/v1`.
    pub schema: Schema<Reference>,
    /// The reference, as `NAME`, `AGENT/NAME` or an IPNS name.
    pub reference: String,
    /// Whether this agent owns the reference.
    pub own: bool,
    /// The availability of a reference.
    pub state: ReferenceState,
    /// The owner; `None` if only the IPNS name is known.
    pub owner: Option<PeerSummary>,
    /// The name that the owner gave the reference.
    pub name: Option<String>,
    /// Its IPNS name.
    pub ipns: Option<String>,
    /// The value that the reference points to.
    pub value: Option<String>,
    /// The sequence number, which increases with each value.
    pub sequence: Option<u64>,
    /// When the latest signed record expires.
    pub expires: Option<Stamp>,
    /// How long the reference stays resolvable without a renewal; thousands of years if it lasts
    /// until it is withdrawn.
    pub remaining_s: u64,
    /// How long one record is valid.
    pub lifetime_s: u64,
    /// How long readers may cache the record.
    pub ttl_s: Option<u64>,
    /// The peers asked to keep announcing the reference.
    pub keepers: Vec<Keeper>,
    /// The number of DHT nodes that accepted the latest announcement.
    pub replicas: Option<u64>,
    /// The number of DHT nodes that it was sent to.
    pub replicas_asked: Option<u64>,
    /// When the reference is next re-signed or announced.
    pub next: Option<Stamp>,
    /// What a withdrawal does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<crate::Plan>,
}

impl Reference {
    /// Returns whether the reference lasts until it is withdrawn.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        self.remaining_s > homing_types::fleet::limits::NEVER.0 / 2_000
    }

    /// Says how long the reference stays resolvable without a renewal.
    #[must_use]
    pub fn time_left(&self) -> String {
        if self.is_lasting() {
            return "until withdrawn".to_owned();
        }
        crate::words::duration(std::time::Duration::from_secs(self.remaining_s))
    }
}

/// A peer that was asked to keep announcing a reference.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Keeper {
    /// The identity of the peer.
    pub peer: PeerSummary,
    /// When the keeper's copy ends, which is in the year 9000 if the reference has no lifetime.
    /// `None` unless it has the latest version with its content.
    pub holds_until: Option<Stamp>,
    /// Whether trust is mutual, as required for a keeper.
    pub trusted: bool,
}

/// The response to `GET /v1/references`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReferenceList {
    /// The schema tag, `homing.references/v1`.
    pub schema: Schema<ReferenceList>,
    /// This agent's references sorted by name, followed by those kept for others.
    pub references: Vec<Reference>,
}

/// A resolved reference with its proof.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReferenceResolution {
    /// The schema tag, `homing.reference_resolution/v1`.
    pub schema: Schema<ReferenceResolution>,
    /// The reference as given in the request.
    pub reference: String,
    /// The value that the reference points to.
    pub value: String,
    /// The sequence number, which increases with each value.
    pub sequence: u64,
    /// Its IPNS name.
    pub ipns: String,
    /// The owner, as proven by a signed binding.
    pub owner: Option<PeerSummary>,
    /// The name that the owner gave the reference.
    pub name: Option<String>,
    /// When the record expires.
    pub expires: Stamp,
    /// How long readers may cache the record.
    pub ttl_s: u64,
    /// The source of the record: `local`, `neighbours` or `dht`.
    pub layer: String,
    /// The number of DHT nodes that returned any version.
    pub replicas: u64,
    /// The number of DHT nodes that returned this version.
    pub agreed: u64,
    /// The directly queried peers that returned this version.
    pub peers: Vec<PeerSummary>,
    /// The duration of the lookup.
    pub elapsed_ms: f64,
    /// The signed IPNS record, in base64. Any IPNS library can verify it against `ipns`.
    pub record: String,
    /// The owner's statement that binds `name` to `ipns`, as a COSE_Sign1 in base64.
    pub binding: Option<String>,
}

/// The response to `GET /v1/references/export`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReferenceRecord {
    /// The schema tag, `homing.reference_record/v1`.
    pub schema: Schema<ReferenceRecord>,
    /// The reference as given in the request.
    pub reference: String,
    /// Its IPNS name.
    pub ipns: String,
    /// The signed IPNS record, base64.
    pub record: String,
    /// The owner's statement about the name, base64.
    pub binding: Option<String>,
}

described! {
    Reference => "homing.reference/v1",
    ReferenceList => "homing.references/v1",
    ReferenceResolution => "homing.reference_resolution/v1",
    ReferenceRecord => "homing.reference_record/v1",
}
