//! The conversations with a keeper, on the `content` service (`spec/16-content.md`).
//!
//! ```text
//! owner                                     keeper
//!   request {cid, keep}             ───►
//!                                   ◄───    step {asks n}, and n requests      as often as it needs
//!   their answers                   ───►
//!                                   ◄───    step {done} or step {refusal}
//!   the entries that it lacks       ───►                                       if it lists versions
//!                                   ◄───    step {done}                        if there were any
//!
//!   request {recall: owner}         ───►
//!                                   ◄───    one frame for each reference
//!
//!   request {alias}                 ───►
//!                                   ◄───    one frame with the owners
//!
//!   request {recall, name, versions} ──►
//!                                   ◄───    reply {size n}, and n entries
//! ```
//! The keeper fetches over the owner's stream, so the policy needs to allow only one direction.

use homing_types::ContentId;
use homing_types::cbor;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::list::Keepers;
use crate::content::limits::FRAME_BYTES_MAX;

/// Stands in a request that concerns no content.
pub(crate) const NO_CONTENT: ContentId = ContentId([0; 32]);

/// Asks for a version of a reference to be kept.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Keep {
    /// The name of the reference.
    #[n(1)]
    pub name: String,
    /// The signed reference. Without it, the sender is the owner and signs once the copies exist.
    #[n(2)]
    pub reference: Option<ByteVec>,
    /// Who should have copies.
    #[n(3)]
    pub keepers: Keepers,
}

/// A keeper's next word.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Step {
    /// The number of requests that follow.
    #[n(3)]
    pub asks: Option<u64>,
    /// Whether the version is on its disk.
    #[n(4)]
    pub is_done: Option<bool>,
    /// The error code and the text of a refusal.
    #[n(5)]
    pub refusal: Option<(String, String)>,
    /// Once it has a signed version: the sequences of the versions whose audit entries it has.
    #[n(8)]
    pub versions: Option<Vec<u64>>,
}

/// One reference that a keeper has.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Recalled {
    /// The latest signed reference that it knows, which may have expired. Empty after a theft.
    #[n(3)]
    pub reference: ByteVec,
    /// Who should have copies.
    #[n(4)]
    pub keepers: Option<Keepers>,
    /// The latest version that it has whole.
    #[n(5)]
    pub stored: Option<ContentId>,
    /// The name, where there is no reference to read it from.
    #[n(6)]
    pub name: Option<String>,
}

impl Step {
    pub(crate) fn asking(requests: usize) -> Self {
        Self { asks: Some(requests as u64), ..Self::default() }
    }

    /// Parses the body of a frame.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        cbor::decode(bytes, FRAME_BYTES_MAX).ok()
    }
}

impl Recalled {
    /// Parses the body of a frame.
    #[must_use]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        cbor::decode(bytes, FRAME_BYTES_MAX).ok()
    }
}
