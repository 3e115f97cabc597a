//! The proof of membership that a client appends to its pass for a fleet-restricted relay.
//!
//! The format is `~<base64url: membership>~<update>`, where the update holds the notices that
//! authorise the invitation's signer. A client sends it only to the relays in its token, and to
//! those that deny it with a reason that contains the fleet's ID.

use data_encoding::BASE64URL_NOPAD;
use homing_types::fleet::{FleetId, Ledger, Membership, Notice};

use crate::update;

/// Separates the parts of a bearer token (RFC 6750 §2.1).
pub const SEPARATOR: char = '~';
/// Keeps the request below the relay's header limit. Larger proofs omit the notices.
const UPDATE_CHARS_MAX: usize = 10 * 1_024;

/// A parsed proof of membership.
#[derive(Clone, Debug)]
pub struct FleetPass {
    /// The membership that the holder of the pass claims.
    pub membership: Membership,
    /// The fleet's notices that accompany the membership.
    pub notices: Vec<Notice>,
}

/// Encodes this agent's proof for one fleet.
pub(crate) fn encode(ledger: &Ledger, membership: &Membership) -> String {
    let membership = BASE64URL_NOPAD.encode(membership.bytes());
    let mut notices = update::encode(ledger.authority());
    if notices.len() > UPDATE_CHARS_MAX {
        notices = update::encode(std::iter::empty());
    }
    format!("{SEPARATOR}{membership}{SEPARATOR}{notices}")
}

/// Returns why a relay has refused a proof of membership in this fleet, given its denial.
#[must_use]
pub fn refusal(denial: &str, fleet: FleetId) -> Option<&str> {
    let (_, rest) = denial.split_once(&fleet.to_string())?;
    rest.split_once(" (")?.1.strip_suffix(')')
}

impl FleetPass {
    /// Extracts the proof from a whole bearer token and checks its signatures.
    pub fn parse(token: &str) -> Option<Self> {
        let mut parts = token.split(SEPARATOR).skip(1);
        let membership = BASE64URL_NOPAD.decode(parts.next()?.as_bytes()).ok()?;
        let membership = Membership::parse(&membership).ok()?;
        Some(Self { membership, notices: update::decode(parts.next()?).ok()? })
    }
}
