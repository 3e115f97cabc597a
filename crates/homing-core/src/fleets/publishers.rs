//! Applies the policy to the publisher of some content, which may have gone years ago.
//!
//! Its last name and tags count even after its membership has ended, or removing a finished job
//! would lock everybody out of its model. The reader and the policy are always today's.

use homing_types::fleet::{Action, FleetId, Ledger, Notice, Party, Policy, Selector, Verdict};
use homing_types::{Name, NodeId, Now, Service};

use super::Fleets;
use super::directory::Directory;
use crate::io::audience::Place;

/// What one fleet's policy says about a member and a publisher.
pub(crate) struct CopyVerdict<'a> {
    pub fleet: &'a Name,
    /// On the member's call to the publisher.
    pub reading: Verdict,
    /// Whether the publisher may hand it versions to keep.
    pub may_keep: bool,
}

impl Fleets {
    /// Describes this agent in each of its fleets.
    pub(crate) fn own_places(&self, content: &Service) -> Vec<Place> {
        self.fleets.values().filter_map(|it| place_in(&it.directory, self.me, content)).collect()
    }

    /// Lists the last name and tags of a member in each fleet, even if it has been removed. Returns
    /// `None` if no fleet knows it here.
    #[must_use]
    pub fn last_claims(
        &self,
        id: NodeId,
        content: &Service,
    ) -> Option<Vec<(FleetId, Name, Vec<Name>)>> {
        let mut claims: Option<Vec<_>> = None;
        for (_, fleet) in self.involved() {
            let Some(place) = place_in(&fleet.directory, id, content) else { continue };
            let is_current =
                fleet.directory.ledger.reassigned(id).is_none_or(|at| at <= place.issued);
            let name = place.name.filter(|_| is_current);
            claims.get_or_insert_default().extend(name.map(|name| (place.fleet, name, place.tags)));
        }
        claims
    }

    /// Judges a valid member in the fleets that the publisher has been in. `signed` are the places
    /// that the publisher has stated, or `None` if it may have been in any.
    pub(crate) fn copy_verdicts(
        &self,
        now: Now,
        peer: NodeId,
        (publisher, signed): (NodeId, Option<&[Place]>),
        content: &Service,
    ) -> Vec<CopyVerdict<'_>> {
        let mut verdicts = Vec::new();
        for (id, fleet) in self.involved() {
            let (directory, ledger) = (&fleet.directory, &fleet.directory.ledger);
            let Some(member) = directory.valid(now.wall, peer) else { continue };

            let stated = signed.into_iter().flatten().filter(|it| it.fleet == id).cloned();
            let place = stated
                .chain(place_in(directory, publisher, content))
                .max_by_key(|it| (it.issued, !it.offers));
            if place.is_none() && signed.is_some() {
                continue;
            }

            // A place from before the publisher's reassignment does not count.
            let place =
                place.filter(|it| ledger.reassigned(publisher).is_none_or(|at| at <= it.issued));
            let owner = party_of(publisher, place.as_ref());
            let decide = |reader: Party<'_>| match place {
                Some(_) => ledger.decide_exposed(reader, owner, content, &[]),
                None => decide_for_any(ledger, reader, owner, content),
            };
            let reader = directory.party(now.wall, &member.membership);

            verdicts.push(CopyVerdict {
                fleet: ledger.name(),
                reading: decide(reader).and(decide(directory.claim_of(member))),
                may_keep: ledger.decide_exposed(owner, reader, content, &[]).allowed,
            });
        }

        verdicts
    }
}

fn place_in(directory: &Directory, id: NodeId, content: &Service) -> Option<Place> {
    let member = directory.member(id)?;
    let (mut party, own) = (directory.claim_of(member), member.membership.notice());
    // What an absent member was given counts even if it is removed before it returns.
    let given = member.pending.as_ref().filter(|_| directory.ledger.check_terms(id, own).is_err());
    if let Some(invitation) = given.and_then(Notice::invitation) {
        party.name = member.pending_name.as_ref().or(party.name);
        party.tags = &invitation.tags;
    }
    let open = Policy::new(Action::Allow);
    Some(Place {
        fleet: directory.ledger.id(),
        issued: given.unwrap_or(own).issued(),
        name: party.name.cloned(),
        tags: party.tags.to_vec(),
        offers: open.decide_exposed(party_of(id, None), party, content, &[]).allowed,
    })
}

fn party_of(node_id: NodeId, place: Option<&Place>) -> Party<'_> {
    const NOTHING: &[Service] = &[];
    Party {
        node_id,
        name: place.and_then(|it| it.name.as_ref()),
        tags: place.map_or_default(|it| it.tags.as_slice()),
        uses: None,
        offers: place.is_some_and(|it| !it.offers).then_some(NOTHING),
    }
}

/// Decides for a publisher whose name and tags are unknown, so that any restriction may apply.
fn decide_for_any(ledger: &Ledger, from: Party<'_>, to: Party<'_>, content: &Service) -> Verdict {
    let mut verdict = ledger.decide_exposed(from, to, content, &[]);
    let Some((_, policy)) = ledger.policy() else { return verdict };
    let mut widened = policy.clone();
    for (index, rule) in policy.rules.iter().enumerate() {
        widened.rules[index].to = Selector::Any;
        verdict = verdict.and(widened.decide_exposed(from, to, content, &[]));
        widened.rules[index].to = rule.to.clone();
    }
    verdict
}
