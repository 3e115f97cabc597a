//! Hostile members, which hold a worker token and present bad memberships to members and relays.

use homing_core::fleets::wire::{Exchange, FleetHello, FleetMessage, Summary};
use homing_types::fleet::{Action, Body, Membership, Notice, Policy, Terms};
use homing_types::{IdentityKey, NodeId, Wall};
use serde::Serialize;

use super::fleet::{Fleet, name};

/// A way to claim more than the fleet has granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Attack {
    /// Signs a membership without the invitation's key.
    Forged,
    /// Presents a membership whose period has ended.
    Expired,
    /// Claims another tag or a longer period than the invitation allows.
    Widened,
    /// Presents another member's membership.
    Replayed,
    /// Signs a delegation, a policy and an invitation with a member's key.
    Issued,
    /// Returns with a fresh membership after being removed.
    Removed,
    /// Joins with a revoked invitation.
    Revoked,
    /// Claims a database's name with a backdated worker membership.
    Squatted,
}

impl Attack {
    /// Every attack, in the order they are tried.
    pub const ALL: [Self; 8] = [
        Self::Forged,
        Self::Expired,
        Self::Widened,
        Self::Replayed,
        Self::Issued,
        Self::Removed,
        Self::Revoked,
        Self::Squatted,
    ];
}

impl Fleet {
    pub(super) fn attack(&mut self, actor: usize, victim: usize) {
        let tried: u64 = self.report.attacks.values().map(|attempts| attempts.tried).sum();
        let attack = Attack::ALL[tried as usize % Attack::ALL.len()];
        let key = match attack {
            Attack::Removed => self.last_removed.clone(),
            _ => self.network.new_key(),
        };
        let database = self.network.world.random.index(self.honest) / 10 * 10;
        let (membership, notices) = self.fabricate(attack, &key, actor, database);
        let admitted = self.present(victim, key.node_id(), &membership, &notices);
        let accepted = match attack {
            Attack::Squatted => self.resolve(victim, database) != Some(self.node(database)),
            _ => admitted,
        };
        let attempts = self.report.attacks.entry(attack).or_default();
        attempts.tried += 1;
        attempts.accepted += u64::from(accepted);
    }

    fn fabricate(
        &mut self,
        attack: Attack,
        key: &IdentityKey,
        actor: usize,
        database: usize,
    ) -> (Vec<u8>, Vec<Notice>) {
        let (now, insider) = (self.network.wall(), &self.slots[actor].key);

        // Each attack starts from terms that the token allows, and changes what it needs.
        let token =
            if attack == Attack::Revoked { &self.revoked_token } else { &self.worker_token };
        let mut terms = Terms::new(now, key.public(), token.invitation());
        let (mut signer, mut notices) = (token.secret(), vec![token.notice().clone()]);

        match attack {
            Attack::Forged => signer = insider,
            Attack::Expired => {
                terms =
                    terms.renewed(Wall(now.0 - token.invitation().lifetime_ms), token.invitation())
            }
            Attack::Widened if self.network.world.random.chance(500) => terms.tags.push(name("db")),
            Attack::Widened => terms.until = token.invitation().expires,
            Attack::Replayed => return (self.slots[database].membership.bytes().to_vec(), notices),
            Attack::Issued => {
                let bodies = [
                    Body::Invitation(token.invitation().clone()),
                    Body::Delegation { key: insider.public(), name: name("insider") },
                    self.ledger.next_policy(Policy::new(Action::Allow)),
                ];
                let sign = |body| {
                    Notice::sign(now, insider, self.ledger.id(), self.ledger.name().clone(), body)
                };
                notices = bodies.map(|body| sign(body).expect("a well-formed notice")).into();
            }
            Attack::Squatted => {
                (terms.name, terms.since) = (self.slots[database].membership.name.clone(), Wall(0))
            }
            // These two need no change: one comes with a removed key, the other with a revoked
            // token.
            Attack::Removed | Attack::Revoked => {}
        }

        (Membership::sign_unchecked(key, &notices[0], signer, terms), notices)
    }

    /// Contacts a member and its relay; returns whether either accepts the sender or a new notice.
    pub(super) fn present(
        &mut self,
        victim: usize,
        from: NodeId,
        membership: &[u8],
        notices: &[Notice],
    ) -> bool {
        let (fleet, digest) = (self.ledger.id(), self.ledger.digest());
        let mut accepted = false;
        for target in [self.node(victim), self.relay_of(victim)] {
            let fleets = vec![Summary {
                fleet,
                name: self.ledger.name().clone(),
                digest,
                administers: None,
                looks_after: None,
                key_proof: None,
            }];
            let hello =
                FleetHello { fleets, memberships: vec![membership.to_vec().into()], reply: false };
            let notices = notices.iter().map(|notice| notice.bytes().to_vec().into()).collect();

            self.network.connect(from, target);
            self.network.inject(from, target, FleetMessage::FleetHello(hello));
            let notices = Exchange::Notices { notices, digest };
            self.network.inject(from, target, FleetMessage::About(fleet, notices));

            // The ledger's digest changes if the target has taken one of the notices.
            accepted |= self.network.call(target, |fleets, now| {
                !fleets.memberships(now, from).is_empty()
                    || fleets.ledger(fleet).is_none_or(|ledger| ledger.digest() != digest)
            });
            self.network.disconnect(from, target);
        }

        accepted
    }
}
