//! One fleet's ledger and known members, and the rule that gives each name one holder.
//!
//! The invitation with the closest pattern reserves a name. Among the members that are left, it
//! belongs to the [role](Role) that claimed it first, and `titles` keeps it there when those members
//! are gone. The order of claims is observed locally or by a seed, because a token holder can put any
//! past date in its membership. Within the role, a member that runs goes before one that drains, and
//! that before one that has stopped. Among equals the last to join wins.
//!
//! A member that is *away* has missed its renewal, and needs only to connect to be valid again. It
//! has no access until then, but it keeps its name and tags like any member that has stopped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use homing_types::fleet::{
    FleetError, Invitation, Ledger, Membership, NamePattern, Notice, Party, Role, Verdict,
};
use homing_types::{Generation, Mono, Name, NodeId, Service, Wall};
use minicbor::bytes::ByteVec;

use super::basis::{assigned_name, replacement};
use super::limits::{ENDED_KEPT, TWINS_LISTED_MAX};
use super::wire::{Addresses, Title};
use super::{Status, is_provisional};
use crate::ids::is_id_prefix;
use crate::io::{Availability, Presence};
use crate::message::LookupKey;

/// A known member, whose membership may have become invalid.
#[derive(Clone, Debug)]
pub(super) struct Member {
    pub membership: Membership,
    /// The rank of its role among the claims to its name; the lowest came first.
    pub seniority: i64,
    pub left: bool,
    /// Its signature for `left`, if that has arrived in this run.
    pub departure: Option<ByteVec>,
    pub presence: Presence,
    /// Whether it runs, according to the best source.
    pub status: Status,
    /// What holds while there is no link to it, if anything is known in this run.
    pub reported: Option<Status>,
    /// A confirmation that it has not used yet, or an earlier one to which it can return.
    pub pending: Option<Notice>,
    /// The name that this confirmation gives it, if any.
    pub pending_name: Option<Name>,
    /// The membership that it had before it joined again, in case it has lost its store.
    pub displaced: Option<Membership>,
    /// Its confirmed membership from before it made the same claim again. A client can hear of the
    /// new one before it has refilled a carrier, which needs this one to give the name back.
    pub earlier: Option<Membership>,
    /// Where it last said that it is, to a relay or a stand-in.
    pub addresses: Option<Addresses>,
    pub used: Mono,
}

impl Member {
    /// Orders members by when they joined; the greatest is the newest.
    pub(super) fn join_order(&self) -> (Wall, NodeId) {
        (self.membership.since, self.membership.node_id())
    }

    /// Returns whether it has only ever come with an expired token. A working key cannot show that,
    /// because a later one replaces any entry.
    pub(super) fn has_only_asked(&self) -> bool {
        is_provisional(&self.membership)
            && self.confirmation().is_none()
            && self.membership.generation() == Generation::ROOT
    }

    /// Lists the names under which it is indexed. The ledger decides which of them applies.
    fn names(&self) -> impl Iterator<Item = &Name> {
        self.membership.name.iter().chain(&self.pending_name)
    }

    /// Does the same for its tags.
    pub(super) fn tags(&self) -> impl Iterator<Item = &Name> {
        let pending = self.pending.iter().filter_map(Notice::invitation);
        self.membership.tags.iter().chain(pending.flat_map(|invitation| &invitation.tags))
    }
}

#[derive(Debug)]
pub(super) struct Directory {
    pub ledger: Ledger,
    pub titles: BTreeMap<Name, Title>,
    members: BTreeMap<NodeId, Member>,
    claims: BTreeSet<(Name, NodeId)>,
    tags: BTreeSet<(Name, NodeId)>,
}

impl Directory {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self {
            ledger,
            titles: BTreeMap::new(),
            members: BTreeMap::new(),
            claims: BTreeSet::new(),
            tags: BTreeSet::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.members.len()
    }

    pub(super) fn member(&self, id: NodeId) -> Option<&Member> {
        crate::work::count();
        self.members.get(&id)
    }

    pub(super) fn member_mut(&mut self, id: NodeId) -> Option<&mut Member> {
        self.members.get_mut(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values().inspect(|_| crate::work::count())
    }

    pub(super) fn after(&self, id: NodeId) -> impl Iterator<Item = &Member> {
        self.members.range((Bound::Excluded(id), Bound::Unbounded)).map(|(_, member)| member)
    }

    /// Lists the other members, going forwards on the ring of node IDs.
    pub(super) fn around(&self, id: NodeId) -> impl Iterator<Item = &Member> {
        self.after(id).chain(self.members.range(..id).map(|(_, member)| member))
    }

    /// Lists the other members, going backwards on the ring of node IDs.
    pub(super) fn before(&self, id: NodeId) -> impl Iterator<Item = &Member> {
        let greater = self.members.range((Bound::Excluded(id), Bound::Unbounded));
        greater.chain(self.members.range(..id)).rev().map(|(_, member)| member)
    }

    pub(super) fn check(&self, now: Wall, member: &Member) -> Result<(), FleetError> {
        match self.ledger.check(now, &member.membership) {
            Ok(()) | Err(FleetError::Expired { .. }) if member.left => Err(FleetError::Left),
            validity => validity,
        }
    }

    pub(super) fn valid(&self, now: Wall, id: NodeId) -> Option<&Member> {
        self.member(id).filter(|member| self.check(now, member).is_ok())
    }

    /// Returns whether the member is valid, or needs only to connect to be valid again.
    pub(super) fn can_return(&self, now: Wall, member: &Member) -> bool {
        self.ledger.can_return(now, &member.membership)
            || self.usable_pending(now, member).is_some()
    }

    /// Returns whether a member keeps its name and tags: it is valid, or only away.
    pub(super) fn has_place(&self, now: Wall, member: &Member) -> bool {
        let membership = &member.membership;
        let can_renew = || {
            !is_provisional(membership)
                && self.ledger.can_return(now, membership)
                && self.ledger.check_terms(membership.node_id(), membership.notice()).is_ok()
        };
        self.check(now, member).is_ok()
            || (!member.left
                && !membership.is_ephemeral()
                && (can_renew() || self.usable_pending(now, member).is_some()))
    }

    pub(super) fn placed(&self, now: Wall, id: NodeId) -> Option<&Member> {
        self.member(id).filter(|member| self.has_place(now, member))
    }

    /// Returns the limits that apply to a member, which may have changed in its absence.
    pub(super) fn invitation_of<'a>(&self, member: &'a Member) -> &'a Invitation {
        replacement(&self.ledger, &member.membership, member.pending.as_ref())
            .unwrap_or(member.membership.invitation())
    }

    pub(super) fn role_of<'a>(&self, member: &'a Member) -> Role<'a> {
        self.invitation_of(member).role()
    }

    /// Describes a member by the name and tags that it has, or takes when it returns.
    pub(super) fn claim_of<'a>(&self, member: &'a Member) -> Party<'a> {
        let party = member.membership.party();
        match replacement(&self.ledger, &member.membership, member.pending.as_ref()) {
            Some(new) => Party {
                name: member.pending_name.as_ref().or(party.name),
                tags: &new.tags,
                ..party
            },
            None => party,
        }
    }

    /// Returns whether a member that is not valid is listed all the same.
    pub(super) fn is_absent(&self, now: Wall, member: &Member) -> bool {
        (!member.membership.is_ephemeral() && self.can_return(now, member))
            || self.has_dropped_out(now, member)
    }

    /// Returns whether the member was meant to stay, and has ended for lack of a confirmation.
    pub(super) fn has_dropped_out(&self, now: Wall, member: &Member) -> bool {
        !member.left
            && has_dropped_out(now, &self.ledger, &member.membership)
            && self.usable_pending(now, member).is_none()
    }

    /// Returns whether the member has ended long enough ago to be forgotten.
    pub(super) fn has_ended(&self, now: Wall, member: &Member) -> bool {
        let membership = &member.membership;
        if membership.is_ephemeral() {
            return membership.until <= now;
        }
        if now < membership.until.after(ENDED_KEPT) {
            return false;
        }
        // A departure is remembered for as long as an old copy of the membership could undo it.
        if member.left && !self.can_return(now, member) {
            return true;
        }
        // This node may have been away, so the member may have renewed until its invitation ended.
        let has_run_out = self.ledger.expiry(membership).after(ENDED_KEPT) <= now;
        let standing = self.ledger.check_standing(membership.node_id(), membership.notice());
        (has_run_out || standing.is_err()) && self.usable_pending(now, member).is_none()
    }

    /// Adds a member and returns its previous entry.
    pub(super) fn insert(&mut self, member: Member) -> Option<Member> {
        let id = member.membership.node_id();
        let previous = self.remove(id);
        self.claims.extend(member.names().map(|name| (name.clone(), id)));
        self.tags.extend(member.tags().map(|tag| (tag.clone(), id)));
        self.members.insert(id, member);
        previous
    }

    pub(super) fn set_pending(&mut self, id: NodeId, pending: Option<Notice>) {
        if let Some(member) = self.remove(id) {
            let pending_name =
                pending.as_ref().and_then(Notice::invitation).and_then(assigned_name);
            self.insert(Member { pending, pending_name, ..member });
        }
    }

    pub(super) fn remove(&mut self, id: NodeId) -> Option<Member> {
        let member = self.members.remove(&id)?;
        for name in member.names() {
            self.claims.remove(&(name.clone(), id));
        }
        for tag in member.tags() {
            self.tags.remove(&(tag.clone(), id));
        }
        Some(member)
    }

    /// Lists the members with a tag whose node IDs are greater than `after`.
    pub(super) fn tagged(
        &self,
        tag: &Name,
        after: NodeId,
    ) -> impl Iterator<Item = &Member> + use<'_> {
        let last = Bound::Included((tag.clone(), NodeId([0xff; 32])));
        let range = (Bound::Excluded((tag.clone(), after)), last);
        self.tags.range(range).filter_map(|(tag, id)| {
            self.member(*id).filter(|member| self.claim_of(member).tags.contains(tag))
        })
    }

    pub(super) fn claimants(&self, name: &Name) -> impl Iterator<Item = &Member> + Clone + use<'_> {
        let range = (name.clone(), NodeId([0; 32]))..=(name.clone(), NodeId([0xff; 32]));
        self.claims.range(range).filter_map(|(name, id)| {
            self.member(*id).filter(|member| self.claim_of(member).name == Some(name))
        })
    }

    /// Lists the other members with an equal claim to a name.
    pub(super) fn twins(&self, claim: &Membership) -> impl Iterator<Item = &Member> {
        let claimants = claim.name.iter().flat_map(|name| self.claimants(name));
        claimants.filter(|other| are_twins(claim, &other.membership))
    }

    /// Lists the twins that have joined last, and have neither left nor been removed.
    pub(super) fn latest_twins(&self, claim: &Membership) -> Vec<&Member> {
        let stands = |twin: &&Member| {
            let membership = &twin.membership;
            !twin.left
                && self.ledger.check_standing(membership.node_id(), membership.notice()).is_ok()
        };
        let mut twins: Vec<_> = self.twins(claim).filter(stands).collect();
        twins.sort_by_key(|twin| Reverse(twin.join_order()));
        twins.truncate(TWINS_LISTED_MAX);
        twins
    }

    /// Returns whether another member has an equal claim to the name.
    pub(super) fn is_shared(&self, claim: &Membership) -> bool {
        self.twins(claim).next().is_some()
    }

    /// Lists the names that have several claimants.
    pub(super) fn shared_names(&self) -> impl Iterator<Item = &Name> {
        let pairs = self.claims.iter().zip(self.claims.iter().skip(1));
        let repeated = pairs.filter(|(a, b)| a.0 == b.0).map(|((name, _), _)| name);
        repeated.collect::<BTreeSet<_>>().into_iter()
    }

    /// Returns whether a member can hold its name only because its twins are not available.
    pub(super) fn is_second_choice(&self, id: NodeId) -> bool {
        self.member(id).is_some_and(|member| {
            self.twins(&member.membership).any(|twin| {
                member.status.availability.draining || twin.join_order() > member.join_order()
            })
        })
    }

    /// Returns whether a member's name is also claimed by another role, or belongs to one.
    pub(super) fn has_rival(&self, id: NodeId) -> bool {
        let Some(claim) = self.member(id).map(|member| &member.membership) else { return false };
        self.rivals(claim).next().is_some() || !self.is_entitled_to_claim(id)
    }

    /// Lists the members that claim the same name in another role.
    pub(super) fn rivals(&self, claim: &Membership) -> impl Iterator<Item = &Member> {
        let claimants = claim.name.iter().flat_map(|name| self.claimants(name));
        claimants.filter(|other| !other.membership.role().is_replaceable_by(claim.role()))
    }

    /// Returns whether no title keeps a member from holding the name that it claims.
    pub(super) fn is_entitled_to_claim(&self, id: NodeId) -> bool {
        let Some(member) = self.member(id) else { return true };
        self.claim_of(member).name.is_none_or(|name| self.is_entitled(name, member))
    }

    /// Lists the twins that would keep a member with this status from holding its name, going by
    /// what was last reported of them.
    pub(super) fn reported_above(&self, id: NodeId, status: &Status) -> Vec<NodeId> {
        let Some(member) = self.member(id) else { return Vec::new() };
        let presumed = Status::running(Availability::default());
        let above = self.twins(&member.membership).filter(|twin| {
            let theirs = twin.reported.as_ref().unwrap_or(&presumed);
            if member.membership.is_named_by_default() && twin.join_order() < member.join_order() {
                return theirs.running;
            }
            (theirs.rank(), twin.join_order()) > (status.rank(), member.join_order())
        });
        above.map(|twin| twin.membership.node_id()).collect()
    }

    /// Returns whether a rule of the policy applies to the holder of a name as a caller.
    pub(super) fn is_named_as_caller(&self, name: &Name) -> bool {
        self.ledger.policy().is_some_and(|(_, policy)| policy.names_caller(name))
    }

    /// Gives a new claim the rank of earlier claims of its role, or else the last rank.
    /// That is at least the time, so that the ranks of different carriers can be compared.
    pub(super) fn seniority(&self, now: Wall, claim: &Membership) -> i64 {
        let Some(name) = &claim.name else { return 0 };
        // New tags must not cost a member its name, unless it leaves a standby behind.
        let is_own = |other: &Member| {
            other.membership.node_id() == claim.node_id()
                && !other.left
                && self.can_return(now, other)
                && !self.twins(&other.membership).any(|twin| self.has_place(now, twin))
        };
        let is_same_role = |role: Role<'_>| role.is_replaceable_by(claim.role());
        let title = self.titles.get(name);

        let same =
            self.claimants(name).filter(|it| is_same_role(it.membership.role()) || is_own(it));
        let inherited = title.filter(|it| is_same_role(it.role())).map(|it| it.seniority);
        if let Some(rank) = same.map(|other| other.seniority).chain(inherited).min() {
            return rank;
        }

        let ranks = self.claimants(name).map(|it| it.seniority).chain(title.map(|it| it.seniority));
        ranks.max().map_or(0, |last| last + 1).max(now.0.try_into().unwrap_or(0))
    }

    /// Ranks a claim from before the store `began`. Among such claims the order of arrival means
    /// nothing, so the dates of joining decide, unless the rival was seen before the confirmation.
    pub(super) fn rank_before(&self, began: i64, claim: &Membership) -> Option<i64> {
        let confirmed = i64::try_from(claim.notice().signed().0).ok()?;
        let rivals = self
            .claimants(claim.name.as_ref()?)
            .filter(|rival| rival.seniority < began && rival.membership.member != claim.member);
        // A shared rank would not last, because a member that moves arrives with a new date.
        Some(match rivals.map(arrival).min() {
            Some((rank, joined))
                if rank >= confirmed && (claim.since, claim.node_id()) < joined =>
            {
                rank - 1
            }
            Some((rank, _)) => rank + 1,
            None => began - 1,
        })
    }

    pub(super) fn holder(&self, now: Wall, name: &Name) -> Option<&Member> {
        let mut eligible = self.contenders(now, name);
        let incumbent = incumbent(&eligible);
        eligible.retain(|member| !gives_way(member, incumbent));

        let first = self.role_of(eligible.iter().min_by_key(|member| arrival(member))?);
        let same = eligible.into_iter().filter(|it| first.is_replaceable_by(self.role_of(it)));
        same.max_by_key(|member| {
            // Without a report a member is presumed to run, which one that is away does not.
            let rank = if member.membership.until > now {
                member.status.rank()
            } else {
                Status::default().rank()
            };
            (rank, member.join_order())
        })
    }

    /// Lists the claimants that have a place, and that neither a reservation nor a title excludes.
    fn contenders(&self, now: Wall, name: &Name) -> Vec<&Member> {
        let mut all: Vec<_> = self
            .claimants(name)
            .filter(|member| {
                let is_renamed = member.membership.name.as_ref() != Some(name);
                self.has_place(now, member)
                    && self.is_entitled(name, member)
                    && (is_renamed || self.ledger.check_name(now, &member.membership).is_ok())
            })
            .collect();
        // The ledger may no longer list the invitation that reserves the name.
        let closeness =
            |member: &Member| self.invitation_of(member).names.as_ref().map(NamePattern::closeness);
        let closest = all.iter().copied().filter_map(closeness).max();
        all.retain(|member| closeness(member) == closest);
        all
    }

    /// Returns whether a member has only its machine's name, and another member had that first.
    pub(super) fn needs_other_name(&self, now: Wall, member: &Member) -> bool {
        let Some(name) = &member.membership.name else { return false };
        gives_way(member, incumbent(&self.contenders(now, name)))
            || (member.membership.is_named_by_default() && !self.is_entitled(name, member))
    }

    /// Returns the current holder of the name in `claim`.
    pub(super) fn holder_for(&self, now: Wall, claim: &Membership) -> Option<NodeId> {
        Some(self.holder(now, claim.name.as_ref()?)?.membership.node_id())
    }

    /// Returns whether a member holds its name. Lists also show one that has dropped out by its
    /// name, if it is the latest to claim one which nobody holds.
    pub(super) fn holds_name(&self, now: Wall, member: &Member) -> bool {
        let Some(name) = self.claim_of(member).name else { return false };
        let shown = self.holder(now, name).or_else(|| {
            let listed = self
                .claimants(name)
                .filter(|it| !it.left && !self.has_place(now, it) && self.is_absent(now, it))
                .filter(|it| self.is_entitled(name, it));
            listed.max_by_key(|it| (self.can_return(now, it), it.membership.since))
        });
        shown.is_some_and(|shown| shown.join_order() == member.join_order())
    }

    /// Finds a member, falling back to a former member so that the failure can be explained.
    pub(super) fn find(&self, now: Wall, key: &LookupKey) -> Option<&Member> {
        match key {
            LookupKey::NodeId(id) => self.member(*id),
            LookupKey::Address(prefix) => {
                let least = NodeId(std::array::from_fn(|at| prefix.get(at).copied().unwrap_or(0)));
                self.after(least)
                    .next()
                    .filter(|next| next.membership.node_id().0.starts_with(prefix))
            }
            LookupKey::Name(name) => self.holder(now, name).or_else(|| {
                let former = self.claimants(name).filter(|member| !self.has_place(now, member));
                former.max_by_key(|member| member.membership.since)
            }),
        }
    }

    /// Lists the present and former members whose node IDs begin with `digits`.
    pub(super) fn with_prefix(&self, digits: &Name) -> impl Iterator<Item = &Member> {
        let digits = digits.as_str();
        let least = is_id_prefix(digits).then(|| format!("{digits:0<64}").parse::<NodeId>().ok());
        let later = least.flatten().into_iter().flat_map(|least| self.members.range(least..));
        later.take_while(move |(id, _)| id.to_string().starts_with(digits)).map(|(_, it)| it)
    }

    /// Works like [`Self::find`] for another node, whose user may have given a short node ID.
    pub(super) fn find_for_peer(&self, now: Wall, key: &LookupKey) -> Option<&Member> {
        self.find(now, key).or_else(|| {
            let LookupKey::Name(digits) = key else { return None };
            let mut matching = self.with_prefix(digits);
            matching.next().filter(|_| matching.next().is_none())
        })
    }

    /// Applies the policy. A member that has lost its name stays under that name's restrictions.
    pub(super) fn decide(
        &self,
        now: Wall,
        from: &Membership,
        to: &Membership,
        service: &Service,
        ports: &[u16],
    ) -> Verdict {
        let (caller, target) = (self.party(now, from), self.party(now, to));
        let (from, to) = (self.claimed(from), self.claimed(to));
        let readings = [(caller, target), (from, target), (caller, to), (from, to)];
        let verdicts = readings
            .into_iter()
            .map(|(from, to)| self.ledger.decide_exposed(from, to, service, ports));
        verdicts.reduce(Verdict::and).expect("the array of readings is not empty")
    }

    fn claimed<'a>(&'a self, membership: &'a Membership) -> Party<'a> {
        self.members.get(&membership.node_id()).map_or(membership.party(), |it| self.claim_of(it))
    }

    /// Describes a member for the policy, including its name only if it holds that name, or has
    /// given it up only by draining. Its running requests would otherwise lose their access.
    pub(super) fn party<'a>(&'a self, now: Wall, membership: &'a Membership) -> Party<'a> {
        let party = self.claimed(membership);
        let holder = party.name.and_then(|name| self.holder(now, name));
        let own = self.member(membership.node_id());
        let is_named = own.zip(holder).is_some_and(|(own, holder)| {
            own.join_order() == holder.join_order()
                || (own.status.availability.draining
                    && own.join_order() > holder.join_order()
                    && are_twins(membership, &holder.membership))
        });
        Party { name: party.name.filter(|_| is_named), ..party }
    }
}

/// Returns whether a membership has ended only because its join window has.
pub(super) fn has_dropped_out(now: Wall, ledger: &Ledger, membership: &Membership) -> bool {
    let latest = ledger.latest_invitation(membership).and_then(Notice::invitation);
    latest.unwrap_or(membership.invitation()).is_lasting()
        && ledger.expiry(membership) <= now
        && !membership.is_ephemeral()
        && !is_provisional(membership)
        && ledger.check_standing(membership.node_id(), membership.notice()).is_ok()
}

/// The order in which members have claimed a name; the least came first.
type Arrival = (i64, (Wall, NodeId));

fn arrival(member: &Member) -> Arrival {
    (member.seniority, member.join_order())
}

/// Finds the first of the claimants that run, or are expected back.
fn incumbent(claimants: &[&Member]) -> Option<Arrival> {
    let staying = claimants.iter().filter(|it| it.status.running || !it.membership.is_ephemeral());
    staying.copied().map(arrival).min()
}

/// Cloned machines share a host name, so only a name that somebody has chosen replaces a member.
fn gives_way(member: &Member, incumbent: Option<Arrival>) -> bool {
    member.membership.is_named_by_default()
        && incumbent.is_some_and(|first| first < arrival(member))
}

/// Returns whether two claimants of a name differ only in when they joined and whether they run.
fn are_twins(a: &Membership, b: &Membership) -> bool {
    a.node_id() != b.node_id()
        && a.role().is_replaceable_by(b.role())
        && a.invitation().names == b.invitation().names
}
