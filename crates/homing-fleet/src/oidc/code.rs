//! Join codes, which tell a workload where to apply. They contain no secret.

use std::fmt;
use std::str::FromStr;

use data_encoding::BASE32_NOPAD;
use homing_api::{ApiError, Code};
use homing_types::fleet::limits::TOKEN_CHARS_MAX;
use homing_types::fleet::{FleetId, Invitation, Ledger, Notice};
use homing_types::limits::RELAYS_MAX;
use homing_types::{RelayRef, cbor};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The invitation of an issuer rule, the fleet's signing keys, and its relays.
#[derive(Clone, Debug)]
pub struct JoinCode {
    ledger: Ledger,
    notice: Notice,
    /// The relays at which a workload applies.
    pub relays: Vec<RelayRef>,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct Encoded {
    #[n(1)]
    notices: Vec<ByteVec>,
    #[n(2)]
    relays: Vec<RelayRef>,
}

/// Returns the audience that a token for a rule of this fleet must name.
pub(super) fn audience(fleet: FleetId, rule: &homing_types::fleet::Issuer) -> String {
    rule.audience.clone().unwrap_or_else(|| format!("homing:{fleet}"))
}

impl JoinCode {
    /// The text that every join code starts with.
    pub const PREFIX: &str = "homingjoin1";

    /// Returns `None` if the ledger does not authorise the invitation.
    pub(super) fn new(ledger: &Ledger, invitation: &Notice, relays: Vec<RelayRef>) -> Option<Self> {
        let notices = ledger.authority().chain([invitation]).cloned().collect();
        let ledger = Ledger::restore(notices).ok()?;
        let notice = ledger.invitations().next()?.0.clone();
        Some(Self { ledger, notice, relays })
    }

    /// Returns the part of the ledger that the code carries.
    #[must_use]
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    pub(super) fn notice(&self) -> &Notice {
        &self.notice
    }

    pub(super) fn invitation(&self) -> &Invitation {
        self.notice.invitation().expect("a code's notice is always an invitation")
    }

    fn decode(text: &str) -> Option<Self> {
        let body = text.strip_prefix(Self::PREFIX)?.to_ascii_uppercase();
        let bytes = BASE32_NOPAD.decode(body.as_bytes()).ok()?;
        let Encoded { notices, relays } = cbor::decode(&bytes, TOKEN_CHARS_MAX).ok()?;
        let notices: Result<_, _> = notices.iter().map(|bytes| Notice::parse(bytes)).collect();
        let ledger = Ledger::restore(notices.ok()?).ok()?;
        let are_usable =
            (1..=RELAYS_MAX).contains(&relays.len()) && relays.iter().all(RelayRef::is_well_formed);
        let (invitation, _) = ledger.invitations().next().filter(|_| are_usable)?;
        Self::new(&ledger, invitation, relays)
    }
}

impl fmt::Display for JoinCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let notices = self.ledger.notices().map(|notice| notice.bytes().to_vec().into()).collect();
        let encoded = cbor::encode(&Encoded { notices, relays: self.relays.clone() });
        write!(f, "{}{}", Self::PREFIX, BASE32_NOPAD.encode(&encoded).to_ascii_lowercase())
    }
}

impl FromStr for JoinCode {
    type Err = ApiError;

    fn from_str(text: &str) -> Result<Self, ApiError> {
        Self::decode(text).ok_or_else(|| {
            ApiError::new(Code::Usage, "the join code is invalid")
                .why("it is incomplete or has been altered")
                .hint("copy it again; on any member: homing fleet issuers")
        })
    }
}
