//! Resumes the watch of a tag on a new link, without listing its members again.
//!
//! ```text
//! member ──Resume {8 bytes each}──► relay ──Gone, and Changed for what differs──► member
//! ```
//! A listing has about 1.6 kB. If 500 members call their own tag, listing it again for each would
//! cost a restarted relay 400 MB.

use std::collections::BTreeSet;

use homing_types::fleet::FleetId;
use homing_types::{Name, NodeId, Now, cbor};
use sha2::{Digest, Sha256};

use super::directory::Member;
use super::wire::{Exchange, Fingerprint};
use super::{Fleets, Status};

fn prefix(node: NodeId) -> u32 {
    u32::from_be_bytes(*node.0.first_chunk().expect("a node ID has 32 bytes"))
}

/// Sums up what a listing with this status would say about a member, apart from its record.
fn fingerprint(member: &Member, status: &Status) -> Fingerprint {
    let facts = (member.membership.from, member.left, status.running, &status.availability);
    let digest: [u8; 32] = Sha256::digest(cbor::encode(&facts)).into();
    Fingerprint(prefix(member.membership.node_id()), prefix(NodeId(digest)))
}

impl Fleets {
    /// Tells a relay what this agent last heard about the members with a tag.
    pub(super) fn send_resume(&mut self, relay: NodeId, id: FleetId, tag: &Name) {
        let fleet = &self.fleets[&id];
        let known = fleet.replicas_of(tag).filter_map(|node| fleet.directory.member(node));
        let heard = known.map(|it| fingerprint(it, it.reported.as_ref().unwrap_or(&it.status)));
        self.send(relay, id, Exchange::Resume(tag.clone(), heard.collect()));
    }

    pub(super) fn on_resume(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        tag: Name,
        heard: &[Fingerprint],
    ) {
        let known = BTreeSet::from_iter(heard);
        let mut gone: BTreeSet<u32> = heard.iter().map(|it| it.0).collect();
        let mut changed = Vec::new();
        for member in self.listed_with_tag(now, id, &tag, NodeId([0; 32])) {
            let node = member.membership.node_id();
            gone.remove(&prefix(node));
            if node != from && !known.contains(&fingerprint(member, &member.status)) {
                changed.push(node);
            }
        }
        self.tag_watchers.watchers.add(from, id, tag.clone());
        for node in changed {
            self.tag_watchers.queue_replica(from, id, node);
        }
        if !gone.is_empty() {
            self.send(from, id, Exchange::Gone(tag, gone.into_iter().collect()));
        }
    }

    pub(super) fn on_gone(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        tag: &Name,
        gone: &[u32],
    ) {
        if self.is_carrying_seed(id, from) && !self.public {
            let gone = BTreeSet::from_iter(gone);
            let replicas = self.fleets[&id].replicas_of(tag);
            for node in replicas.filter(|it| gone.contains(&prefix(*it))).collect::<Vec<_>>() {
                self.accept_absence(now, id, node);
            }
        }
    }
}
