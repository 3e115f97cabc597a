//! Read-only questions about fleets: who is a member, who holds a name, and who may use what.

use std::collections::BTreeSet;

use homing_types::fleet::limits::NEVER;
use homing_types::fleet::{
    Action, FleetError, FleetId, Ledger, Membership, Notice, Party, Verdict,
};
use homing_types::{Name, NodeId, Now, Service, Wall};

use super::directory::{Directory, Member};
use super::page::is_long_offline;
use super::{Fleet, Fleets, failure};
use crate::io::{ExposedPorts, Failure, FleetCause, FleetView, NameObstacle, RosterEntry};
use crate::message::LookupKey;

impl Fleets {
    /// Returns whether this node knows no fleet at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.fleets.is_empty()
    }

    /// Lists the fleets that this agent has joined or administers, optionally by name.
    pub fn ids(&self, name: Option<&Name>) -> impl Iterator<Item = FleetId> {
        self.named(name).map(|(id, _)| id)
    }

    pub(super) fn named(&self, name: Option<&Name>) -> impl Iterator<Item = (FleetId, &Fleet)> {
        self.involved()
            .filter(move |(_, fleet)| name.is_none_or(|name| fleet.directory.ledger.name() == name))
    }

    /// Returns the ledger of any fleet that this node knows.
    #[must_use]
    pub fn ledger(&self, id: FleetId) -> Option<&Ledger> {
        self.fleets.get(&id).map(|fleet| &fleet.directory.ledger)
    }

    /// Returns whether this agent administers the fleet.
    #[must_use]
    pub fn administers(&self, id: FleetId) -> bool {
        self.fleets.get(&id).is_some_and(|fleet| fleet.administered)
    }

    /// Returns whether a configured relay or peer is connected and follows the fleet.
    #[must_use]
    pub fn has_seed(&self, id: FleetId) -> bool {
        self.seeds_of(id).next().is_some()
    }

    /// Returns whether a seed follows the fleet, or the last one went so recently that the next is
    /// probably connecting.
    #[must_use]
    pub fn expects_seed(&self, now: Now, id: FleetId) -> bool {
        self.has_seed(id)
            || self.fleets.get(&id).is_some_and(|f| f.had_seed || now.mono < f.handover_ends)
    }

    /// Returns the same of a seed that all members link to. Seeds that are ordinary members differ
    /// from token to token, so links to them need not hold the fleet together.
    pub(crate) fn expects_hub(&self, now: Now, id: FleetId) -> bool {
        let is_hub =
            |seed| self.is_carrying_seed(id, seed) || self.peers[&seed].administers.contains(&id);
        self.seeds_of(id).any(is_hub) || (!self.has_seed(id) && self.expects_seed(now, id))
    }

    /// Lists the connected peers that count as seeds.
    pub fn seeds(&self) -> impl Iterator<Item = NodeId> {
        self.hubs.iter().copied().filter(|node| self.peers.get(node).is_some_and(|p| p.info.seed))
    }

    pub(super) fn seeds_of(&self, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.following_hubs(id).map(|(node, _)| node).filter(move |node| self.is_seed(id, *node))
    }

    /// Lists the linked relays and registries of a fleet.
    pub(crate) fn carriers(&self, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.seeds_of(id).filter(move |node| self.is_carrying_seed(id, *node))
    }

    /// Counts the fleets that this node knows.
    #[must_use]
    pub fn fleet_count(&self) -> usize {
        self.fleets.len()
    }

    /// Counts the memberships that this node holds, in all fleets.
    #[must_use]
    pub fn membership_count(&self) -> usize {
        self.fleets.values().map(|fleet| fleet.directory.len()).sum()
    }

    /// Lists this agent's valid memberships.
    pub fn own(&self, now: Now) -> impl Iterator<Item = &Membership> {
        self.shared(now, self.me, self.me).map(|(_, own, _)| own)
    }

    /// Lists this agent's memberships, valid or not, and those that it has applied for.
    pub(crate) fn credentials(&self) -> impl Iterator<Item = &Membership> {
        let applications = self.fleets.values().filter_map(|fleet| fleet.application.as_ref());
        applications.map(|open| &open.membership).chain(self.claims_of(self.me))
    }

    /// Lists the fleets in which both identities are valid members.
    fn shared(
        &self,
        now: Now,
        a: NodeId,
        b: NodeId,
    ) -> impl Iterator<Item = (&Directory, &Membership, &Membership)> {
        self.fleets.values().filter_map(move |fleet| {
            let valid =
                |node| fleet.directory.valid(now.wall, node).map(|member| &member.membership);
            Some((&fleet.directory, valid(a)?, valid(b)?))
        })
    }

    /// Works like [`Fleets::shared`], but also counts other members that are away.
    fn shared_on_return(
        &self,
        now: Now,
        a: NodeId,
        b: NodeId,
    ) -> impl Iterator<Item = (&Directory, &Membership, &Membership)> {
        self.fleets.values().map(|fleet| &fleet.directory).filter_map(move |directory| {
            let find = |node| {
                if node == self.me {
                    directory.valid(now.wall, node)
                } else {
                    directory.placed(now.wall, node)
                }
            };
            Some((directory, &find(a)?.membership, &find(b)?.membership))
        })
    }

    /// Returns a peer's membership in a fleet of this agent, whether it is valid or only away.
    #[must_use]
    pub fn place_of(&self, now: Now, peer: NodeId) -> Option<&Membership> {
        self.shared_on_return(now, self.me, peer).next().map(|(.., theirs)| theirs)
    }

    /// Returns when the first membership shared with `peer` expires, or `None` if there is none.
    #[must_use]
    pub fn shared_until(&self, now: Now, peer: NodeId) -> Option<Wall> {
        let end = |membership: &Membership| membership.until.min(membership.invitation().expires);
        self.shared(now, self.me, peer).map(|(_, ours, theirs)| end(ours).min(end(theirs))).min()
    }

    /// Returns whether a policy applies between this agent and `peer`, or is known to have applied
    /// at some time after `since`.
    pub(crate) fn has_shared_policy(&self, now: Now, peer: NodeId, since: Wall) -> bool {
        self.shared(now, self.me, self.me).any(|(directory, own, _)| {
            let start = since.max(own.since);
            let was_member = match directory.ledger.removal(peer) {
                Some(removed) => removed > start,
                None => directory.member(peer).is_some_and(|ended| {
                    ended.membership.since > since && ended.membership.until > start
                }),
            };
            // A new member denies everything until the policy arrives, which would close streams
            // that the policy allows.
            directory.ledger.policy().is_some()
                && (was_member || directory.valid(now.wall, peer).is_some())
        })
    }

    /// Returns the name that a peer holds in a fleet it shares with this agent.
    #[must_use]
    pub fn name_of(&self, now: Now, peer: NodeId) -> Option<&Name> {
        self.shared_on_return(now, self.me, peer)
            .find_map(|(directory, _, theirs)| directory.party(now.wall, theirs).name)
    }

    /// Lists an identity's known memberships, valid or not.
    pub(crate) fn claims_of(&self, node: NodeId) -> impl Iterator<Item = &Membership> {
        let known = self.fleets.values().filter_map(move |fleet| fleet.directory.member(node));
        known.map(|member| &member.membership)
    }

    /// Returns whether an identity is known, and only as an ephemeral member.
    pub(crate) fn is_ephemeral(&self, node: NodeId) -> bool {
        self.claims_of(node).next().is_some()
            && self.claims_of(node).all(|claim| claim.is_ephemeral())
    }

    /// Returns whether a rule applies to a member as a caller for as long as it holds its name.
    pub(crate) fn is_named_as_caller(&self, node: NodeId) -> bool {
        self.claims_of(node).any(|claim| {
            let directory = &self.fleets[&claim.fleet()].directory;
            claim.name.as_ref().is_some_and(|name| directory.is_named_as_caller(name))
        })
    }

    /// Applies the policy of each fleet that the two members share. One allowing verdict is enough.
    pub fn verdicts(
        &self,
        now: Now,
        from: NodeId,
        to: NodeId,
        service: &Service,
    ) -> impl Iterator<Item = (&Name, Verdict)> {
        self.judge(now, self.shared(now, from, to), service)
    }

    /// Works like [`Fleets::verdicts`] as if a member that is away were back. It admits no call.
    pub(crate) fn verdicts_on_return(
        &self,
        now: Now,
        from: NodeId,
        to: NodeId,
        service: &Service,
    ) -> impl Iterator<Item = (&Name, Verdict)> {
        self.judge(now, self.shared_on_return(now, from, to), service)
    }

    fn judge<'a>(
        &'a self,
        now: Now,
        pairs: impl Iterator<Item = (&'a Directory, &'a Membership, &'a Membership)>,
        service: &Service,
    ) -> impl Iterator<Item = (&'a Name, Verdict)> {
        pairs.map(move |(directory, from, to)| {
            let (ledger, is_own) = (&directory.ledger, to.node_id() == self.me);
            if is_own && self.withholds(ledger.id(), service) {
                let closed = Party { offers: Some(&[]), ..to.party() };
                return (ledger.name(), ledger.decide_exposed(from.party(), closed, service, &[]));
            }
            let ports = if is_own { self.ports_behind(service) } else { &[] };
            (ledger.name(), directory.decide(now.wall, from, to, service, ports))
        })
    }

    /// Works like [`Fleets::verdicts`] for a call of this agent to itself, which only a rule denies.
    pub(crate) fn own_verdicts(
        &self,
        now: Now,
        service: &Service,
    ) -> impl Iterator<Item = (&Name, Verdict)> {
        let ports = self.ports_behind(service);
        self.shared(now, self.me, self.me).map(move |(directory, own, _)| {
            let me = Party { uses: None, offers: None, ..directory.party(now.wall, own) };
            let mut verdict = directory.ledger.decide_exposed(me, me, service, ports);
            if let Some((_, policy)) = directory.ledger.policy().filter(|_| !verdict.allowed) {
                verdict = policy.decide_or(me, me, service, ports, Action::Allow);
            }
            (directory.ledger.name(), verdict)
        })
    }

    /// Replaces the ports behind this agent's services, to which rules about ports apply.
    pub fn set_exposed_ports(&mut self, ports: ExposedPorts) {
        self.exposed_ports = ports;
        self.affected.everyone = true;
    }

    pub(crate) fn ports_behind(&self, service: &Service) -> &[u16] {
        self.exposed_ports.get(service).map_or(&[], Vec::as_slice)
    }

    /// Lists this agent's services that lead to any port.
    pub(crate) fn exposed(&self) -> impl Iterator<Item = &Service> {
        self.exposed_ports.keys()
    }

    /// Lists this agent's services that lead to a port.
    pub(crate) fn services_at(&self, port: u16) -> impl Iterator<Item = &Service> {
        let exposing = self.exposed_ports.iter().filter(move |(_, ports)| ports.contains(&port));
        exposing.map(|(service, _)| service)
    }

    /// Explains why a peer that is known from a fleet is not a fellow member.
    #[must_use]
    pub fn exclusion(&self, now: Now, peer: NodeId) -> Option<Failure> {
        self.involved().find_map(|(_, fleet)| {
            let theirs = fleet.directory.check(now.wall, fleet.directory.member(peer)?);
            let cause = match self.own_membership(now, fleet) {
                None => FleetCause::Unknown,
                Some((_, Err(error))) => FleetCause::Own(error),
                Some(_) => FleetCause::Peer { peer, error: theirs.err()? },
            };
            Some(failure(fleet.directory.ledger.name(), cause))
        })
    }

    /// Resolves a key among the known members of one or all of this agent's fleets.
    ///
    /// # Errors
    /// Fails if the name exists in several fleets. If `fleet` is given, also fails if that fleet is
    /// unknown or the membership has ended.
    pub fn resolve(
        &self,
        now: Now,
        fleet: Option<&Name>,
        key: &LookupKey,
    ) -> Result<Option<NodeId>, Failure> {
        if let Some(name) = fleet.filter(|_| self.named(fleet).next().is_none()) {
            return Err(failure(name, FleetCause::Unknown));
        }

        // A short name stays in the fleet where it was first used, if that has a holder for it.
        if let (None, LookupKey::Name(name)) = (fleet, key)
            && let Some(first) = self.fleet_of_short_name(name)
            && let Some((_, Fleet { directory, .. })) = self.named(Some(first)).next()
            && let Some(holder) = directory.holder(now.wall, name)
        {
            return Ok(Some(holder.membership.node_id()));
        }

        let mut claimants = Vec::new();
        for (_, Fleet { directory, .. }) in self.named(fleet) {
            let Some(member) = directory.find(now.wall, key) else { continue };
            let peer = member.membership.node_id();
            let standing = if directory.has_place(now.wall, member) {
                Ok(())
            } else {
                directory.check(now.wall, member)
            };
            match (standing, fleet) {
                (Ok(()), _) if !claimants.contains(&peer) => claimants.push(peer),
                (Err(error), Some(name)) => {
                    return Err(failure(name, FleetCause::Peer { peer, error }));
                }
                _ => {}
            }
        }
        match key {
            LookupKey::Name(name) if fleet.is_none() && !claimants.is_empty() => {
                // A removal or a rename in one fleet must not send the name's callers to another.
                let former = self.former_holders(now, name).filter(|it| *it != claimants[0]);
                let former: Vec<_> = former.collect();
                claimants.extend(former);
                if claimants.len() > 1 {
                    return Err(Failure::Ambiguous { name: name.clone(), claimants });
                }
                Ok(claimants.pop())
            }
            _ => Ok(claimants.pop()),
        }
    }

    /// Lists the last known holder of a name in each fleet in which nobody holds it now. That
    /// includes a fleet that this agent has left, if it has used the name there.
    pub(crate) fn former_holders(&self, now: Now, name: &Name) -> impl Iterator<Item = NodeId> {
        let key = LookupKey::Name(name.clone());
        let mut former = BTreeSet::new();
        for (_, Fleet { directory, .. }) in self.named(None) {
            if directory.holder(now.wall, name).is_none() {
                let ended = directory.find(now.wall, &key).map(|it| it.membership.node_id());
                former.extend(directory.titles.get(name).map(|it| it.holder).or(ended));
            }
        }

        if let Some(first_use) = self.short_names.get(name)
            && former.is_empty()
        {
            former.insert(first_use.holder);
        }
        former.into_iter()
    }

    /// Lists the latest members that share a member's name and role, in any fleet of this agent.
    #[must_use]
    pub fn twins_of(&self, node: NodeId) -> Vec<NodeId> {
        let twins = self.involved().flat_map(|(_, Fleet { directory, .. })| {
            directory.member(node).map_or_default(|it| directory.latest_twins(&it.membership))
        });
        twins.map(|twin| twin.membership.node_id()).collect()
    }

    /// Lists the other members that stay. After a weekend, all of them are away.
    pub(crate) fn lasting(&self, now: Now, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.fleets.get(&id).into_iter().flat_map(move |fleet| {
            let directory = &fleet.directory;
            directory
                .around(self.me)
                .filter(move |it| {
                    !it.membership.is_ephemeral() && directory.has_place(now.wall, it)
                })
                .map(|member| member.membership.node_id())
        })
    }

    pub(crate) fn is_valid_member(&self, now: Now, id: FleetId, node: NodeId) -> bool {
        self.fleets.get(&id).is_some_and(|fleet| fleet.directory.valid(now.wall, node).is_some())
    }

    /// Lists the other known members in ring order, starting after this agent.
    pub fn successors(&self, now: Now, id: FleetId) -> impl Iterator<Item = NodeId> {
        self.fleets.get(&id).into_iter().flat_map(move |fleet| {
            let ring = fleet.directory.around(self.me);
            ring.filter(move |member| fleet.directory.check(now.wall, member).is_ok())
                .map(|member| member.membership.node_id())
        })
    }

    /// Lists an identity's valid memberships. Anyone can create a fleet that a public node carries.
    #[must_use]
    pub fn memberships(&self, now: Now, node: NodeId) -> Vec<RosterEntry> {
        let directories = self.fleets.values().map(|fleet| &fleet.directory);
        let entries = directories.filter_map(|directory| {
            Some(self.entry(now, directory, directory.valid(now.wall, node)?))
        });
        entries.filter(|entry| !(self.public && is_long_offline(now, entry))).collect()
    }

    /// Returns whether a known identity is a member, or needs only to connect to be one again.
    #[must_use]
    pub fn can_return(&self, now: Now, id: FleetId, node: NodeId) -> bool {
        self.fleets.get(&id).is_some_and(|fleet| {
            let member = fleet.directory.member(node).filter(|member| !member.left);
            member.is_some_and(|member| fleet.directory.can_return(now.wall, member))
        })
    }

    pub(super) fn entry(&self, now: Now, directory: &Directory, member: &Member) -> RosterEntry {
        let (membership, mut presence) = (member.membership.clone(), member.presence.clone());
        if membership.node_id() == self.me {
            (presence.online, presence.software) = (true, Some(self.software.clone()));
        } else if let Some(peer) = self.peers.get(&membership.node_id()) {
            (presence.online, presence.software) = (!peer.is_silent, peer.info.software.clone());
        } else {
            presence.online = self.is_online(membership.fleet(), membership.node_id());
        }
        if presence.online && member.status.running {
            member.status.write_to(&mut presence);
        }
        RosterEntry {
            holds_name: directory.holds_name(now.wall, member),
            membership,
            confirmation: member.confirmation().map(Notice::id),
            pending: directory.usable_pending(now.wall, member).cloned(),
            record: None,
            presence,
        }
    }

    /// Returns this agent's membership, or its application if it has no valid one.
    fn own_membership<'a>(
        &self,
        now: Now,
        fleet: &'a Fleet,
    ) -> Option<(&'a Membership, Result<(), FleetError>)> {
        let Fleet { directory, application, .. } = fleet;
        let Some(open) =
            application.as_ref().filter(|_| directory.valid(now.wall, self.me).is_none())
        else {
            return directory
                .member(self.me)
                .map(|own| (&own.membership, directory.check(now.wall, own)));
        };
        let refused = open.membership.invitation().limit.filter(|_| open.retry.is_none());
        let validity = match (directory.ledger.check(now.wall, &open.membership), refused) {
            (Err(FleetError::Uncounted | FleetError::Expired { .. }), Some(limit)) => {
                Err(FleetError::UsedUp { count: limit.count })
            }
            (validity, _) => validity,
        };
        Some((&open.membership, validity))
    }

    /// Describes the fleets that this agent has joined or administers.
    #[must_use]
    pub fn views(&self, now: Now) -> Vec<FleetView> {
        let view = |(id, fleet): (FleetId, &Fleet)| {
            let (ledger, (own, validity)) =
                (&fleet.directory.ledger, self.own_membership(now, fleet).unzip());
            let digest = ledger.digest();
            let name_of = |node| fleet.directory.member(node)?.membership.name.clone();
            let member = fleet.directory.member(self.me);
            let earlier = member.and_then(|own| fleet.directory.usable_pending(now.wall, own));
            let earlier = earlier.and_then(Notice::invitation).map_or(Wall(0), |it| it.expires);
            let counted = ledger.invitations().filter(|(_, invitation)| {
                invitation.limit.is_some_and(|limit| limit.counter == self.key.public())
            });

            FleetView {
                ledger: ledger.clone(),
                membership: own.cloned(),
                validity,
                name_holder: own.and_then(|own| fleet.directory.owner_for(now.wall, own)),
                name_obstacle: self
                    .renamed(now, fleet)
                    .map(|it| it.err().unwrap_or(NameObstacle::Unanswered)),
                administered: fleet.administered,
                is_incomplete: self.is_incomplete(id),
                stand_ins: self.stand_ins(now, id).map(|node| (node, name_of(node))).collect(),
                peers: self.followers(id).count(),
                synced: self.followers(id).filter(|(_, peer)| peer.follows[&id] == digest).count(),
                uses: counted
                    .map(|(_, invitation)| (invitation.key, self.uses_of(id, invitation.key)))
                    .collect(),
                ends: own.map(|own| ledger.expiry(own).max(earlier)).filter(|ends| *ends < NEVER),
                endings: if fleet.administered {
                    fleet.directory.endings(now.wall)
                } else {
                    Vec::new()
                },
            }
        };

        self.involved().map(view).collect()
    }
}
