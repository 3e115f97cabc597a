//! The commands, answers, events and stored state of fleets.

use std::collections::BTreeMap;
use std::fmt;

use homing_types::fleet::{
    FleetError, FleetId, Ledger, Losses, Membership, Notice, NoticeId, Reason, Token, short_key,
};
use homing_types::{Name, NodeId, PublicKey, Record, RelayRef, Service, Wall};
use minicbor::{Decode, Encode};

/// A local command about fleets.
#[derive(Clone, Debug)]
pub enum FleetCommand {
    /// Joins a fleet under this agent's name. The token's relays are used at once.
    Join {
        /// The invitation and its secret.
        token: Box<Token>,
        /// Whether to be dropped from lists soon after stopping.
        ephemeral: bool,
        /// The name to take if this agent has none, and the fleet knows none for it.
        default_name: Option<Name>,
    },
    /// Limits the services that this agent offers to a fleet. It may precede the join.
    Offer(FleetId, homing_types::Scope),
    /// Gives up the membership and forgets the fleet.
    Leave(FleetId),
    /// Takes back a membership that an earlier key of this agent has signed.
    Reclaim(FleetId),
    /// Spreads one fleet's notices, and from then on keeps track of all its members.
    Publish(Vec<Notice>),
    /// Takes an encoded [`KeyProof`](homing_types::fleet::KeyProof), which this run shows its peers.
    ShowKey(FleetId, Vec<u8>),
    /// Carries and spreads a fleet's notices, on behalf of a signer.
    PassOn(Vec<Notice>),
    /// Takes a signer's word that this carrier's list of members is complete.
    DeclareComplete(FleetId),
    /// Chooses a fleet's relays by the valid ones among these notices, without storing them.
    Announcement(FleetId, Vec<Notice>),
    /// Passes confirmations on to their members.
    Confirm(Vec<Notice>),
    /// Fetches one page of a fleet's members.
    Roster {
        /// The fleet to list.
        fleet: FleetId,
        /// The previous page's [`Roster::next`].
        after: Option<NodeId>,
    },
    /// Reports the peers with open streams, members or not, so that their links stay up and in use.
    InUse {
        /// All such peers.
        peers: Vec<NodeId>,
        /// Those whose streams have all been silent for a while.
        silent: Vec<NodeId>,
    },
    /// Reports the ports behind this agent's services, so that rules about ports apply to them.
    ExposedPorts(ExposedPorts),
}

/// The relays in the token that an agent has joined a fleet with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenRelays {
    /// When the token was issued or last extended.
    pub signed: Wall,
    /// The relays, in the token's order.
    pub relays: Vec<RelayRef>,
    /// The addresses of the members that stood in for them.
    pub stand_ins: Vec<std::net::SocketAddr>,
}

impl TokenRelays {
    /// Takes the relays, their stand-ins and the date from a token.
    #[must_use]
    pub fn of(token: &Token) -> Self {
        let (relays, stand_ins) = (token.relays.clone(), token.stand_ins.clone());
        Self { signed: token.notice().signed(), relays, stand_ins }
    }
}

/// The TCP ports behind each service that forwards to one. Several programs can share a service.
pub type ExposedPorts = BTreeMap<Service, Vec<u16>>;

/// A page of members, ordered by node ID.
#[derive(Clone, Debug)]
pub struct Roster {
    /// The members; a page other than the last may also be empty.
    pub entries: Vec<RosterEntry>,
    /// The position of the next page, if there is one.
    pub next: Option<NodeId>,
    /// The number of peers that answered, and that make the list complete.
    pub sources: usize,
}

/// A member of a fleet.
#[derive(Clone, Debug)]
pub struct RosterEntry {
    /// Its membership. In a roster, that of a member which is away may need renewing.
    pub membership: Membership,
    /// The ID of its latest confirmation, which it may not have received yet.
    pub confirmation: Option<NoticeId>,
    /// A verified confirmation that this node holds for it, and that it does not use.
    pub pending: Option<Notice>,
    /// Whether the name in the membership resolves to this member.
    pub holds_name: bool,
    /// Its newest known record.
    pub record: Option<Record>,
    /// What connected nodes have observed.
    pub presence: Presence,
}

/// Unsigned observations of a member, for display only.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Presence {
    /// Whether the observer has a link to it.
    #[n(1)]
    pub online: bool,
    /// When its last link closed.
    #[n(2)]
    pub last_seen: Option<Wall>,
    /// When it last restarted or moved.
    #[n(3)]
    pub moved: Option<Wall>,
    /// The program version that it reported.
    #[n(4)]
    pub software: Option<String>,
    /// Whether it has said that it is draining.
    #[n(5)]
    pub draining: Option<bool>,
    /// The services whose target it has said to be down.
    #[n(6)]
    pub down: Option<Vec<homing_types::Service>>,
}

/// A fleet that this agent has joined or administers.
#[derive(Clone, Debug)]
pub struct FleetView {
    /// The fleet's notices.
    pub ledger: Ledger,
    /// This agent's membership or application, which may be invalid.
    pub membership: Option<Membership>,
    /// The validity of that membership.
    pub validity: Option<Result<(), FleetError>>,
    /// The member that holds the name which this agent claims.
    pub name_holder: Option<NodeId>,
    /// Why the name in this agent's settings is not its name in the fleet.
    pub name_obstacle: Option<NameObstacle>,
    /// Whether notices were published through this agent.
    pub administered: bool,
    /// Whether its relays say that they may lack members.
    pub is_incomplete: bool,
    /// The members that answer for its relays while they are away, with their names.
    pub stand_ins: Vec<(NodeId, Option<Name>)>,
    /// The number of connected nodes that follow the fleet.
    pub peers: usize,
    /// How many of them have confirmed that they have the same ledger.
    pub synced: usize,
    /// The uses of each invitation that this agent counts.
    pub uses: Vec<(PublicKey, u32)>,
    /// When this agent's membership can no longer be renewed; `None` if that never happens.
    pub ends: Option<Wall>,
    /// On an administering agent, the members that end, or have recently ended, with an invitation.
    pub endings: Vec<Ending>,
}

/// What keeps a member from taking the name in its settings.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum NameObstacle {
    /// A rename or its invitation has given it this name.
    #[error("an administrator has chosen the name {0}")]
    Assigned(Name),
    /// A member that it cannot replace holds the name, or has held it last.
    #[error("{} is the name of member {}", .0, .1.fmt_short())]
    Held(Name, NodeId),
    /// The rule with this number would cease to restrict it.
    #[error("rule {0} of the policy would no longer apply under the new name")]
    Rule(usize),
    /// Its invitation does not allow the name, or another reserves it.
    #[error("{0}")]
    Refused(FleetError),
    /// No seed has said yet that the name is free.
    #[error("the fleet has not said that the name is free")]
    Unanswered,
}

/// The known members that do not outlast an invitation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// The invitation's key.
    pub invitation: PublicKey,
    /// When the invitation was issued.
    pub issued: Wall,
    /// When the first of these members ends.
    pub at: Wall,
    /// The number of members.
    pub members: usize,
    /// Whether they would stay if they were confirmed.
    pub lasting: bool,
}

/// A command failed because of a fleet.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("fleet {fleet}: {cause}")]
pub struct FleetFailure {
    /// The fleet's name, or its short ID if it is unknown.
    pub fleet: Name,
    /// What went wrong.
    pub cause: FleetCause,
}

/// The cause of a [`FleetFailure`].
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum FleetCause {
    /// This agent neither belongs to the fleet nor administers it.
    #[error("this agent is not a member")]
    Unknown,
    /// This agent is in another fleet with the same name, so member names would be ambiguous.
    #[error("this agent is already in another fleet with that name")]
    NameInUse,
    /// A tag was given without a fleet, and stands for other members in a second one.
    #[error("fleet {other} has tag:{tag} too")]
    AmbiguousTag {
        /// The tag.
        tag: Name,
        /// The second fleet.
        other: Name,
    },
    /// No such member is known, but the relays say that they may lack some.
    #[error("the relay's list of members is incomplete")]
    Incomplete,
    /// The token, the notice or this agent's membership is invalid.
    #[error("{0}")]
    Own(FleetError),
    /// The peer's membership is invalid.
    #[error("{} is not a member: {error}", peer.fmt_short())]
    Peer {
        /// The former member.
        peer: NodeId,
        /// Why its membership is invalid.
        error: FleetError,
    },
    /// The policy denies access.
    #[error("access to {service} is denied: {reason}")]
    Denied {
        /// The member that offers the service.
        peer: NodeId,
        /// The requested service.
        service: Service,
        /// The deciding rule or default.
        reason: Reason,
    },
}

/// A change in a fleet that this agent has joined or administers.
#[derive(Clone, Debug, PartialEq)]
pub struct FleetEvent {
    /// The fleet's ID.
    pub fleet: FleetId,
    /// The fleet's name.
    pub name: Name,
    /// What changed.
    pub change: FleetChange,
}

/// The content of a [`FleetEvent`].
#[derive(Clone, Debug, PartialEq)]
pub enum FleetChange {
    /// This agent accepted a new membership, which may be its own.
    Admitted {
        /// The new member.
        member: NodeId,
        /// The name that it claims.
        name: Option<Name>,
        /// The invitation that it used.
        invitation: PublicKey,
    },
    /// A member was removed, on its own or with its invitation.
    Removed {
        /// The former member.
        member: NodeId,
    },
    /// A member left.
    Left {
        /// The former member.
        member: NodeId,
    },
    /// An invitation was revoked.
    Revoked {
        /// The invitation's key.
        invitation: PublicKey,
    },
    /// An invitation was issued.
    Invited {
        /// The invitation's key.
        invitation: PublicKey,
    },
    /// A member has received its first confirmation.
    Confirmed {
        /// The member.
        member: NodeId,
    },
    /// A member has taken another name or other tags.
    Reassigned {
        /// The member.
        member: NodeId,
        /// Its name now.
        name: Option<Name>,
        /// Its tags now.
        tags: Vec<Name>,
    },
    /// A removal was cancelled.
    Readmitted {
        /// The identity that may return.
        member: NodeId,
    },
    /// An invitation was extended.
    Extended {
        /// The invitation's key.
        invitation: PublicKey,
    },
    /// An invitation was closed to new members.
    Closed {
        /// The invitation's key.
        invitation: PublicKey,
    },
    /// A dismissal or rotation has voided changes that its signer had not seen.
    Undone(Losses),
    /// A snapshot has replaced part of the ledger.
    Compacted,
    /// A new policy applies.
    Policy {
        /// Its version.
        version: u32,
    },
    /// A policy is not in force, because a later one was signed without knowing of it.
    PolicyConflict {
        /// Its version.
        version: u32,
        /// The key that signed it.
        signer: PublicKey,
    },
    /// A relay was added to the fleet's list, or listed with another pin.
    RelayAdded(RelayRef),
    /// A relay was removed from the list.
    RelayRemoved(RelayRef),
    /// An invitation has got an issuer rule, or another one.
    IssuerTrusted {
        /// The invitation's key.
        invitation: PublicKey,
        /// The issuer's URL.
        issuer: String,
    },
    /// A key may sign for the fleet.
    Delegated {
        /// The delegate's key.
        key: PublicKey,
    },
    /// A delegation has ended.
    Dismissed {
        /// The delegate's key.
        key: PublicKey,
    },
    /// The fleet's key was replaced.
    Rotated {
        /// The new key.
        key: PublicKey,
    },
}

impl FleetChange {
    /// Lists what has happened to the policy between two states of a ledger.
    pub(crate) fn of_policy(before: &Ledger, after: &Ledger) -> Vec<Self> {
        let current = after.policy().filter(|_| after.policy_notice() != before.policy_notice());
        let is_new = |lost: &&Notice| !before.overridden_policies().any(|known| known == *lost);
        let conflicts = after.overridden_policies().filter(is_new).filter_map(|lost| {
            Some(Self::PolicyConflict { version: lost.policy()?.0, signer: lost.signer() })
        });
        current.map(|(version, _)| Self::Policy { version }).into_iter().chain(conflicts).collect()
    }

    /// Lists what has happened to the relays between two states of a ledger.
    pub(crate) fn of_relays(before: &Ledger, after: &Ledger) -> Vec<Self> {
        let (before, after) = (before.relays(), after.relays());
        let is_gone = |old: &&RelayRef| !after.iter().any(|new| new.is_same_relay(old));
        let added = after.iter().filter(|relay| !before.contains(relay)).cloned();
        let removed = before.iter().filter(is_gone).cloned();
        added.map(Self::RelayAdded).chain(removed.map(Self::RelayRemoved)).collect()
    }

    /// Lists the issuer rules that are new or changed in the later state of a ledger.
    pub(crate) fn of_issuers(before: &Ledger, after: &Ledger) -> Vec<Self> {
        let known: Vec<_> = before.issuers().collect();
        let new = after.issuers().filter(|issuer| !known.contains(issuer));
        new.map(|it| Self::IssuerTrusted { invitation: it.invitation, issuer: it.url.clone() })
            .collect()
    }

    /// Returns a stable name for events and the audit log.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self {
            Self::Admitted { .. } => "admitted",
            Self::Removed { .. } => "removed",
            Self::Left { .. } => "left",
            Self::Revoked { .. } => "revoked",
            Self::Invited { .. } => "invited",
            Self::Confirmed { .. } => "confirmed",
            Self::Reassigned { .. } => "reassigned",
            Self::Readmitted { .. } => "readmitted",
            Self::Extended { .. } => "extended",
            Self::Closed { .. } => "closed",
            Self::Undone(_) => "undone",
            Self::Compacted => "compacted",
            Self::Policy { .. } => "policy",
            Self::PolicyConflict { .. } => "policy_conflict",
            Self::RelayAdded(_) => "relay_added",
            Self::RelayRemoved(_) => "relay_removed",
            Self::IssuerTrusted { .. } => "issuer_trusted",
            Self::Delegated { .. } => "delegated",
            Self::Dismissed { .. } => "dismissed",
            Self::Rotated { .. } => "rotated",
        }
    }

    /// Returns the node ID, key, relay or policy that the change concerns.
    #[must_use]
    pub fn subject(&self) -> String {
        match self {
            Self::Admitted { member, .. }
            | Self::Removed { member }
            | Self::Left { member }
            | Self::Confirmed { member }
            | Self::Reassigned { member, .. }
            | Self::Readmitted { member } => member.to_string(),
            Self::Revoked { invitation }
            | Self::Invited { invitation }
            | Self::Extended { invitation }
            | Self::IssuerTrusted { invitation, .. }
            | Self::Closed { invitation } => invitation.to_string(),
            Self::Delegated { key } | Self::Dismissed { key } | Self::Rotated { key } => {
                key.to_string()
            }
            Self::RelayAdded(relay) | Self::RelayRemoved(relay) => relay.to_string(),
            Self::Compacted | Self::Undone(_) => "ledger".to_owned(),
            Self::Policy { .. } | Self::PolicyConflict { .. } => "policy".to_owned(),
        }
    }
}

impl fmt::Display for FleetChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Admitted { member, name, invitation } => {
                write!(f, "{} admitted", member.fmt_short())?;
                name.iter().try_for_each(|name| write!(f, " as {name}"))?;
                write!(f, " by invitation {}", short_key(invitation))
            }
            Self::Removed { member } => write!(f, "{} removed", member.fmt_short()),
            Self::Left { member } => write!(f, "{} left", member.fmt_short()),
            Self::Revoked { invitation } => {
                write!(f, "invitation {} revoked", short_key(invitation))
            }
            Self::Invited { invitation } => {
                write!(f, "invitation {} issued", short_key(invitation))
            }
            Self::Confirmed { member } => write!(f, "{} confirmed", member.fmt_short()),
            Self::Reassigned { member, name, tags } => {
                let name = name.as_ref().map_or("none", Name::as_str);
                write!(f, "{} now has the name {name}", member.fmt_short())?;
                tags.iter().try_for_each(|tag| write!(f, ", tag:{tag}"))?;
                f.write_str(if tags.is_empty() { ", and no tags" } else { "" })
            }
            Self::Readmitted { member } => write!(f, "{} readmitted", member.fmt_short()),
            Self::Extended { invitation } => {
                write!(f, "invitation {} extended", short_key(invitation))
            }
            Self::Closed { invitation } => {
                write!(f, "invitation {} closed", short_key(invitation))
            }
            Self::Undone(losses) => write!(
                f,
                "a key was retired without its latest changes; undone removals: {}, revocations: {}, \
                 closures: {}{}{}",
                losses.removals,
                losses.revocations,
                losses.closures,
                if losses.policy { ", and the policy" } else { "" },
                if losses.relays { ", and changes to the relays" } else { "" }
            ),
            Self::Compacted => f.write_str("ledger compacted"),
            Self::Policy { version } => write!(f, "policy version {version} applied"),
            Self::PolicyConflict { version, signer } => {
                let signer = short_key(signer);
                write!(f, "conflict: policy version {version} by key {signer} is overridden")
            }
            Self::RelayAdded(relay) => write!(f, "relay {} added", relay.authority()),
            Self::RelayRemoved(relay) => write!(f, "relay {} removed", relay.authority()),
            Self::IssuerTrusted { invitation, issuer } => {
                write!(f, "issuer {issuer} trusted for invitation {}", short_key(invitation))
            }
            Self::Delegated { key } => write!(f, "key {} may sign for the fleet", short_key(key)),
            Self::Dismissed { key } => write!(f, "key {} may no longer sign", short_key(key)),
            Self::Rotated { key } => write!(f, "key rotated to {}", short_key(key)),
        }
    }
}

/// A change to one row of [`Stored::fleets`](super::Stored::fleets), which only the core reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FleetWrite {
    /// The row's key.
    pub key: Vec<u8>,
    /// The new value; `None` deletes the row.
    pub value: Option<Vec<u8>>,
}

impl FleetWrite {
    /// Applies the change to rows in memory.
    pub fn apply(self, rows: &mut BTreeMap<Vec<u8>, Vec<u8>>) {
        match self.value {
            Some(value) => rows.insert(self.key, value),
            None => rows.remove(&self.key),
        };
    }
}
