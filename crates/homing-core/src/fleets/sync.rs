//! Exchanges hellos and replicates ledgers.
//!
//! ```text
//! FleetHello {digest} ──►  differs  ◄── Have {ids}    Notices ──►  new ones go to other followers
//! ```

use std::collections::BTreeSet;

use homing_types::fleet::{Body, FleetError, FleetId, Ledger, Membership, Notice, NoticeId};
use homing_types::{Mono, Name, NodeId, Now, RelayRef};
use minicbor::bytes::ByteVec;

use super::custody::trusted_key;
use super::limits::{BATCH_BYTES_MAX, CARRIED_MAX, FLEETS_MAX, HANDOVER, SYNC_BYTES_MAX};
use super::rows::Row;
use super::wire::{Exchange, FleetHello, FleetMessage, Summary};
use super::{Fleet, Fleets, FleetsOutput, Interest, Peer, PeerInfo};
use crate::io::FleetChange;

/// The reason for sending a hello.
#[derive(Clone, Copy, PartialEq)]
enum HelloKind {
    Open,
    Reply,
    /// Carries only the digests.
    Refresh,
}

impl Fleets {
    /// Registers a peer, or its new link, and exchanges hellos again, because messages in flight
    /// on the old link are lost.
    pub fn handle_peer_up(&mut self, node: NodeId, info: PeerInfo) {
        let peer = self.peers.entry(node).or_default();
        (peer.info, peer.hello_sent, peer.hello_answered) = (info, false, false);
        peer.synced.clear();
        peer.deposited.clear();
        self.update_hub(node);
        self.unwatch(node);
        self.send_hello(node, HelloKind::Open);
        self.reopen_queries(node);
        self.restart_reports(node);
    }

    /// Forgets a peer whose last link has closed.
    pub fn handle_peer_down(&mut self, now: Now, node: NodeId) {
        let Some(peer) = self.peers.remove(&node) else { return };
        self.update_hub(node);
        self.unwatch(node);
        self.update_peerings(now, node);
        self.report(node);
        self.watchers.forget(node);
        self.tag_watchers.watchers.forget(node);
        self.on_link_lost(now, node, &peer);
        for member in self.fleets.values_mut().filter_map(|fleet| fleet.directory.member_mut(node))
        {
            member.presence.last_seen = Some(now.wall);
            member.presence.software.clone_from(&peer.info.software);
            member.used = now.mono;
        }
        for id in peer.synced {
            if self.fleets.contains_key(&id) {
                self.spread_copy(id, node);
            }
        }
    }

    /// Limits a seed to the fleets that list it. Anyone can make a carrier connect to a relay, by
    /// listing both in a fleet of their own.
    pub fn set_listed_as(&mut self, node: NodeId, relays: Option<Vec<RelayRef>>) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.listed_as = relays;
        }
        self.repeat_distrusted_reports(node);
    }

    /// Keeps one fleet's relay from answering for another. It carries every fleet that it hears of,
    /// but would take all the members that use other relays for stopped. A relay in the settings
    /// also serves the fleets that have none.
    pub(crate) fn set_relay_of(&mut self, node: NodeId, relay: &RelayRef, is_configured: bool) {
        let mut foreign = BTreeSet::new();
        if !self.public && self.ids(None).nth(1).is_some() {
            let served = self.fleets_at(relay);
            foreign.extend(self.ids(None).filter(|id| {
                let is_adopted = is_configured && self.relays_of(*id).is_empty();
                !served.is_empty() && !served.contains(id) && !is_adopted
            }));
        }
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.foreign = foreign;
        }
    }

    /// Returns whether a peer is trusted to answer for a fleet.
    pub(super) fn is_seed(&self, id: FleetId, node: NodeId) -> bool {
        let seed = self.peers.get(&node).filter(|it| it.info.seed && !it.foreign.contains(&id));
        seed.is_some_and(|peer| {
            peer.listed_as.as_ref().is_none_or(|urls| {
                let listed = self.ledger(id).map_or_default(Ledger::relays);
                let in_token = self.token_relays.get(&id).into_iter().flat_map(|t| &t.relays);
                listed.iter().chain(in_token).any(|relay| urls.contains(relay))
            })
        })
    }

    fn update_hub(&mut self, node: NodeId) {
        let is_hub =
            |peer: &Peer| peer.info.seed || peer.info.public || !peer.administers.is_empty();
        if self.peers.get(&node).is_some_and(is_hub) {
            self.hubs.insert(node);
        } else {
            self.hubs.remove(&node);
        }
    }

    /// Starts the wait for another seed when a fleet has lost its last one.
    pub(super) fn track_seed(&mut self, now: Now, id: FleetId) {
        let has_seed = self.has_seed(id);
        let fleet = self.fleet_mut(id);
        if std::mem::replace(&mut fleet.had_seed, has_seed) && !has_seed {
            fleet.handover_ends = now.mono.after(HANDOVER);
        }
    }

    /// Goes on waiting in the fleets that have lost their last seed, because one is on its way.
    /// Returns whether there is such a fleet.
    pub(crate) fn extend_handovers(&mut self, now: Now) -> bool {
        let mut is_extended = false;
        for fleet in self.fleets.values_mut() {
            let has_lost_seed = !fleet.had_seed && fleet.handover_ends > Mono::default();
            if has_lost_seed && fleet.handover_ends <= now.mono {
                fleet.handover_ends = now.mono.after(HANDOVER);
                is_extended = true;
            }
        }
        is_extended
    }

    fn unwatch(&mut self, source: NodeId) {
        for fleet in self.fleets.values_mut() {
            fleet.watched.retain(|_, at| *at != source);
            fleet.forget_tag_source(source);
        }
    }

    /// Sends the ledger digests to a peer that speaks this protocol.
    pub fn refresh(&mut self, node: NodeId) {
        if self.has_hello_from(node) {
            self.send_hello(node, HelloKind::Refresh);
        }
    }

    /// Returns whether a connected peer has sent a hello.
    #[must_use]
    pub fn has_hello_from(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.hello_received)
    }

    pub(super) fn broadcast_hello(&mut self) {
        for node in self.peers.keys().copied().collect::<Vec<_>>() {
            self.send_hello(node, HelloKind::Open);
        }
    }

    /// Compares ledgers to recover from lost messages. With a carrier, the member initiates.
    pub(super) fn compare_ledgers(&mut self) {
        self.fleets.values_mut().for_each(|fleet| fleet.watched.clear());
        self.peers.values_mut().for_each(|peer| peer.synced_bytes = 0);
        let due = self.peers.iter().filter(|(_, peer)| !self.public || peer.info.public);
        for node in due.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.refresh(node);
        }
    }

    fn send_hello(&mut self, node: NodeId, kind: HelloKind) {
        let Some(peer) =
            self.peers.get_mut(&node).filter(|peer| peer.hello_received || !peer.hello_sent)
        else {
            return;
        };

        let (mut fleets, mut own, mut lost) = (Vec::new(), Vec::new(), Vec::new());
        for (id, fleet) in &self.fleets {
            let (ledger, followed) = (&fleet.directory.ledger, peer.follows.contains_key(id));
            let theirs = fleet.directory.member(node).filter(|member| !member.left);
            if fleet.involves(self.me) || followed || theirs.is_some() || peer.info.public {
                let key_proof = self.key_proofs.get(id).filter(|_| kind != HelloKind::Refresh);
                fleets.push(Summary {
                    fleet: *id,
                    name: ledger.name().clone(),
                    digest: ledger.digest(),
                    administers: fleet.administered.then_some(true),
                    looks_after: trusted_key(&self.confirmers, ledger).map(|_| true),
                    key_proof: key_proof.cloned().map(ByteVec::from),
                });
            }

            own.extend(fleet.directory.member(self.me).map(|member| &member.membership));
            if kind == HelloKind::Reply
                && let Some(theirs) = theirs
            {
                if !followed || self.public {
                    lost.extend([&theirs.membership]);
                }
                lost.extend(&theirs.displaced);
            }
        }

        // A node without fleets only writes to peers that may have a membership to return.
        if fleets.is_empty() && (kind == HelloKind::Refresh || !peer.hello_received) {
            return;
        }
        peer.hello_sent = true;

        let shown =
            own.into_iter().chain(lost).take(2 * FLEETS_MAX).filter(|_| kind != HelloKind::Refresh);
        let memberships = shown.map(|membership| membership.bytes().to_vec().into()).collect();
        let hello = FleetHello { fleets, memberships, reply: kind == HelloKind::Open };
        self.outputs.push_back(FleetsOutput::Send(node, FleetMessage::FleetHello(hello)));
    }

    pub(super) fn on_hello(&mut self, now: Now, from: NodeId, hello: FleetHello) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let has_changed_link = peer.hello_received && hello.reply;
        peer.hello_received = true;
        if has_changed_link {
            peer.deposited.clear();
        }
        let is_first = !std::mem::replace(&mut peer.hello_answered, true);

        peer.follows = hello.fleets.iter().map(|summary| (summary.fleet, summary.digest)).collect();
        let administered = hello.fleets.iter().filter(|summary| summary.administers == Some(true));
        peer.administers = administered.map(|summary| summary.fleet).collect();
        let wards = hello.fleets.iter().filter(|summary| summary.looks_after == Some(true));
        peer.looks_after = wards.map(|summary| summary.fleet).collect();
        peer.synced.retain(|id| peer.follows.contains_key(id));
        peer.deposits.retain(|id, _| peer.follows.contains_key(id));
        peer.incomplete.retain(|id| peer.follows.contains_key(id));
        peer.censuses.retain(|id, _| peer.follows.contains_key(id));

        let allowance = if peer.info.seed { CARRIED_MAX } else { FLEETS_MAX };
        for summary in hello.fleets.iter().take(allowance) {
            self.carry(summary.fleet, &summary.name);
        }
        self.accept_keys(from, &hello.fleets);

        if has_changed_link {
            // It may have sent answers on the old link after this side had left it.
            self.unwatch(from);
            self.reopen_queries(from);
        }
        self.update_hub(from);
        self.update_peerings(now, from);

        for bytes in &hello.memberships {
            self.on_presented(now, from, bytes);
        }

        // Our first hello may be outdated by now, and it did not return lost memberships.
        if hello.reply || is_first {
            self.send_hello(from, HelloKind::Reply);
        }
        if is_first {
            self.update_statuses(now, from);
            self.report(from);
        }

        for Summary { fleet: id, digest, .. } in hello.fleets {
            if !hello.reply && self.ledger(id).is_some_and(|ledger| ledger.digest() != digest) {
                self.send_have(from, id, true);
            }
            if (is_first || hello.reply) && self.is_incomplete(id) {
                self.send_census(from, id);
            }
            if is_first {
                self.on_follower(now, from, id);
                // Its record may have brought its membership before this link was up.
                self.confirm_arrival(now, id, from);
            }
            self.offer_confirmations(now, from, id, is_first || hello.reply);
            self.on_ledger_compared(now, from, id);

            // An application that waits to be repeated is due at once, since this peer may decide
            // it.
            if let Some(application) =
                self.fleets.get_mut(&id).and_then(|fleet| fleet.application.as_mut())
            {
                application.retry = application.retry.and(Some(now.mono));
            }
        }
    }

    /// Does the work that waits until a peer has the same ledger.
    fn on_ledger_compared(&mut self, now: Now, from: NodeId, id: FleetId) {
        let is_waiting = |fleet: &Fleet| fleet.returned.is_some() || fleet.administered;
        let is_first = self.peers.get(&from).is_some_and(|peer| !peer.synced.contains(&id));
        if !self.fleets.get(&id).is_some_and(|it| is_first || is_waiting(it))
            || !self.is_in_sync(from, id)
        {
            return;
        }
        self.weigh_returned(now, id);
        if self.peers.get_mut(&from).is_some_and(|peer| peer.synced.insert(id)) {
            // Until now, the peer may not have known the key that confirmed another member.
            self.correct_claim(now, from, id);
            self.offer_copies(now, from, id, NodeId([0; 32]));
            self.send_census(from, id);
            self.schedule_census(id);
            if self.is_seed(id, from) {
                self.ask_for_name(now, id);
                self.send_transfer(now, id);
            } else {
                self.count_proof(now, id);
            }
        }
    }

    /// Returns a peer's membership to it, after that has come from elsewhere.
    pub(super) fn return_membership(&mut self, node: NodeId) {
        if self.has_hello_from(node) {
            self.send_hello(node, HelloKind::Reply);
        }
    }

    /// Brings a peer that has a new link, and this node, up to date on the names that concern both.
    fn on_follower(&mut self, now: Now, from: NodeId, id: FleetId) {
        let Some(fleet) = self.fleets.get(&id) else { return };
        let claim = fleet.directory.member(from).map(|member| &member.membership);
        let name = claim.filter(|claim| fleet.directory.is_shared(claim) && !self.public);
        let name = name.and_then(|claim| claim.name.clone());
        if let Some(name) = name.filter(|name| fleet.directory.is_named_as_caller(name)) {
            self.ask_about_name(id, &name, &self.seeds_of(id).collect::<Vec<_>>());
        }
        if self.is_seed(id, from) {
            self.on_new_seed(now, from, id);
        }
        self.correct_claim(now, from, id);
    }

    fn on_presented(&mut self, now: Now, from: NodeId, bytes: &[u8]) {
        let Ok(membership) = self.parse(from, bytes) else { return };
        if membership.node_id() != from && membership.node_id() != self.me {
            return;
        }
        let result = self.learn(now, &membership, Interest::Needed);
        if let (Err(FleetError::Unauthorized { .. }), Some(peer)) =
            (result, self.peers.get_mut(&from))
        {
            peer.unverified.retain(|other| other.fleet() != membership.fleet());
            peer.unverified.truncate(FLEETS_MAX - 1);
            peer.unverified.push(membership);
        }
    }

    /// Starts to carry a fleet if this node is public and has room.
    pub(super) fn carry(&mut self, id: FleetId, name: &Name) {
        if !self.public || self.fleets.contains_key(&id) {
            return;
        }
        if self.fleets.len() >= CARRIED_MAX {
            let unused = self.fleets.iter().filter(|(id, fleet)| {
                // One peer must not be able to hold every slot with fleets of its own making.
                let is_member = |(node, peer): (NodeId, &Peer)| {
                    peer.follows.len() <= FLEETS_MAX && fleet.directory.member(node).is_some()
                };
                !fleet.involves(self.me) && !self.followers(**id).any(is_member)
            });
            let Some((smallest, _)) = unused.min_by_key(|(_, fleet)| fleet.directory.len()) else {
                return;
            };
            self.forget(*smallest);
            // Notify other carriers next round, so that full ones do not swap fleets endlessly.
            self.open(id, name);
            return;
        }
        self.open(id, name);
        let carriers = self.peers.iter().filter(|(_, peer)| peer.info.public);
        for node in carriers.map(|(node, _)| *node).collect::<Vec<_>>() {
            self.send_hello(node, HelloKind::Open);
        }
    }

    fn send_have(&mut self, to: NodeId, id: FleetId, reply: bool) {
        let ids = self.fleets[&id].directory.ledger.notices().map(Notice::id).collect();
        self.send(to, id, Exchange::Have { ids, reply });
    }

    /// Drops what was published here while the clock was ahead, and that a seed has refused. It would
    /// keep the ledgers apart until its date. The signer signs it again.
    fn withdraw_refused(&mut self, now: Now, id: FleetId, theirs: &BTreeSet<NoticeId>) {
        let ledger = &mut self.fleet_mut(id).directory.ledger;
        let is_refused =
            |it: &Notice| it.is_from_the_future(now.wall) && !theirs.contains(&it.id());
        if !ledger.notices().any(is_refused) {
            return;
        }
        let mut dropped: Vec<_> = ledger.notices().map(Notice::id).collect();
        ledger.withdraw(is_refused);
        dropped.retain(|notice| !ledger.contains(*notice));
        for notice in dropped {
            self.write(id, Row::Notice(notice), None);
        }
    }

    pub(super) fn on_have(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        ids: Vec<NoticeId>,
        reply: bool,
    ) {
        let theirs: BTreeSet<NoticeId> = ids.into_iter().collect();
        if self.fleets[&id].administered && self.is_seed(id, from) {
            self.withdraw_refused(now, id, &theirs);
        }
        let Some(peer) =
            self.peers.get_mut(&from).filter(|peer| peer.synced_bytes < SYNC_BYTES_MAX)
        else {
            return;
        };
        let ledger = &self.fleets[&id].directory.ledger;
        let missing: Vec<_> =
            ledger.notices().filter(|notice| !theirs.contains(&notice.id())).cloned().collect();
        peer.synced_bytes += missing.iter().map(|notice| notice.bytes().len()).sum::<usize>();
        if reply && theirs.iter().any(|notice| !ledger.contains(*notice)) {
            self.send_have(from, id, false);
        }
        self.send_notices(&[from], id, &missing);
    }

    /// Sends at least one message, so that the recipients learn our digest.
    fn send_notices(&mut self, recipients: &[NodeId], id: FleetId, notices: &[Notice]) {
        let digest = self.fleets[&id].directory.ledger.digest();
        let (mut batches, mut batch, mut size) = (Vec::new(), Vec::<ByteVec>::new(), 0);
        for bytes in notices.iter().map(Notice::bytes) {
            if size + bytes.len() > BATCH_BYTES_MAX {
                batches.push(std::mem::take(&mut batch));
                size = 0;
            }
            size += bytes.len();
            batch.push(bytes.to_vec().into());
        }
        for notices in batches.into_iter().chain([batch]) {
            for to in recipients {
                self.send(*to, id, Exchange::Notices { notices: notices.clone(), digest });
            }
        }
    }

    pub(super) fn on_notices(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        notices: &[ByteVec],
        digest: NoticeId,
    ) {
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.follows.insert(id, digest);
        }
        let ledger = &self.fleets[&id].directory.ledger;
        let unknown = notices.iter().filter(|bytes| !ledger.contains(NoticeId::of(bytes)));
        let parsed = unknown.filter_map(|bytes| Notice::parse(bytes).ok()).collect();
        self.merge(now, id, parsed, Some(from));
        if !notices.is_empty() {
            self.send_notices(&[from], id, &[]);
        } else {
            // It has refused its confirmation if that came before the signer's delegation.
            self.offer_own_confirmation(now, from, id);
        }
        self.on_ledger_compared(now, from, id);
    }

    /// Stores, reports and forwards the new notices, and returns whether there were any.
    pub(super) fn merge(
        &mut self,
        now: Now,
        id: FleetId,
        notices: Vec<Notice>,
        from: Option<NodeId>,
    ) -> bool {
        if notices.is_empty() {
            return false;
        }
        let directory = &mut self.fleet_mut(id).directory;
        let before = directory.ledger.clone();
        let added = directory.ledger.merge(now.wall, notices);
        if added.is_empty() {
            return false;
        }

        let dropped: Vec<_> =
            before.notices().map(Notice::id).filter(|id| !directory.ledger.contains(*id)).collect();
        let mut changes: Vec<_> = added.iter().flat_map(changes_in).collect();
        changes.extend(FleetChange::of_policy(&before, &directory.ledger));
        changes.extend(FleetChange::of_relays(&before, &directory.ledger));
        changes.extend(FleetChange::of_issuers(&before, &directory.ledger));
        // Members that lose their invitation, or that only a snapshot removes, are not named.
        let named: BTreeSet<NodeId> = changes.iter().filter_map(removed_member).collect();
        let lost = directory.iter().filter(|member| {
            !named.contains(&member.membership.node_id())
                && !directory.can_return(now.wall, member)
                && before.can_return(now.wall, &member.membership)
        });
        changes.extend(lost.map(|it| FleetChange::Removed { member: it.membership.node_id() }));
        let losses =
            added.iter().any(Notice::retires_key).then(|| before.losses(&directory.ledger));
        if let Some(undone) = losses.filter(|losses| !losses.is_empty()).map(FleetChange::Undone) {
            tracing::warn!(fleet = %before.name(), "{undone}");
            changes.push(undone);
        }
        let has_removals = changes.iter().any(|change| removed_member(change).is_some());

        // A ledger that is stored without the state of the list would pass for one of version 0.3.
        self.review_list(now, id);
        dropped.into_iter().for_each(|notice| self.write(id, Row::Notice(notice), None));
        added
            .iter()
            .for_each(|notice| self.write(id, Row::Notice(notice.id()), Some(notice.bytes())));
        changes.into_iter().for_each(|change| self.notify(id, change));

        let others: Vec<_> =
            self.followers(id).map(|(node, _)| node).filter(|node| Some(*node) != from).collect();
        self.send_notices(&others, id, &added);

        // The new notices may authorise the signers of memberships that have had to wait.
        let waiting: Vec<Membership> = self
            .peers
            .values_mut()
            .flat_map(|peer| peer.unverified.extract_if(.., |membership| membership.fleet() == id))
            .collect();
        for membership in waiting {
            self.on_presented(now, membership.node_id(), membership.bytes());
        }

        if self.fleets[&id].involves(self.me) {
            self.renew(now, id);
            self.review_standing(id, &before);
        }
        let opens_window = |notice: &Notice| match notice.body() {
            Body::Invitation(_) => notice.signed() > notice.issued(),
            body => matches!(body, Body::Confirmer { .. }),
        };
        if added.iter().any(opens_window) {
            self.sign_confirmations(now, id, None);
        }

        self.hear_announcement(now, id, Vec::new());
        self.complete_reports(id);
        self.fleet_mut(id).complete_tags(now);
        if has_removals {
            self.ask_about_names(id, &self.seeds_of(id).collect::<Vec<_>>());
        }

        true
    }
}

fn removed_member(change: &FleetChange) -> Option<NodeId> {
    if let FleetChange::Removed { member } = change { Some(*member) } else { None }
}

fn changes_in(notice: &Notice) -> Vec<FleetChange> {
    match notice.body() {
        Body::Rotation { key, .. } => vec![FleetChange::Rotated { key: *key }],
        Body::Dismissal { key, .. } | Body::Retirement { key } => {
            vec![FleetChange::Dismissed { key: *key }]
        }
        Body::Delegation { key, .. } | Body::Confirmer { key, .. } | Body::Inviter { key, .. } => {
            vec![FleetChange::Delegated { key: *key }]
        }
        Body::Revocation { invitation } => vec![FleetChange::Revoked { invitation: *invitation }],
        Body::Removal { members } | Body::Exclusion { members } => {
            members.iter().map(|&member| FleetChange::Removed { member }).collect()
        }
        Body::Readmission { members } => {
            members.iter().map(|&member| FleetChange::Readmitted { member }).collect()
        }
        Body::Closure(closure) => vec![FleetChange::Closed { invitation: closure.invitation }],
        Body::Snapshot(_) => vec![FleetChange::Compacted],
        Body::Invitation(invitation) if notice.signed() > notice.issued() => {
            vec![FleetChange::Extended { invitation: invitation.key }]
        }
        Body::Invitation(invitation) => vec![FleetChange::Invited { invitation: invitation.key }],
        _ => Vec::new(),
    }
}
