//! Working keys: their certificates, what a new one waits for, and the retirement of an address.

use homing_types::fleet::Membership;
use homing_types::statement::SignedStatement;
use homing_types::{Certificate, Name, NodeId};
use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::schema::{Schema, described};
use crate::stamp::Stamp;
use crate::trust::{ServiceLimits, StatementFacts};

/// What a root has signed about its identity's key.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyCertificate {
    /// The public working key; `null` if the address is retired.
    pub working_key: Option<String>,
    /// The place of the key among those of its identity; the highest one is in force.
    pub generation: u64,
    /// The first generation after the latest theft; 0 if there was none.
    pub epoch: u64,
    /// When the root signed it.
    pub issued: Stamp,
    /// Whether the address has ended for good.
    pub retired: bool,
}

impl From<&Certificate> for KeyCertificate {
    fn from(certificate: &Certificate) -> Self {
        Self {
            working_key: certificate.working_key_of(&certificate.root()).map(|key| key.to_string()),
            generation: certificate.generation().0,
            epoch: certificate.epoch().0,
            issued: Stamp(certificate.issued()),
            retired: certificate.is_retirement(),
        }
    }
}

/// The response to `GET /v1/key`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyStatus {
    /// The schema tag, `homing.key_status/v1`.
    pub schema: Schema<KeyStatus>,
    /// The certificate of the running key; `null` if the identity is unprotected.
    pub certificate: Option<KeyCertificate>,
    /// The later certificate or the retirement that has made this daemon inactive.
    pub replaced_by: Option<KeyCertificate>,
    /// The epoch of a theft that the running key was issued without.
    pub missed_epoch: Option<u64>,
    /// The statements of an earlier key that wait for a confirmation.
    pub statements: Vec<UnconfirmedStatement>,
    /// The memberships of an earlier key that wait for a confirmation.
    pub fleets: Vec<WithheldMembership>,
}

/// A statement of an earlier key. Until it is confirmed, a consent is void and a refusal applies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UnconfirmedStatement {
    /// The peer that it is about.
    pub peer: PeerSummary,
    /// Its terms. A thief can choose the date freely.
    pub statement: StatementFacts,
    /// The limits that it places on the peer's calls.
    pub limits: Vec<ServiceLimits>,
    /// The evidence that it requires of the peer.
    pub require: Option<String>,
    /// Whether it gives no more than a fleet's policy allows.
    pub within_policy: bool,
}

impl UnconfirmedStatement {
    /// Adds the further terms of `signed` to its description, and restores its original dates.
    #[must_use]
    pub fn new(peer: PeerSummary, mut statement: StatementFacts, signed: &SignedStatement) -> Self {
        if let Some(mark) = signed.unconfirmed() {
            (statement.issued, statement.expires) = (Stamp(mark.issued), mark.expires.map(Stamp));
        }
        Self {
            peer,
            statement,
            limits: ServiceLimits::list(signed.limits()),
            require: signed.requirement().ok().flatten().map(|it| it.to_string()),
            within_policy: signed.is_within_policy(),
        }
    }
}

/// A membership of an earlier key, which this agent does not use until it is confirmed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WithheldMembership {
    /// The fleet's ID.
    pub id: String,
    /// The fleet's name, which anyone can choose.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// This agent's tags in the fleet.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub tags: Vec<Name>,
    /// When the membership says that it began.
    pub since: Stamp,
}

impl From<&Membership> for WithheldMembership {
    fn from(membership: &Membership) -> Self {
        Self {
            id: membership.fleet().to_string(),
            fleet: membership.fleet_name().clone(),
            tags: membership.tags.clone(),
            since: Stamp(membership.since),
        }
    }
}

/// The request body of `POST /v1/key/confirm`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ConfirmKey {
    /// The peers and fleets to confirm, by name, address or ID.
    pub names: Vec<String>,
    /// Whether to confirm everything that is waiting instead.
    pub all: bool,
}

/// The response to `POST /v1/key/confirm`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeyConfirmation {
    /// The schema tag, `homing.key_confirmation/v1`.
    pub schema: Schema<KeyConfirmation>,
    /// Whether the request changed anything.
    pub changed: bool,
    /// The statements that are in force again.
    pub statements: Vec<UnconfirmedStatement>,
    /// The memberships that are in force again.
    pub fleets: Vec<WithheldMembership>,
}

/// The response to `GET /v1/key/support`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct KeySupport {
    /// The schema tag, `homing.key_support/v1`.
    pub schema: Schema<KeySupport>,
    /// The known nodes that were lately refused because they run an older version.
    pub nodes: Vec<OutdatedNode>,
}

/// A node that learns of no new working key until it is upgraded.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OutdatedNode {
    /// Its name, or the best description that is known.
    pub label: String,
    /// `peer` or `relay`.
    pub role: String,
    /// Its node ID.
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub node_id: Option<NodeId>,
}

/// The request body of `POST /v1/key/retire`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PublishRetirement {
    /// The file that `homing key retire --to FILE` writes, in base64.
    pub record: String,
}

/// The response to `POST /v1/key/retire`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Retirement {
    /// The schema tag, `homing.retirement/v1`.
    pub schema: Schema<Retirement>,
    /// The identity that is retired.
    #[cfg_attr(test, schemars(with = "String"))]
    pub node_id: NodeId,
    /// The number of connected nodes that it was sent to.
    pub told: usize,
}

impl Retirement {
    /// Describes a retirement that was sent to `told` nodes.
    #[must_use]
    pub fn new(node_id: NodeId, told: usize) -> Self {
        Self { schema: Schema::new(), node_id, told }
    }
}

described! {
    KeyConfirmation => "homing.key_confirmation/v1",
    KeyStatus => "homing.key_status/v1",
    KeySupport => "homing.key_support/v1",
    Retirement => "homing.retirement/v1",
}
