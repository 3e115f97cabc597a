//! The forwards that the daemon runs, also after a restart.

use std::fmt;
use std::ops::Not;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::documents::ServiceSource;
use crate::places::{LocalAddress, PeerService};
use crate::plan::Apply;
use crate::schema::{Schema, described};
use crate::{ApiError, Code};

/// Follows a rule that other users may use, as it follows the arguments of `homing forward`.
const SHARED: &str = " --shared";

/// A local address and the service to which it leads, written as `LOCAL=PEER/SERVICE [--shared]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardRule {
    /// Where the daemon listens.
    pub local: LocalAddress,
    /// Where each connection goes.
    pub to: PeerService,
    /// Whether other users and web pages may use a port on loopback.
    pub shared: bool,
}

impl ForwardRule {
    /// Reads both halves.
    ///
    /// # Errors
    /// `usage` if one is invalid, or if the daemon could not listen at that place after a restart.
    pub fn new(local: &str, to: &str, shared: bool) -> Result<Self, ApiError> {
        let refuse =
            |why: String| ApiError::new(Code::Usage, why).hint("for example: 5432=db/postgres");
        let rule =
            Self { local: local.parse().map_err(refuse)?, to: to.parse().map_err(refuse)?, shared };
        let why = match &rule.local {
            LocalAddress::Udp(_) => "a UDP forward cannot be saved",
            LocalAddress::Tcp(host) if host.port == 0 => "a saved forward needs a fixed port",
            LocalAddress::Unix(path) if path.is_relative() => "the socket needs an absolute path",
            _ => return Ok(rule),
        };
        Err(refuse(why.to_owned()))
    }
}

impl FromStr for ForwardRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let shared = text.trim_end().strip_suffix(SHARED);
        let halves = shared.unwrap_or(text).rsplit_once('=');
        let (local, to) = halves.ok_or("expected LOCAL=PEER/SERVICE, such as 5432=db/postgres")?;
        Self::new(local.trim(), to.trim(), shared.is_some()).map_err(|error| error.message)
    }
}

impl fmt::Display for ForwardRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}{}", self.local, self.to, if self.shared { SHARED } else { "" })
    }
}

/// The request body of `POST /v1/forwards`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SaveForward {
    /// Where the daemon listens: `PORT`, `HOST:PORT` or `unix:/PATH`. A forward that is there
    /// already is replaced.
    pub local: String,
    /// Where each connection goes: `PEER/SERVICE` or `tag:TAG/SERVICE`.
    pub to: String,
    /// Whether other users of the machine, and any web page, may use a port on loopback.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub shared: bool,
    /// Whether it comes from `homing up --forward`, so that `--forward ''` removes it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub from_flag: bool,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// The request body of `POST /v1/forwards/rm`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveForward {
    /// Where the daemon listens.
    pub local: String,
    /// Whether and how it is carried out.
    #[serde(flatten)]
    pub apply: Apply,
}

/// One forward that the daemon runs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SavedForward {
    /// Where the daemon listens.
    pub local: String,
    /// Where each connection goes.
    pub to: String,
    /// Whether other users of the machine, and any web page, may use a port on loopback.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub shared: bool,
    /// How it got into the list.
    pub source: ServiceSource,
    /// Why the daemon is not listening. It keeps trying.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<ApiError>,
}

/// The response to `GET /v1/forwards`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Forwards {
    /// The schema tag, `homing.forwards/v1`.
    pub schema: Schema<Forwards>,
    /// The forwards, sorted by their local address.
    pub forwards: Vec<SavedForward>,
}

described! {
    Forwards => "homing.forwards/v1",
}
