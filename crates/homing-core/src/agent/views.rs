//! Read-only queries of the agent's state.

use std::collections::BTreeSet;

use homing_types::fleet::{FleetId, Ledger, Membership, TagRef};
use homing_types::pointer::PointerKey;
use homing_types::record::CardRef;
use homing_types::{
    Generation, InstanceId, Name, NodeId, Now, PublicKey, Record, Reference, Service, Wall,
};

use super::access::{Access, Relation};
use super::dialer::SeedTarget;
use super::protocols::{availability, dht, fleets, gossip};
use super::{Agent, authorization, naming, statements, unanswered};
use crate::audit::NoteKey;
use crate::audit::history::LogEvidence;
use crate::fleets::limits::{CARRIED_MAX, CONTACTS_MAX, MEMBERS_MAX};
use crate::io::{
    AttestationView, Challenge, DhtView, Failure, FleetView, GossipView, LinkId, MustUpgrade,
    PeerRef, ReferenceKey, ReferenceView, RosterEntry, TrustState,
};
use crate::limits::RECORDS_PUBLIC_MAX;
use crate::links::Link;
use crate::replicas::Changes;
use crate::trust::is_undelivered;
use crate::view::{Counters, KeyView, LinkView, Namesake, PeerView, TrustView, Usage};
use homing_gossip::limits::{ENTRY_BYTES_PUBLIC_MAX, PEERS_MAX};

impl Agent {
    /// Returns the key of this agent's pointer, if it uses a public relay.
    #[must_use]
    pub fn pointer_key(&self) -> Option<PointerKey> {
        self.state.uses_public_relay().then(|| PointerKey::of(&self.state.key))
    }

    /// Returns this agent's node ID.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        self.state.me
    }

    /// Returns this run's latest record; `None` before the first publication.
    #[must_use]
    pub fn own_record(&self) -> Option<&Record> {
        self.state.instance.own.record()
    }

    /// Returns the record to put into a ticket; `None` before the first publication.
    #[must_use]
    pub fn ticket_record(&self) -> Option<&Record> {
        self.state.instance.own.for_ticket()
    }

    /// Lists the addresses of the main door, best first, including those that a NAT maps to it.
    #[must_use]
    pub fn addresses(&self) -> Vec<std::net::SocketAddr> {
        super::locality::own_addresses(&self.state).to_vec()
    }

    /// Returns the last record of the run before this one, if that ran with another store and a
    /// relay or peer has returned it.
    #[must_use]
    pub fn predecessor_record(&self) -> Option<&Record> {
        self.state.instance.predecessor.as_ref()
    }

    /// Returns the newest record of an earlier run that a relay or peer has returned. Unlike
    /// [`Self::predecessor_record`], it may be older than the stored one.
    #[must_use]
    pub fn returned_record(&self) -> Option<&Record> {
        self.state.instance.returned.as_deref()
    }

    /// Returns the card for the next record. The previous run's card applies until it is changed.
    #[must_use]
    pub fn own_card(&self) -> Option<&CardRef> {
        self.state.instance.own.card.as_ref()
    }

    /// Returns the newer instance of this identity, if one runs elsewhere.
    #[must_use]
    pub fn superseded_by(&self) -> Option<InstanceId> {
        self.state.instance.own.superseded().map(|record| record.instance)
    }

    /// Describes this agent's key, and what is left to do after its replacement.
    #[must_use]
    pub fn key(&self) -> KeyView {
        let (state, key) = (&self.state, &self.state.key);
        let newer = state.instance.own.superseded().filter(|r| r.generation() > key.generation());
        KeyView {
            certificate: key.certificate().cloned(),
            replaced_by: newer.and_then(Record::certificate).cloned(),
            missed_epoch: self.missed_epoch(),
            statements: state.statements.unconfirmed().cloned().collect(),
            memberships: state.fleets.machine.withheld().cloned().collect(),
        }
    }

    /// Returns whether an identity is known to have declared its key of this generation stolen.
    #[must_use]
    pub fn is_stolen(&self, node: NodeId, generation: Generation) -> bool {
        self.state.newest_record(node).is_some_and(|record| generation < record.epoch())
    }

    /// Returns the epoch of a theft that this run's key was issued without.
    #[must_use]
    pub fn missed_epoch(&self) -> Option<Generation> {
        let key = &self.state.key;
        let epoch = self.state.instance.latest_epoch;
        (key.epoch() < epoch && epoch < key.generation()).then_some(epoch)
    }

    /// Counts since the start of this run.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.effects.counters
    }

    /// Lists the limits that this node approaches as its fleets grow.
    #[must_use]
    pub fn usage(&self) -> Vec<Usage> {
        let (state, usage) = (&self.state, |what, used, max| Usage { what, used, max });
        let mut all = vec![usage("links", state.connections.links.len(), state.links_max())];
        if !state.settings.public {
            all.push(usage("members in contact", state.fleets.contacts().count(), CONTACTS_MAX));
            return all;
        }
        all.push(usage("memberships", state.fleets.machine.membership_count(), MEMBERS_MAX));
        all.push(usage("fleets", state.fleets.machine.fleet_count(), CARRIED_MAX));
        all.push(usage("records", state.directory.known.len(), RECORDS_PUBLIC_MAX));
        if let Some(gossip) = state.gossip.view() {
            all.push(usage("gossip peers", gossip.peers, PEERS_MAX));
            all.push(usage("bytes of gossip", gossip.entry_bytes, ENTRY_BYTES_PUBLIC_MAX));
        }
        all
    }

    /// Returns whether a peer's clock has disagreed with ours recently, and not agreed since.
    #[must_use]
    pub fn has_clock_skew(&self, now: Now) -> bool {
        self.state.connections.clock_skews.any(now.mono)
    }

    /// Lists the peers that were recently refused for their protocol version.
    #[must_use]
    pub fn version_mismatches(&self, now: Now) -> Vec<(NodeId, MustUpgrade)> {
        self.state.connections.other_versions.recent(now.mono).collect()
    }

    /// Returns what decides whether a peer and this agent may use each other's services.
    #[must_use]
    pub fn access(&self, now: Now, peer: NodeId) -> Access<'_> {
        self.state.access(now, peer)
    }

    /// Returns the reason to reset an open stream for lack of evidence, if any.
    #[must_use]
    pub fn stream_objection(
        &self,
        now: Now,
        (peer, endpoint): (NodeId, InstanceId),
        service: &Service,
        incoming: bool,
    ) -> Option<String> {
        let access = self.access(now, peer).at(endpoint);
        // A stream that is no longer permitted is closed for that reason.
        let evidence = if incoming {
            access.incoming(service).check().ok()?
        } else {
            access.outgoing(service).evidence
        };
        if self.state.authorization.is_untracked(peer, service, &evidence) {
            return Some("the service now requires evidence".into());
        }
        evidence.status.objection().map(str::to_owned)
    }

    /// Prepares a challenge for every kind of evidence, if the peer's main door is connected.
    #[must_use]
    pub fn challenge_for(&self, now: Now, peer: NodeId) -> Option<Challenge> {
        authorization::challenge_for(&self.state, now, peer)
    }

    /// Describes every peer that must present evidence or has been asked for it.
    #[must_use]
    pub fn attestation_views(&self, now: Now) -> Vec<AttestationView> {
        authorization::verdicts::views(&self.state, now)
    }

    /// Describes the evidence of one peer, if [`Agent::attestation_views`] lists it.
    #[must_use]
    pub fn attestation_view(&self, now: Now, peer: NodeId) -> Option<AttestationView> {
        authorization::verdicts::view(&self.state, now, peer)
    }

    /// Resolves a peer reference from local knowledge, without lookups or pinning.
    ///
    /// # Errors
    /// [`Failure::NotFound`], [`Failure::Ambiguous`], [`Failure::NameMoved`], or
    /// [`Failure::Timeout`] if only a relay that is unreachable could tell.
    pub fn resolve_locally(&self, now: Now, reference: &PeerRef) -> Result<NodeId, Failure> {
        naming::resolve(&self.state, now, reference, 0)
            .map(|found| found.peer)
            .map_err(|failure| naming::unless_cut_off(&self.state, reference, failure))
    }

    /// Returns whether this agent has told its peers that it takes no new calls.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        self.state.availability.is_draining()
    }

    /// Returns whether the instance of `peer` with this endpoint is draining or has been replaced.
    #[must_use]
    pub fn is_leaving(&self, peer: NodeId, endpoint: InstanceId) -> bool {
        self.state.availability.of(peer).is_some_and(|said| said.draining)
            || self.state.connections.doors.get(&peer).is_some_and(|door| door.endpoint != endpoint)
    }

    /// Returns the endpoint at which `peer` takes calls, unless it has no link or is draining.
    #[must_use]
    pub fn serving_endpoint(&self, peer: NodeId) -> Option<InstanceId> {
        if peer == self.state.me {
            let serves = self.state.is_active() && !self.is_draining();
            return serves.then_some(self.state.settings.main);
        }
        let connections = &self.state.connections;
        let endpoint = connections.doors.get(&peer)?.endpoint;
        let serves = connections.links.is_connected(peer) && !self.is_leaving(peer, endpoint);
        serves.then_some(endpoint)
    }

    /// Returns whether a call that has failed should wait, because its peer is being replaced.
    #[must_use]
    pub fn expects_successor(&self, now: Now, reference: &PeerRef) -> bool {
        availability::expects_successor(&self.state, now, reference)
    }

    /// Returns how the answer to [`crate::Command::Replicas`] has changed since a version.
    #[must_use]
    pub fn replica_changes(
        &self,
        now: Now,
        tag: &TagRef,
        service: Option<&Service>,
        since: Option<u64>,
    ) -> Changes {
        fleets::replica_changes(&self.state, now, tag, service, since)
    }

    /// Returns whether a relay still owes pages of its first list of the members with a tag.
    #[must_use]
    pub fn is_listing(&self, tag: &TagRef) -> bool {
        fleets::is_listing(&self.state, tag)
    }

    /// Returns the aliases, by name.
    #[must_use]
    pub fn aliases(&self) -> Vec<(Name, NodeId)> {
        self.state.directory.names.aliases().clone().into_iter().collect()
    }

    /// Returns the pinned names in sorted order.
    #[must_use]
    pub fn pins(&self) -> Vec<(Name, NodeId)> {
        self.state.directory.names.pins().clone().into_iter().collect()
    }

    /// Returns whether another identity claims a pinned name that no alias has settled.
    #[must_use]
    pub fn has_contested_name(&self, now: Now) -> bool {
        let mut pins = self.state.directory.names.pins().keys();
        pins.any(|name| naming::rivals(&self.state, now, name).next().is_some())
    }

    /// Lists every related or connected peer, ordered by node ID.
    #[must_use]
    pub fn peers(&self, now: Now) -> Vec<PeerView> {
        let (state, links) = (&self.state, &self.state.connections.links);
        let mut all: BTreeSet<NodeId> = state.related();
        all.extend(links.peers().filter(|peer| links.has_persistent(*peer)));
        all.extend(state.dialer.seed_peers().filter(|peer| *peer != state.me));
        all.into_iter().map(|peer| self.peer(now, peer)).collect()
    }

    /// Describes one peer if [`Agent::peers`] lists it.
    #[must_use]
    pub fn listed_peer(&self, now: Now, peer: NodeId) -> Option<PeerView> {
        let listed =
            self.state.connections.links.has_persistent(peer) || self.state.is_related(peer);
        (listed && peer != self.state.me).then(|| self.peer(now, peer))
    }

    /// Describes one identity, related or not.
    #[must_use]
    pub fn peer(&self, now: Now, peer: NodeId) -> PeerView {
        let (state, connections) = (&self.state, &self.state.connections);
        let pair = state.statements.trust.pair(peer).cloned().unwrap_or_default();
        let mut access = self.access(now, peer);
        if !connections.links.is_connected(peer) {
            access = access.on_return();
        }

        let (relation, door) = (access.relation(), connections.doors.get(&peer));
        let name = match relation {
            Relation::Member => state.fleets.machine.name_of(now, peer),
            _ if peer == state.me => {
                state.fleets.machine.name_of(now, peer).or(state.settings.name.as_ref())
            }
            _ => naming::claimed_name(state, peer),
        };

        let link_view = |link: &Link| {
            link.proven.map(|proven| LinkView {
                link: link.id,
                door: link.door,
                endpoint: link.remote,
                proven_at: proven.at,
                punching_since: link.path_since.max(door.map_or_default(|d| d.since)),
                last_heard: link.liveness.heard,
                rtt: link.liveness.rtt,
            })
        };

        PeerView {
            node_id: peer,
            alias: state.directory.names.alias_of(peer).cloned(),
            name: name.cloned(),
            trusted_namesake: naming::trusted_namesake(state, now, peer),
            record: state.directory.known.record(peer).cloned(),
            links: connections.links.of(peer).filter_map(link_view).collect(),
            dialled_at: unanswered::of_peer(state, peer),
            last_seen: connections.last_seen.get(&peer).copied(),
            network: door.map(|door| door.network),
            software: connections.links.of(peer).find_map(|link| link.software.clone()),
            undelivered: is_undelivered(now, &pair),
            neighbour: connections.is_public(peer),
            relay: state.dialer.relay_of(peer).cloned(),
            trust: TrustView {
                relation,
                state: match (pair.state(now), relation) {
                    (TrustState::None, Relation::Member) => TrustState::Mutual,
                    (TrustState::Mutual, Relation::Untrusted(state)) | (state, _) => state,
                },
                is_mutual: pair.state(now) == TrustState::Mutual,
                is_member: access.is_member(),
                ours: pair.ours,
                theirs: pair.theirs,
            },
        }
    }

    /// Returns the known member whose name a peer claims, if that is another identity.
    #[must_use]
    pub fn namesake(&self, now: Now, peer: NodeId) -> Option<Namesake> {
        statements::namesake(&self.state, now, peer)
    }

    /// Returns the peer that is authenticated on a link.
    #[must_use]
    pub fn peer_on(&self, link: LinkId) -> Option<NodeId> {
        self.state.connections.caller_on(link).map(|(peer, _)| peer)
    }

    /// Returns the peer whose endpoint is admitted to the main door, or this agent for that door.
    #[must_use]
    pub fn owner_of(&self, endpoint: InstanceId) -> Option<NodeId> {
        let own = (endpoint == self.state.settings.main).then_some(self.state.me);
        own.or_else(|| self.state.connections.admission.owner(endpoint))
    }

    /// Describes the DHT; `None` if it is disabled.
    #[must_use]
    pub fn dht_view(&self, now: Now) -> Option<DhtView> {
        dht::view(&self.state, now)
    }

    /// Describes gossip; `None` if it is disabled.
    #[must_use]
    pub fn gossip_view(&self) -> Option<GossipView> {
        self.state.gossip.view()
    }

    /// Returns the unexpired record of `peer` in the gossip table.
    #[must_use]
    pub fn gossiped(&self, peer: &NodeId) -> Option<&Record> {
        gossip::record_of(&self.state, peer)
    }

    /// Lists up to `max` gossiped records after `after`, by node ID, including tombstones.
    #[must_use]
    pub fn gossip_records(&self, after: Option<NodeId>, max: usize) -> Vec<Record> {
        gossip::records_after(&self.state, after).take(max).cloned().collect()
    }

    /// Returns the key that verifies this agent's cosignatures.
    #[must_use]
    pub fn witness_key(&self) -> &NoteKey {
        self.state.witness.machine.key()
    }

    /// Returns whether a keeper should store logs for `owner`: it is trusted, or is a member of a
    /// fleet that this node carries. Unless `fleets` is empty, only those fleets count.
    #[must_use]
    pub fn may_keep_logs_of(&self, now: Now, owner: NodeId, fleets: &[FleetId]) -> bool {
        match self.access(now, owner).relation() {
            Relation::Pairwise | Relation::Member => true,
            Relation::Untrusted(TrustState::None) if self.state.settings.public => self
                .memberships(now, owner)
                .iter()
                .any(|entry| fleets.is_empty() || fleets.contains(&entry.membership.fleet())),
            Relation::Untrusted(_) => false,
        }
    }

    /// Finds a linked seed, which may keep this agent's log without being trusted because the
    /// settings or a fleet name it. Without a `name`, any relay's node will do.
    #[must_use]
    pub fn linked_seed(&self, now: Now, name: Option<&PeerRef>) -> Option<NodeId> {
        let named = name.and_then(|name| self.resolve_locally(now, name).ok());
        let wanted = self.state.dialer.seeds.iter().filter(|seed| match name {
            Some(_) => seed.peer == named,
            None => matches!(seed.target, SeedTarget::Relay(_)),
        });
        wanted
            .filter_map(|seed| seed.peer)
            .find(|peer| self.state.connections.usable_link(*peer).is_some())
    }

    /// Lists the linked peers that witness this agent's log.
    #[must_use]
    pub fn witnesses(&self) -> Vec<NodeId> {
        self.state.witness.machine.up().collect()
    }

    /// Returns whether this agent has just started or joined, and has yet to hear from its fleet.
    #[must_use]
    pub fn is_reaching_fleet(&self) -> bool {
        super::protocols::fleets::lookups::is_reaching_fleet(&self.state)
    }

    /// Returns how many entries of this agent's log a linked witness has cosigned.
    #[must_use]
    pub fn cosigned_by(&self, witness: NodeId) -> Option<u64> {
        self.state.witness.machine.cosigned_by(witness)
    }

    /// Returns the checkpoints that this node has cosigned for `owner`.
    #[must_use]
    pub fn witnessed(&self, owner: NodeId) -> Vec<LogEvidence> {
        let held = self.state.witness.machine.held_for(owner);
        held.map(|held| LogEvidence::of_checkpoint(&held.delegation, held.note.clone())).collect()
    }

    /// Describes the fleets that this agent has joined or administers.
    #[must_use]
    pub fn fleets(&self, now: Now) -> Vec<FleetView> {
        self.state.fleets.machine.views(now)
    }

    /// Lists the members that this agent's tokens lead to, and where.
    #[must_use]
    pub fn token_stand_ins(&self, id: FleetId) -> Vec<(NodeId, std::net::SocketAddr)> {
        fleets::token_stand_ins(&self.state, id)
    }

    /// Applies the policy of each known fleet that two other agents share, even while they are away.
    #[must_use]
    pub fn fleet_verdicts(
        &self,
        now: Now,
        from: NodeId,
        to: NodeId,
        service: &Service,
    ) -> Vec<(Name, homing_types::fleet::Verdict)> {
        let verdicts = self.state.fleets.machine.verdicts_on_return(now, from, to, service);
        verdicts.map(|(fleet, verdict)| (fleet.clone(), verdict)).collect()
    }

    /// Returns the ledger of a fleet that this node is involved in or carries.
    #[must_use]
    pub fn fleet_ledger(&self, fleet: FleetId) -> Option<&Ledger> {
        self.state.fleets.machine.ledger(fleet)
    }

    /// Returns the ledger of the fleet with this name that the agent has joined or administers, and
    /// whether a connected peer has the same.
    #[must_use]
    pub fn named_ledger(&self, fleet: &Name) -> Option<(&Ledger, bool)> {
        let machine = &self.state.fleets.machine;
        let id = machine.ids(Some(fleet)).next()?;
        Some((machine.ledger(id)?, machine.has_peer_in_sync(id)))
    }

    /// Lists the relays that this agent has just added to a fleet, and that lack its ledger.
    #[must_use]
    pub fn unaware_relays(&self) -> Vec<homing_types::RelayRef> {
        self.state.dialer.unaware_relays().cloned().collect()
    }

    /// Lists an identity's valid memberships, including those in fleets that this node only carries.
    #[must_use]
    pub fn memberships(&self, now: Now, peer: NodeId) -> Vec<RosterEntry> {
        self.state.fleets.machine.memberships(now, peer)
    }

    /// Returns whether a known identity is a member, or needs only to connect to be one again.
    #[must_use]
    pub fn can_return(&self, now: Now, fleet: FleetId, peer: NodeId) -> bool {
        self.state.fleets.machine.can_return(now, fleet, peer)
    }

    /// Returns the state of the fleets that this node has joined, administers or carries.
    #[must_use]
    pub fn fleet_state(&self) -> &crate::fleets::Fleets {
        &self.state.fleets.machine
    }

    /// Returns a fleet's ledger and the members that the holder of `signer` should confirm, if any.
    #[must_use]
    pub fn unconfirmed(
        &self,
        now: Now,
        fleet: &Name,
        signer: &PublicKey,
    ) -> Option<(Ledger, Vec<Membership>)> {
        self.state.check_active().ok()?;
        self.state.fleets.machine.unconfirmed(now, fleet, signer)
    }

    /// Gives read access to the references, for queries that need only a few.
    #[must_use]
    pub fn reference_state(&self) -> &crate::references::References {
        &self.state.references.machine
    }

    /// References of this identity and those kept for others.
    #[must_use]
    pub fn references(&self, now: Now) -> Vec<ReferenceView> {
        self.state.references.machine.views(now)
    }

    /// Returns whether an earlier host has published this agent's version of a name, at a time that
    /// the relays do not remember. It may then have published a later one.
    #[must_use]
    pub fn may_have_missed_version(&self, name: &homing_types::ReferenceName) -> bool {
        let published = self.state.references.machine.inherited(name);
        published.is_some_and(|at| !(Wall(1)..=at).contains(&self.remembered_since()))
    }

    /// Returns how far back the relays that have answered remember their members' references.
    #[must_use]
    pub fn remembered_since(&self) -> Wall {
        self.state.references.holders.remembered_since()
    }

    /// Returns the latest known version of a reference, even if it has expired.
    #[must_use]
    pub fn known_reference(&self, key: &ReferenceKey) -> Option<Reference> {
        self.state.references.machine.newest(&key.slot())
    }
}
