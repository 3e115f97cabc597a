//! Services that are lent to, or borrowed from, agents outside this agent's fleets.

use homing_types::Service;
use serde::{Deserialize, Serialize};

use crate::peers::PeerSummary;
use crate::plan::{Apply, Plan};
use crate::schema::{Schema, described};
use crate::stamp::Stamp;
use crate::trust::ServiceLimits;

/// The request body of `POST /v1/shares`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ShareRequest {
    /// The service to lend.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// How long the share lasts from now; `null` means `trust.lifetime`, or until it is ended.
    #[serde(default)]
    pub lifetime_s: Option<u64>,
    /// The limits on calls, as in an approval. They can name no other service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<Vec<ServiceLimits>>,
    /// The evidence that the borrower must present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The response to `POST /v1/shares`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NewShare {
    /// The schema tag, `homing.new_share/v1`.
    pub schema: Schema<NewShare>,
    /// The line for the borrower to run. It is a secret, works once, and is not shown again. It is
    /// empty in a dry run.
    pub line: String,
    /// What it lends.
    pub share: Share,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

/// One lent or borrowed service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Share {
    /// The ID of the line that made it, if this host printed that.
    pub id: Option<String>,
    /// The service, or `all`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub service: Service,
    /// The other agent; `null` until the line is used. It has a name only if that leads to it.
    pub peer: Option<PeerSummary>,
    /// `unused`, `active`, `expired`, `ended`, or `inactive` while the peer does not consent.
    pub state: String,
    /// When it ends; `null` means never.
    pub expires: Option<Stamp>,
    /// Until when its line can be used; absent once it has been.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lapses: Option<Stamp>,
    /// The limits on calls to it; absent without any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub limits: Vec<ServiceLimits>,
    /// The evidence that the borrower must present.
    pub require: Option<String>,
}

/// A list of shares. The grants of handshakes count too.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Shares {
    /// The schema tag, `homing.shares/v1`.
    pub schema: Schema<Shares>,
    /// This agent's services.
    pub lent: Vec<Share>,
    /// The peers' services that this agent may use.
    pub borrowed: Vec<Share>,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

/// The request body of `POST /v1/shares/extend`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ExtendShare {
    /// The share's borrower, service or ID. It must select one share.
    pub share: String,
    /// Selects among the services of a borrower.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub service: Option<Service>,
    /// How long it lasts from now.
    pub lifetime_s: u64,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The request body of `POST /v1/shares/end`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EndShare {
    /// The borrower, service or ID of the shares.
    pub share: String,
    /// Selects among the services of a borrower.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Option<String>"))]
    pub service: Option<Service>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The request body of `POST /v1/borrow`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BorrowRequest {
    /// The lender's line, or its last word.
    pub line: String,
    /// How long to wait for the lender; `null` means 15 seconds.
    #[serde(default)]
    pub timeout_ms: Option<u64>,
}

described! {
    NewShare => "homing.new_share/v1",
    Shares => "homing.shares/v1",
}
