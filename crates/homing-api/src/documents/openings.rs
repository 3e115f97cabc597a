//! What an agent offers, and what a handshake, an approval or a join opens.

use std::fmt;

use homing_types::limits::SERVICES_MAX;
use homing_types::{Name, Scope, Service};
use serde::{Deserialize, Serialize};

use crate::fleets::Fleet;
use crate::plan::{Apply, Plan};
use crate::schema::{Schema, described};
use crate::{ApiError, Code, words};

/// Services of this agent that some callers can reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Opening {
    /// The peer, or members as the fleet's policy names them; `*` is every member.
    pub to: Vec<String>,
    /// The members among those that the policy denies.
    pub excluded: Vec<String>,
    /// The services that are exposed now.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub services: Vec<Service>,
    /// The built-in services, such as `message` and `content`.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub built_in: Vec<Service>,
    /// The services that are reachable as soon as they are exposed; `all` stands for any.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub later: Vec<Service>,
}

impl Opening {
    /// Describes each opening in a line, or says that nothing is open to `whom`. Returns
    /// nothing if `opens` is `None`.
    #[must_use]
    pub fn lines(opens: Option<&[Self]>, whom: &str) -> Vec<String> {
        match opens {
            Some([]) => vec![format!("opens nothing of this agent to {whom}")],
            opens => opens.into_iter().flatten().map(Self::to_string).collect(),
        }
    }
}

impl fmt::Display for Opening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let to = self.to.join(", ");
        write!(f, "opens to {}", if to == "*" { "every member" } else { &to })?;
        if !self.excluded.is_empty() {
            write!(f, " except {}", self.excluded.join(", "))?;
        }
        let list = |all: &[Service]| (!all.is_empty()).then(|| words::scope(Some(all)));
        let later = if has(&self.later, "all") {
            Some("any service that you expose later".to_owned())
        } else {
            list(&self.later).map(|names| format!("{names} if exposed later"))
        };
        let built_in = list(&self.built_in).map(|names| format!("built-in {names}"));
        let parts: Vec<_> = [list(&self.services), later, built_in].into_iter().flatten().collect();
        write!(f, ": {}", parts.join("; "))
    }
}

fn has(services: &[Service], word: &str) -> bool {
    services.iter().any(|service| service.as_str() == word)
}

/// Reads the services that a user offers: their names, `all` or `none`.
///
/// # Errors
/// `usage` if the list is too long or contradicts itself.
pub fn parse_offer(services: &[Service]) -> Result<Scope, ApiError> {
    let problem = match services {
        [_] if has(services, "all") => return Ok(Scope::All),
        [_] if has(services, "none") => return Ok(Scope::Only([].into())),
        _ if has(services, "all") || has(services, "none") => {
            "`all` and `none` cannot be combined with other services".to_owned()
        }
        _ if services.len() > SERVICES_MAX => {
            format!("at most {SERVICES_MAX} services can be named")
        }
        _ => return Ok(Scope::Only(services.iter().cloned().collect())),
    };
    Err(ApiError::new(Code::Usage, problem)
        .hint("name the services, or write only `all` or `none`"))
}

/// The request body of `POST /v1/fleets/join`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct JoinFleet {
    /// The invitation token, which is a secret.
    /// The ID of the invitation that the daemon joined with at its start only awaits that join.
    pub token: String,
    /// Whether this agent should disappear from lists soon after it stops.
    #[serde(default)]
    pub ephemeral: bool,
    /// The only services of this agent that members may use, `all` or `none`. An empty list offers
    /// none; `null` keeps the last choice, which at first is `all`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub offer: Option<Vec<Service>>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

impl fmt::Debug for JoinFleet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinFleet").field("offer", &self.offer).finish_non_exhaustive()
    }
}

/// A fleet and this agent's status in it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
// The SDKs have one type for a fleet.
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Fleet"))]
pub struct JoinedFleet {
    /// The fleet.
    #[serde(flatten)]
    pub fleet: Fleet,
    /// What members can reach here. Only joining or creating a fleet reports it, and only once the
    /// policy is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opens: Option<Vec<Opening>>,
    /// Whether this request changed anything. Only joining or creating a fleet reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<bool>,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

impl JoinedFleet {
    /// Describes a fleet after the change in `plan`, without what it opens.
    #[must_use]
    pub fn after(fleet: Fleet, plan: Plan) -> Self {
        Self { fleet, opens: None, changed: Some(plan.changed), plan: Some(plan) }
    }
}

/// The request body of `POST /v1/fleets/offer`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct OfferRequest {
    /// The fleet's name or ID.
    pub fleet: Option<String>,
    /// The only services of this agent that members may use, `all` or `none`. An empty list offers
    /// none; `null` changes nothing.
    #[cfg_attr(test, schemars(with = "Option<Vec<String>>"))]
    pub services: Option<Vec<Service>>,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// What this agent offers to a fleet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FleetOffer {
    /// The schema tag, `homing.fleet_offer/v1`.
    pub schema: Schema<FleetOffer>,
    /// The fleet's name.
    #[cfg_attr(test, schemars(with = "String"))]
    pub fleet: Name,
    /// Whether this request changed anything.
    pub changed: bool,
    /// What members can reach here; `null` until this agent has a membership and the policy.
    pub opens: Option<Vec<Opening>>,
    /// What the request does, or would do in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Plan>,
}

described! {
    JoinedFleet => "homing.fleet/v1",
    FleetOffer => "homing.fleet_offer/v1",
}
