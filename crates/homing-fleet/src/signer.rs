//! Signs and merges notices, and compacts the ledger whenever it needs the room.

use homing_types::fleet::{Body, FleetError, Invitation, Ledger, Notice};
use homing_types::{IdentityKey, Wall};

use crate::clock;

/// A ledger and the key that signs for it.
pub(crate) struct Signer<'a> {
    pub(crate) ledger: &'a mut Ledger,
    pub(crate) key: &'a IdentityKey,
    /// What the ledger had before each compaction.
    pub(crate) folded: Vec<Notice>,
}

impl<'a> Signer<'a> {
    pub(crate) fn new(ledger: &'a mut Ledger, key: &'a IdentityKey) -> Self {
        Self { ledger, key, folded: Vec::new() }
    }

    /// Signs the notice that `body` builds. A rotation or dismissal must list any new snapshots, so
    /// it is built after the compaction.
    pub(crate) fn sign(&mut self, body: impl FnOnce(&Ledger) -> Body) -> Result<(), FleetError> {
        self.make_room();
        let body = body(self.ledger);
        self.ledger.sign(clock::wall(), self.key, body).map(drop)
    }

    pub(crate) fn sign_all(&mut self, bodies: Vec<Body>) -> Result<(), FleetError> {
        bodies.into_iter().try_for_each(|body| self.sign(|_| body))
    }

    /// Signs the content of withdrawn notices again, in their order, and returns how many it has left
    /// out. Those are the invitations, because a token repeats its invitation with the date.
    pub(crate) fn sign_again(&mut self, notices: &[Notice]) -> Result<usize, FleetError> {
        let mut notices = notices.to_vec();
        notices.sort_by_key(Notice::signed);
        let mut dropped = 0;
        for notice in notices {
            match notice.body() {
                Body::Invitation(_) => dropped += 1,
                Body::Issuer(issuer) if self.ledger.invitation(&issuer.invitation).is_none() => {}
                // A rotation may have voided the policy before it. It then keeps its own ancestors.
                Body::Policy { policy, .. } if self.ledger.policy().is_some() => {
                    self.sign(|ledger| ledger.next_policy(policy.clone()))?;
                }
                Body::Dismissal { key, .. } => self.sign(|ledger| ledger.dismissal(*key))?,
                body => self.sign(|_| body.clone())?,
            }
        }
        Ok(dropped)
    }

    pub(crate) fn invite(&mut self, invitation: Invitation) -> Result<Notice, FleetError> {
        self.make_room();
        self.ledger.sign(clock::wall(), self.key, Body::Invitation(invitation))
    }

    pub(crate) fn extend(
        &mut self,
        invitation: &Notice,
        expires: Wall,
        lasting: bool,
    ) -> Result<Notice, FleetError> {
        self.make_room();
        self.ledger.extend(clock::wall(), self.key, invitation, expires, lasting)
    }

    pub(crate) fn compact(&mut self, horizon: Option<Wall>) -> Result<(), FleetError> {
        let before: Vec<_> = self.ledger.notices().cloned().collect();
        self.ledger.compact(clock::wall(), self.key, horizon)?;
        self.folded.extend(before);
        Ok(())
    }

    /// Adds the valid notices of `other`, and fails if there is no room for one of them.
    pub(crate) fn merge(&mut self, other: &Ledger) -> Result<(), FleetError> {
        for notice in other.notices() {
            if self.is_full_for(notice) && (self.compact(None).is_err() || self.is_full_for(notice))
            {
                return Err(FleetError::Full);
            }
        }
        Ok(())
    }

    /// Tries to add a notice, and returns whether that failed for lack of room.
    fn is_full_for(&mut self, notice: &Notice) -> bool {
        self.ledger.insert(clock::wall(), notice.clone()) == Err(FleetError::Full)
    }

    pub(crate) fn make_room(&mut self) {
        if self.ledger.needs_compaction() {
            // The next notice may fit anyway, and reports the cause if it does not.
            let _ = self.compact(None);
        }
    }
}

#[cfg(test)]
mod tests {
    use homing_types::NodeId;
    use homing_types::fleet::FleetId;
    use homing_types::fleet::limits::REMOVAL_MEMBERS_MAX;

    use super::*;

    fn member(number: u32) -> NodeId {
        let mut id = [0; 32];
        id[..4].copy_from_slice(&number.to_be_bytes());
        NodeId(id)
    }

    /// Returns a ledger that is not compacted, with the removals of members in `range`.
    fn removing(key: &IdentityKey, range: std::ops::Range<u32>) -> Ledger {
        let mut ledger = Ledger::new(FleetId(key.public()), "research".parse().unwrap());
        for chunk in range.map(member).collect::<Vec<_>>().chunks(REMOVAL_MEMBERS_MAX) {
            ledger.sign(clock::wall(), key, Body::Exclusion { members: chunk.to_vec() }).unwrap();
        }
        ledger
    }

    #[test]
    fn a_merge_that_does_not_fit_compacts_or_fails() {
        let key = IdentityKey::from_seed([1; 32]);
        let (mut ledger, other) = (removing(&key, 0..10_000), removing(&key, 10_000..15_000));
        let stranger = IdentityKey::from_seed([2; 32]);
        let refused = Signer::new(&mut ledger.clone(), &stranger).merge(&other);
        assert_eq!(refused, Err(FleetError::Full));

        Signer::new(&mut ledger, &key).merge(&other).unwrap();
        assert!((0..15_000).all(|number| ledger.removal(member(number)).is_some()));
    }
}
