//! Fleets: groups of agents that accept the signatures of one key. See `spec/20-fleets.md`.
//!
//! ```text
//! fleet key or delegate ──signs──► Notice (invitation, policy, removal, …) ──► Ledger
//! invitation key, in a Token ──signs──► Terms ──countersigned by the member──► Membership
//! fleet key or delegate ──signs──► confirmation ──lets the member sign its own──► Membership
//! ```
//! Parsing verifies signatures. Only [`Ledger::check`] decides whether a membership is valid.

mod closure;
mod error;
mod invitation;
mod invite_limits;
mod issuer;
mod key_proof;
mod ledger;
pub mod limits;
mod membership;
mod notice;
mod policy;
mod role;
mod signed;
mod snapshot;
mod tag;
mod token;
mod token_relays;
mod verdict;

use std::fmt;
use std::str::FromStr;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::key::{KeyParseError, PublicKey};
use crate::name::{LabelError, Name};
pub use closure::Closure;
pub use error::FleetError;
pub use invitation::{Invitation, Label, NamePattern, UseLimit};
pub use invite_limits::{InviteFault, InviteLimits};
pub use issuer::Issuer;
pub use key_proof::KeyProof;
pub use ledger::{
    Assignment, Ledger, Losses, RelayEntry, Usage, confirmer_keys, confirmer_name, rank_relays,
};
pub use membership::{Membership, Terms};
pub use notice::{Body, Notice, NoticeId};
pub use policy::{
    Action, Difference, Edit, Party, Policy, PolicyFault, PolicyPart, PolicyTest, Rule, Selector,
};
pub use role::Role;
pub use snapshot::Snapshot;
pub use tag::TagRef;
pub use token::Token;
pub use verdict::{Reason, Verdict};

/// The tag of the agent that creates a fleet. It is only a label, and gives no right to sign.
pub const ADMIN_TAG: &str = "admin";

/// A fleet's first public key, which identifies it even after a rotation.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize,
)]
#[cbor(transparent)]
#[serde(transparent)]
pub struct FleetId(#[n(0)] pub PublicKey);

impl FleetId {
    /// Returns the first ten digits.
    #[must_use]
    pub fn fmt_short(&self) -> String {
        short_key(&self.0)
    }
}

impl fmt::Display for FleetId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for FleetId {
    type Err = KeyParseError;

    fn from_str(text: &str) -> Result<Self, KeyParseError> {
        text.parse().map(Self)
    }
}

/// Returns the ten digits by which users refer to a fleet, an invitation or a delegate.
#[must_use]
pub fn short_key(key: &PublicKey) -> String {
    data_encoding::HEXLOWER.encode(&key.0[..5])
}

/// A name qualified by its fleet, such as `worker-3.research`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberName {
    /// The name within the fleet.
    pub member: Name,
    /// The fleet's name.
    pub fleet: Name,
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.member, self.fleet)
    }
}

impl FromStr for MemberName {
    type Err = LabelError;

    fn from_str(text: &str) -> Result<Self, LabelError> {
        let (member, fleet) =
            text.split_once('.').ok_or(LabelError::Empty { what: "fleet name" })?;
        Ok(Self { member: member.parse()?, fleet: fleet.parse()? })
    }
}
