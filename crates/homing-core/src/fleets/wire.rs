//! The messages of the fleet protocol, carried in `Message::Fleet`. See `spec/20-fleets.md`.

use std::net::SocketAddr;

use homing_types::cbor::{self, CborError};
use homing_types::fleet::limits::MEMBER_TAGS_MAX;
use homing_types::fleet::{FleetId, NoticeId};
use homing_types::limits::{DIRECT_ADDRESSES_MAX, MESSAGE_BYTES_MAX};
use homing_types::{Name, NodeId, PublicKey, Wall};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::limits::{
    CARRIED_MAX, FLEETS_MAX, OFFER_MEMBERS_MAX, PAGE_MEMBERS_MAX, REPLICAS_MAX, STAND_INS_MAX,
    TITLES_PAGE_MAX,
};
use crate::io::Presence;
use crate::message::LookupKey;

/// A message of the fleet protocol.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum FleetMessage {
    /// Lists the sender's fleets and subscribes to their notices.
    #[n(1)]
    FleetHello(#[n(0)] FleetHello),
    /// Concerns one fleet that both sides have listed.
    #[n(2)]
    About(#[n(0)] FleetId, #[n(1)] Exchange),
}

/// The first fleet message on a link, repeated after changes.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct FleetHello {
    /// The fleets that the sender follows.
    #[n(1)]
    pub fleets: Vec<Summary>,
    /// The sender's memberships, and any of the receiver's that it may have lost.
    #[n(2)]
    pub memberships: Vec<ByteVec>,
    /// Whether the sender asks for a hello in return.
    #[n(3)]
    pub reply: bool,
}

/// The state of the sender's ledger.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Summary {
    /// The fleet's ID.
    #[n(1)]
    pub fleet: FleetId,
    /// The fleet's name.
    #[n(2)]
    pub name: Name,
    /// The digest of its ledger.
    #[n(3)]
    pub digest: NoticeId,
    /// Whether the sender administers the fleet, and so asks for its unconfirmed members.
    #[n(4)]
    pub administers: Option<bool>,
    /// Whether the sender looks after the fleet, and so keeps its members' audit logs.
    #[n(6)]
    pub looks_after: Option<bool>,
    /// The sender's proof that it holds one of the fleet's signing keys.
    #[n(7)]
    pub key_proof: Option<ByteVec>,
}

/// A message about one fleet.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
pub enum Exchange {
    /// Requests the notices that the sender lacks.
    #[n(1)]
    Have {
        /// The sender's notices.
        #[n(0)]
        ids: Vec<NoticeId>,
        /// Whether the receiver may answer with its own list.
        #[n(1)]
        reply: bool,
    },
    /// Delivers notices; an empty list acknowledges a delivery.
    #[n(2)]
    Notices {
        /// The signed notices.
        #[n(0)]
        notices: Vec<ByteVec>,
        /// The digest of the sender's ledger.
        #[n(1)]
        digest: NoticeId,
    },
    /// Looks up one member under a query ID. A name is also watched for a new holder.
    #[n(3)]
    Find(#[n(0)] u64, #[n(1)] LookupKey),
    /// Requests, under a query ID, the members whose node IDs are greater than this one.
    #[n(4)]
    List(#[n(0)] u64, #[n(1)] NodeId),
    /// Answers the query with this ID. A full page means that more members may follow.
    #[n(5)]
    Members(#[n(0)] u64, #[n(1)] Vec<Listing>),
    /// Announces the holder of a watched name, or a change to another claimant.
    #[n(6)]
    Holder(#[n(0)] Box<Listing>),
    /// Asks an invitation's counter to sign this membership.
    #[n(7)]
    Apply(#[n(0)] ByteVec),
    /// Grants an application with the counter's certificate.
    #[n(8)]
    Certificate(#[n(0)] ByteVec),
    /// Refuses an application because the invitation has no uses left.
    #[n(9)]
    UsedUp,
    /// Announces that the sender has left the fleet.
    #[n(10)]
    Leave,
    /// Gives an administrator memberships that need a confirmation or have ended for lack of one,
    /// or a relay those that it has lost.
    #[n(11)]
    Unconfirmed(#[n(0)] Vec<ByteVec>),
    /// Delivers confirmations to their members, or to a node that holds them for the members.
    #[n(12)]
    Confirm(#[n(0)] Vec<ByteVec>),
    /// Tells another carrier about members. Reports are numbered from 1.
    #[n(13)]
    Report(#[n(0)] u64, #[n(1)] Vec<Listing>),
    /// Acknowledges the report with this number.
    #[n(14)]
    Received(#[n(0)] u64),
    /// Asks a carrier to report every member again.
    #[n(15)]
    Resend,
    /// Announces, with its signature, that the sender has left the fleet.
    #[n(16)]
    Departure(#[n(0)] ByteVec),
    /// Works like `List` for the members with a tag, which is then watched.
    #[n(17)]
    Tagged(#[n(0)] u64, #[n(1)] Name, #[n(2)] NodeId),
    /// Announces changes to members with a watched tag.
    #[n(18)]
    Changed(#[n(0)] Vec<Listing>),
    /// Ends the watch of a tag.
    #[n(19)]
    Unwatch(#[n(0)] Name),
    /// Asks a carrier to probe a member that does not answer the sender.
    #[n(20)]
    Suspect(#[n(0)] NodeId),
    /// Lists memberships that the sender holds. A full page means that more may follow.
    #[n(21)]
    Offer(#[n(0)] Vec<Edition>),
    /// Asks for some of them, and for the offer that follows this node ID.
    #[n(22)]
    Want(#[n(0)] Vec<NodeId>, #[n(1)] Option<NodeId>),
    /// Delivers the wanted memberships.
    #[n(23)]
    Copies(#[n(0)] Vec<Listing>),
    /// Asks a signer to move a member's rename or retag to the invitation of this membership.
    #[n(24)]
    Transfer(#[n(0)] ByteVec),
    /// Says how many members a carrier has or, without a count, that it may lack some.
    #[n(25)]
    Census(#[n(0)] Option<Census>),
    /// Returns the last census to such a carrier, and says whether the sender has run ever since.
    #[n(26)]
    Recollection(#[n(0)] bool, #[n(1)] Option<Census>),
    /// Leaves the sender's addresses with a relay or stand-in, and asks where the stand-ins are.
    #[n(27)]
    Addresses(#[n(0)] Addresses),
    /// Tells a member where the stand-ins are.
    #[n(28)]
    Fellows(#[n(0)] Vec<Fellow>),
    /// Names the stand-ins.
    #[n(29)]
    StandIns(#[n(0)] StandIns),
    /// Gives a stand-in members with their addresses.
    #[n(30)]
    Roster(#[n(0)] Vec<Listing>),
    /// Watches a tag again, and says what the sender has heard about its members.
    #[n(31)]
    Resume(#[n(0)] Name, #[n(1)] Vec<Fingerprint>),
    /// Names those of them that are no longer listed, by the first four bytes of their node IDs.
    #[n(32)]
    Gone(#[n(0)] Name, #[n(1)] Vec<u32>),
    /// Says to which roles some names belong that nobody holds.
    #[n(33)]
    Titles(#[n(0)] Vec<Title>),
}

/// The role to which a name belongs, which is that of its latest holder.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Title {
    /// The name.
    #[n(1)]
    pub name: Name,
    /// Its latest holder.
    #[n(2)]
    pub holder: NodeId,
    /// The key of that member's invitation.
    #[n(3)]
    pub invitation: PublicKey,
    /// Its tags.
    #[n(4)]
    pub tags: Vec<Name>,
    /// The rank of the first claim to the name.
    #[n(5)]
    pub seniority: i64,
    /// Whether that member was ephemeral.
    #[n(6)]
    pub is_ephemeral: bool,
}

/// The first four bytes of a member's node ID, and of a hash of its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Fingerprint(#[n(0)] pub u32, #[n(1)] pub u32);

/// The members that answer for a relay while it is away.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct StandIns {
    /// When the relay chose them.
    #[n(1)]
    pub at: Wall,
    /// Their node IDs.
    #[n(2)]
    pub members: Vec<NodeId>,
    /// About how many nodes are linked to the relay, or zero if they are few.
    #[n(3)]
    pub crowd: u32,
}

/// Where a member's main door listens.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Addresses {
    /// Its UDP addresses; none if other members are not to be told.
    #[cbor(
        n(1),
        encode_with = "homing_types::record::encode_direct",
        decode_with = "homing_types::record::decode_direct"
    )]
    pub direct: Vec<SocketAddr>,
    /// Since when the member has been running there.
    #[n(2)]
    pub since: Wall,
    /// Whether a stranger on another network has got through to it.
    #[n(3)]
    pub is_open: Option<bool>,
}

/// A member to dial if the relay fails.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Fellow {
    /// The member's node ID.
    #[n(1)]
    pub member: NodeId,
    /// Its signed membership.
    #[n(2)]
    pub membership: ByteVec,
    /// What it has left with the relay.
    #[n(3)]
    pub addresses: Addresses,
}

/// The size of a complete list of members. The greatest is the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub struct Census {
    /// When it was counted.
    #[n(1)]
    pub at: Wall,
    /// The members that stay until they are removed.
    #[n(2)]
    pub members: u32,
}

/// Says how recent the sender's copy of a membership is.
#[derive(Clone, Copy, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Edition {
    /// The member's node ID.
    #[n(1)]
    pub member: NodeId,
    /// The start of the membership's period.
    #[n(2)]
    pub from: Wall,
    /// When its latest invitation or confirmation was signed.
    #[n(3)]
    pub signed: Wall,
    /// Whether the member has left.
    #[n(4)]
    pub left: bool,
}

/// One member in an answer.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Listing {
    /// The member's node ID.
    #[n(1)]
    pub member: NodeId,
    /// Its signed membership.
    #[n(2)]
    pub membership: ByteVec,
    /// Its signed record, which the agent adds on sending.
    #[n(3)]
    pub record: Option<ByteVec>,
    /// Whether the sender regards it as the holder of its name.
    #[n(4)]
    pub holds_name: bool,
    /// Whether the member has notified the sender that it left.
    #[n(5)]
    pub left: bool,
    /// The sender's observations.
    #[n(6)]
    pub presence: Presence,
    /// The ID of a confirmation that the sender holds for the member.
    #[n(7)]
    pub pending: Option<NoticeId>,
    /// In a report, the rank of its claim to its name; the lowest came first.
    #[n(8)]
    pub seniority: Option<i64>,
    /// In a report, its signed departure.
    #[n(9)]
    pub departure: Option<ByteVec>,
    /// The confirmation in `pending`, for a member that is away and in copies.
    #[n(10)]
    pub confirmation: Option<ByteVec>,
    /// Its addresses, to and from a stand-in, and between the fleet's own relays.
    #[n(11)]
    pub addresses: Option<Addresses>,
}

impl Listing {
    fn is_bounded(&self) -> bool {
        self.addresses.as_ref().is_none_or(|it| it.direct.len() <= DIRECT_ADDRESSES_MAX)
    }
}

impl FleetMessage {
    /// Encodes the message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cbor::encode(self)
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// Fails if the message is malformed or one of its lists is too long.
    pub fn decode(bytes: &[u8]) -> Result<Self, CborError> {
        let message = cbor::decode(bytes, MESSAGE_BYTES_MAX)?;
        let within = match &message {
            Self::FleetHello(FleetHello { fleets, memberships, .. }) => {
                fleets.len() <= CARRIED_MAX + FLEETS_MAX && memberships.len() <= 2 * FLEETS_MAX
            }
            Self::About(
                _,
                Exchange::Members(_, listings)
                | Exchange::Report(_, listings)
                | Exchange::Copies(listings)
                | Exchange::Changed(listings)
                | Exchange::Roster(listings),
            ) => listings.len() <= PAGE_MEMBERS_MAX && listings.iter().all(Listing::is_bounded),
            Self::About(_, Exchange::Holder(listing)) => listing.is_bounded(),
            Self::About(_, Exchange::StandIns(list)) => list.members.len() <= STAND_INS_MAX,
            Self::About(_, Exchange::Resume(_, heard)) => heard.len() <= REPLICAS_MAX,
            Self::About(_, Exchange::Gone(_, gone)) => gone.len() <= REPLICAS_MAX,
            Self::About(_, Exchange::Offer(editions)) => editions.len() <= OFFER_MEMBERS_MAX,
            Self::About(_, Exchange::Want(members, _)) => members.len() <= OFFER_MEMBERS_MAX,
            Self::About(_, Exchange::Unconfirmed(page) | Exchange::Confirm(page)) => {
                page.len() <= PAGE_MEMBERS_MAX
            }
            Self::About(_, Exchange::Addresses(own)) => own.direct.len() <= DIRECT_ADDRESSES_MAX,
            Self::About(_, Exchange::Fellows(fellows)) => {
                fellows.len() <= PAGE_MEMBERS_MAX
                    && fellows.iter().all(|it| it.addresses.direct.len() <= DIRECT_ADDRESSES_MAX)
            }
            Self::About(_, Exchange::Titles(titles)) => {
                titles.len() <= TITLES_PAGE_MAX
                    && titles.iter().all(|it| it.tags.len() <= MEMBER_TAGS_MAX)
            }
            Self::About(..) => true,
        };

        if within { Ok(message) } else { Err(CborError::OutOfBounds) }
    }

    /// Returns the members that the message lists.
    pub fn listings_mut(&mut self) -> &mut [Listing] {
        match self {
            Self::About(
                _,
                Exchange::Members(_, listings)
                | Exchange::Report(_, listings)
                | Exchange::Changed(listings),
            ) => listings,
            Self::About(_, Exchange::Holder(listing)) => std::slice::from_mut(listing),
            _ => &mut [],
        }
    }
}
