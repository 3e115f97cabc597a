//! Decides whom a saved name or tag stands for now. A name that is typed is `naming`'s business.

use homing_types::fleet::{FleetId, TagRef};
use homing_types::{NodeId, Now};

use super::state::State;
use super::{Agent, naming};
use crate::io::{Meaning, PeerRef, Stranded};
use crate::message::LookupKey;

impl Meaning {
    /// Follows a name from what it meant, or else from nothing, to the agent that is meant now.
    /// `None` leaves it to the ordinary lookup, because no fleet has a say.
    ///
    /// # Errors
    /// Returns the name's holder if that is a stranger, and the one that was meant is gone.
    pub fn follow(
        agent: &Agent,
        now: Now,
        reference: &PeerRef,
        saved: Option<&Self>,
    ) -> Result<Option<Self>, NodeId> {
        let state = &agent.state;
        let fleets = &state.fleets.machine;
        let LookupKey::Name(name) = naming::lookup_key(reference) else { return Ok(None) };
        let mut holders = fleets.holders(now, naming::fleet_of(reference), &name);

        let saved = saved.filter(|saved| **saved != Self::default());
        let was_member =
            saved.is_some_and(|saved| saved.holder.is_some() && !saved.fleets.is_empty());
        if !was_member && (holders.is_empty() || naming::is_personal(state, now, reference)) {
            return Ok(None);
        }

        // A member that has only been renamed has not been replaced.
        let is_renamed = |peer| {
            let own = fleets.place_of(now, peer).and_then(|it| it.name.as_ref());
            own.is_some_and(|own| *own != name)
        };
        if was_member && saved.and_then(|it| it.holder).is_some_and(is_renamed) {
            return Ok(saved.cloned());
        }

        // The name passes only to a holder that may succeed the saved one. Among several, the one
        // in the same fleets as before is meant.
        let stranger = holders.first().and_then(|it| it.holder);
        holders.retain(|holder| saved.is_none_or(|it| it.passes_to(holder)));
        if let Some(first) = holders.first() {
            let is_ambiguous = holders.iter().any(|it| it.holder != first.holder);
            let known = holders.iter().find(|it| saved.is_some_and(|old| old.fleets == it.fleets));
            return Ok(known.or((!is_ambiguous).then_some(first)).cloned());
        }

        // The agent that was meant may have another name by now.
        let is_there =
            |peer| fleets.place_of(now, peer).is_some() || (!was_member && state.is_pairwise(peer));
        match stranger {
            Some(stranger) if !saved.and_then(|it| it.holder).is_some_and(is_there) => {
                Err(stranger)
            }
            _ => Ok(saved.cloned()),
        }
    }
}

/// Confines a stranded message to its fleet. Returns `None` if this agent has left that.
pub(super) fn within_fleet(state: &State, mut message: Stranded) -> Option<Stranded> {
    // Version 0.4.0 has not saved the fleet, which is that of the recipient.
    if let Some(id) = message.fleet.or_else(|| fleet_of_tag(state, &message.tag, message.to)) {
        message.tag = state.fleets.machine.tag_in(id, &message.tag)?;
    }
    Some(message)
}

/// Returns the fleet in which a member has a tag.
pub(super) fn fleet_of_tag(state: &State, tag: &TagRef, member: NodeId) -> Option<FleetId> {
    let all = state.fleets.machine.meanings_of(tag.fleet.as_ref(), member);
    all.into_iter().find(|it| it.tags.contains(&tag.tag))?.fleets.pop()
}
