//! This agent's own part in fleets: joining, renewing, leaving and publishing.

use std::time::Duration;

use homing_types::fleet::{
    FleetError, FleetId, Invitation, Ledger, Membership, NamePattern, Notice, Terms, Token,
};
use homing_types::{Name, Now, Wall};

use super::basis::{self, Sources, Standing, assigned_name, is_provisional};
use super::limits::{CARRIED_MAX, FLEETS_MAX};
use super::rows::Row;
use super::{Application, Fleet, Fleets, failure};
use crate::io::{Failure, FleetCause, FleetChange};

/// The next renewal of this agent's membership.
pub(super) struct Renewal<'a> {
    own: &'a Membership,
    /// Its invitation or confirmation, or a better one that it has yet to use.
    notice: &'a Notice,
    pub at: Wall,
}

/// What a token does to this agent's membership.
enum Joining {
    /// Nothing, because the agent has something better.
    Ignored,
    /// The name and the tags that an administrator has assigned stay.
    Assigned,
    Member {
        membership: Box<Membership>,
        is_new: bool,
    },
}

impl Fleets {
    /// Joins a fleet and returns whether anything changed. The token is ignored if this agent has
    /// something better. One that has expired gives a [provisional](is_provisional) membership.
    ///
    /// # Errors
    /// Fails if the invitation is known to be unusable for this agent or name.
    pub fn join(
        &mut self,
        now: Now,
        token: &Token,
        name: Option<Name>,
        ephemeral: bool,
    ) -> Result<bool, Failure> {
        let (membership, is_new) = match self.decide_join(now, token, name, ephemeral)? {
            Joining::Ignored => return Ok(false),
            Joining::Assigned => return Ok(self.keep_assignment(now, token)),
            Joining::Member { membership, is_new } => (membership, is_new),
        };

        let id = token.ledger().id();
        let is_held = self.fleets.get(&id).is_some_and(|it| it.directory.member(self.me).is_some());
        self.open(id, token.ledger().name());
        if !is_held && !self.left.contains(&id) {
            self.note_blank_start(id);
        }
        self.merge(now, id, token.ledger().notices().cloned().collect(), None);
        if self.left.remove(&id) {
            self.write(id, Row::Left, None);
        }
        self.note_decision(id);
        self.adopt_relays(token, is_new);
        if is_new {
            self.adopt(now, *membership);
        }
        Ok(is_new)
    }

    /// Returns the membership that [`Fleets::join`] would give this agent, if it would give it one.
    ///
    /// # Errors
    /// Those of [`Fleets::join`].
    pub fn membership_after_join(
        &self,
        now: Now,
        token: &Token,
        name: Option<Name>,
        ephemeral: bool,
    ) -> Result<Option<Membership>, Failure> {
        Ok(match self.decide_join(now, token, name, ephemeral)? {
            Joining::Member { membership, is_new: true } => Some(*membership),
            _ => None,
        })
    }

    fn decide_join(
        &self,
        now: Now,
        token: &Token,
        name: Option<Name>,
        ephemeral: bool,
    ) -> Result<Joining, Failure> {
        let ledger = self.preview(now, token.ledger().notices().cloned().collect())?;
        let id = ledger.id();
        let invalid = |error| failure(ledger.name(), FleetCause::Own(error));

        let own = self.fleets.get(&id).and_then(|fleet| fleet.directory.member(self.me));
        let held = own.map(|member| &member.membership);
        let confirmation = own.and_then(|member| member.pending.as_ref());
        let sources = Sources { held, confirmation, token: Some(token), returned: None };
        let offered = basis::offer(&ledger, token);
        let best = basis::choose(now.wall, &ledger, self.me, sources);
        let has_ended_with_token = |held: &Membership| {
            held.invitation().key == token.invitation().key
                && !is_provisional(held)
                && matches!(ledger.check(now.wall, held), Err(FleetError::InvitationExpired { .. }))
        };
        let notice = match best {
            Some(best) if invitation_of(best).key == token.invitation().key => best,
            // A boot script passes the same token for years, and it must not undo a later join.
            Some(best) if offered.issued() < best.issued() => return Ok(Joining::Ignored),
            Some(best) if Standing::of(&ledger, best) > Standing::AnyHolder => {
                return Ok(Joining::Assigned);
            }
            // A later token that is about to end would only be handed back.
            Some(_) if basis::handback(offered).is_some_and(|at| at <= now.wall) => {
                return match invitation_of(offered).expires {
                    at if at <= now.wall => Err(invalid(FleetError::InvitationExpired { at })),
                    _ => Ok(Joining::Ignored),
                };
            }
            // The member follows the fleet already, and renews if that has extended the invitation.
            None if held.is_some_and(has_ended_with_token) => return Ok(Joining::Ignored),
            // The checks below say why the token cannot be used.
            _ => offered,
        };

        let invitation = invitation_of(notice);
        let mut terms = Terms::new(now.wall, self.key.public(), invitation);
        terms.name = assigned_name(invitation).or(name);
        if let Some(held) = held.filter(|_| terms.name.is_none()) {
            (terms.name, terms.default_name) = (held.name.clone(), held.default_name);
        }
        terms.ephemeral = terms.ephemeral.filter(|forced| *forced).or(ephemeral.then_some(true));
        terms.offers = self.offers_under(id, invitation, held);

        let standing = held.filter(|held| !is_provisional(held));
        // A replaced member must not take its name back just by restarting.
        let same_claim = standing.filter(|it| it.name == terms.name && it.has_tags(&terms.tags));
        terms.since = same_claim.map_or(terms.since, |held| held.since);
        let unchanged = same_claim.is_some_and(|held| {
            held.notice() == notice
                && held.offers == terms.offers
                && held.ephemeral == terms.ephemeral
                && held.default_name == terms.default_name
                && (held.is_confirmed() || held.can_unseal(&self.key))
        });

        // The fleet may have extended the invitation, or may still know this identity.
        let is_late = invitation.expires <= now.wall
            && standing.is_none_or(|held| held.notice().issued() < notice.issued());
        let start = if is_late {
            Wall(invitation.expires.0.saturating_sub(1))
        } else {
            held.map_or(now.wall, |held| start_after(now.wall, held))
        };

        let sign = |terms| {
            let membership = Membership::issue(start, &self.key, notice, token.secret(), terms)?;
            match ledger.check(now.wall, &membership) {
                Ok(()) | Err(FleetError::Uncounted) => {}
                Err(FleetError::InvitationExpired { .. }) if is_late => {}
                Err(error) => return Err(error),
            }
            ledger.check_name(now.wall, &membership).map(|()| membership)
        };

        // The machine's name is only a suggestion, which the invitation may not allow.
        let mut suggested = terms.clone();
        suggested.name = self.default_name.clone();
        let is_chosen = invitation.names.as_ref().and_then(NamePattern::only_name).is_some();
        suggested.default_name = (suggested.name.is_some() && !is_chosen).then_some(true);
        let is_nameless = terms.name.is_none() && standing.is_none();
        let named = is_nameless.then(|| sign(suggested).ok()).flatten();
        let membership = named.map_or_else(|| sign(terms), Ok).map_err(invalid)?;

        Ok(Joining::Member { membership: Box::new(membership), is_new: !unchanged })
    }

    /// Adds and spreads one fleet's notices, and returns whether any was new.
    ///
    /// # Errors
    /// Fails if the most recent notice is invalid. Older ones may have been superseded.
    pub fn publish(&mut self, now: Now, notices: Vec<Notice>) -> Result<bool, Failure> {
        let mut ledger = self.preview(now, notices.clone())?;
        if let Some(latest) = notices.iter().max_by_key(|notice| notice.issued()) {
            let inserted = ledger.insert(now.wall, latest.clone());
            inserted.map_err(|error| failure(ledger.name(), FleetCause::Own(error)))?;
        }
        let id = ledger.id();
        let is_new = !std::mem::replace(&mut self.open(id, ledger.name()).administered, true);
        if is_new {
            self.write(id, Row::Administered, Some(&[1]));
        }
        let changed = self.merge(now, id, notices, None);
        if is_new {
            self.broadcast_hello();
        }
        Ok(changed)
    }

    /// Adds and spreads a signer's notices, and returns whether any was new. A public node starts to
    /// carry their fleet, unless that would displace another.
    pub fn pass_on(&mut self, now: Now, notices: Vec<Notice>) -> bool {
        let Some(first) = notices.first() else { return false };
        let id = first.fleet();
        if self.fleets.len() < CARRIED_MAX {
            self.carry(id, first.fleet_name());
        }
        self.fleets.contains_key(&id) && self.merge(now, id, notices, None)
    }

    /// Returns the ledger that would result from the notices, if this agent can take on the fleet.
    fn preview(&self, now: Now, notices: Vec<Notice>) -> Result<Ledger, Failure> {
        let first =
            notices.first().ok_or_else(|| Failure::Invalid("no fleet notice was given".into()))?;
        let empty = || Ledger::new(first.fleet(), first.fleet_name().clone());
        let mut ledger = self.ledger(first.fleet()).cloned().unwrap_or_else(empty);
        ledger.merge(now.wall, notices);
        self.check_room(ledger.id(), ledger.name())?;
        Ok(ledger)
    }

    pub(super) fn check_room(&self, id: FleetId, name: &Name) -> Result<(), Failure> {
        let others = || self.involved().filter(|(other, _)| *other != id);
        if others().any(|(_, fleet)| fleet.directory.ledger.name() == name) {
            return Err(failure(name, FleetCause::NameInUse));
        }
        if others().count() >= FLEETS_MAX {
            return Err(Failure::Limit { what: "fleets", max: FLEETS_MAX });
        }
        Ok(())
    }

    /// Leaves a fleet and returns whether this agent was involved in it.
    pub fn leave(&mut self, id: FleetId) -> bool {
        let was_withheld = self.note_decision(id);
        if self.involved().any(|(other, _)| other == id) {
            self.notify(id, FleetChange::Left { member: self.me });
        } else if !was_withheld {
            return false;
        }
        let proof = self.sign_departure(id);
        self.forget(id);
        self.token_relays.remove(&id);
        if self.offers.remove(&id).is_some() {
            self.write(id, Row::Offer, None);
        }
        self.left.insert(id);
        self.write(id, Row::Left, Some(&[1]));
        self.send_departure(id, proof.as_ref());
        true
    }

    fn note_blank_start(&mut self, id: FleetId) {
        self.fleet_mut(id).may_have_lost_store = true;
        self.write(id, Row::Blank, Some(&[1]));
    }

    /// Takes back a membership that this identity signed before it lost its store.
    pub(super) fn recover(&mut self, now: Now, membership: &Membership) {
        let (id, name) = (membership.fleet(), membership.fleet_name());
        if self.left.contains(&id) || self.check_room(id, name).is_err() {
            return;
        }

        let is_own_key = membership.generation() == self.key.generation();
        let is_earlier_key = membership.generation() < self.key.generation();
        if self.fleets.get(&id).is_some_and(|fleet| fleet.may_have_lost_store) {
            self.recover_offer(now, membership);
        }

        let fleet = self.fleets.get(&id);
        let knows_its_past = fleet.is_some_and(|fleet| !fleet.may_have_lost_store);
        let is_needed_by = |held: &Membership| {
            membership.is_confirmed()
                && self.ledger(id).is_some_and(|it| lacks_confirmation(it, held))
        };
        match fleet.and_then(|fleet| self.latest(fleet)) {
            Some(held) if held == membership => {}
            // It has given that one up, for example by leaving and taking an older token.
            Some(held)
                if knows_its_past
                    && !is_needed_by(held)
                    && !is_provisional(held)
                    && held.from > membership.from
                    && !self.ledger(id).is_some_and(|it| improves_on(it, membership, held)) => {}
            // A thief with an earlier key cannot have signed a confirmation.
            Some(_) if is_own_key || (is_earlier_key && membership.is_confirmed()) => {
                let Fleet { returned, directory, .. } = self.fleet_mut(id);
                let rank = |it: &Membership| basis::rank(&directory.ledger, it.notice());
                if returned.as_ref().is_none_or(|other| rank(other) < rank(membership)) {
                    *returned = Some(membership.clone());
                }
            }
            Some(_) => {}
            None if is_own_key => {
                self.note_recovery(id);
                self.open(id, name);
                self.note_blank_start(id);
                self.adopt(now, membership.clone());
            }
            None if is_earlier_key => self.take_over_returned(now, membership),
            None => {}
        }
    }

    /// Asks for the fleet's copy of this agent's membership again, if new notices have readmitted it
    /// or show that its token is not enough. It had no use for that copy before.
    pub(super) fn review_standing(&mut self, id: FleetId, before: &Ledger) {
        let fleet = &self.fleets[&id];
        let Some(held) = self.latest(fleet) else { return };
        let ledger = &fleet.directory.ledger;
        let is_readmitted = before.removal(self.me).is_some() && ledger.removal(self.me).is_none();
        if is_readmitted || (lacks_confirmation(ledger, held) && !lacks_confirmation(before, held))
        {
            self.broadcast_hello();
        }
    }

    /// Weighs a returned membership against the one in use. That needs a current ledger, which
    /// arrives after the membership.
    pub(super) fn weigh_returned(&mut self, now: Now, id: FleetId) {
        let Some(returned) = self.fleet_mut(id).returned.take() else { return };
        let fleet = &self.fleets[&id];
        let Some(held) = self.latest(fleet) else { return };

        let sources = Sources { returned: Some(&returned), ..self.sources_in(fleet) };
        let best = basis::choose(now.wall, &fleet.directory.ledger, self.me, sources);
        let is_its = |it: &Membership, notice| it.invitation().key == invitation_of(notice).key;
        let is_earlier =
            fleet.may_have_lost_store && returned.since < held.since && !is_provisional(&returned);
        // The name of the new machine must not replace the one that the member had.
        let is_unnamed = (fleet.may_have_lost_store || returned.from >= held.from)
            && (held.name == self.default_name || (is_earlier && held.is_named_by_default()))
            && held.name != returned.name;
        // A move is not a join, so it changes neither the date nor the order among standbys.
        let is_continued = |terms: &Terms| {
            is_earlier && terms.name == returned.name && terms.has_tags(&returned.tags)
        };
        // Callers may have the returned one, and prefer whichever began later.
        let is_behind = returned.from > held.from;

        let notice = best
            .filter(|best| *best != held.notice() || is_unnamed || is_behind || is_continued(held));
        if let Some(notice) = notice {
            let signer =
                if is_its(held, notice) && !held.is_confirmed() { held } else { &returned };
            let previous = if is_unnamed || is_provisional(held) { &returned } else { held };
            let mut terms = self.terms_under(now, notice, previous);
            if !is_unnamed && held.name.is_some() {
                let own = self.terms_under(now, notice, held);
                (terms.name, terms.default_name) = (own.name, own.default_name);
            }
            if is_continued(&terms) {
                terms.since = returned.since;
                terms.default_name = terms.default_name.and(returned.default_name);
            }

            // The new membership has to begin after both, or a caller could keep an earlier one.
            let start = start_after(now.wall, held).max(start_after(now.wall, &returned));
            match signer.reissue(start, &self.key, notice, terms) {
                Ok(membership) => self.adopt(now, membership),
                Err(error) => tracing::debug!(%error, "cannot take the membership back"),
            }
        }

        if returned.is_confirmed() {
            self.confirm(now, vec![returned.notice().clone()]);
        }
    }

    /// Makes a membership this agent's own, or applies for it if the counter has to sign it.
    pub(super) fn adopt(&mut self, now: Now, membership: Membership) {
        let id = membership.fleet();
        if membership.awaits_counter() {
            self.write(id, Row::Application, Some(membership.bytes()));
            self.fleet_mut(id).application = Some(Application::new(now, membership));
        } else {
            let applied = self.fleet_mut(id).application.take().map(|open| open.membership);
            if applied.is_some() {
                self.write(id, Row::Application, None);
            }
            if membership.is_confirmed() && self.fleets[&id].may_have_lost_store {
                self.write(id, Row::Blank, None);
            }
            let previous =
                self.fleets[&id].directory.member(self.me).map(|own| own.membership.clone());
            self.keep(now, membership);
            for proof in previous.into_iter().chain(applied) {
                // It may have used a later token before it heard of its assignment.
                self.request_transfer(now, proof);
            }
        }
        self.broadcast_hello();
    }

    pub(super) fn reissue(&mut self, now: Now, own: &Membership, notice: &Notice) {
        let terms = self.terms_under(now, notice, own);
        match own.reissue(start_after(now.wall, own), &self.key, notice, terms) {
            Ok(renewed) => self.adopt(now, renewed),
            Err(error) => tracing::debug!(%error, "cannot renew the membership"),
        }
    }

    /// Returns the terms that continue a membership under an invitation or a confirmation.
    fn terms_under(&self, now: Now, notice: &Notice, previous: &Membership) -> Terms {
        let invitation = invitation_of(notice);
        let mut terms = Terms::new(now.wall, self.key.public(), invitation);
        let fits = |name: &Name| invitation.names.as_ref().is_none_or(|names| names.matches(name));
        terms.name = assigned_name(invitation).or(previous.name.clone().filter(fits));
        terms.default_name = previous.default_name.filter(|_| assigned_name(invitation).is_none());
        terms.offers = self.offers_under(notice.fleet(), invitation, Some(previous));
        if previous.invitation().ephemeral != Some(true) {
            terms.ephemeral = terms.ephemeral.max(previous.ephemeral);
        }
        if !is_provisional(previous) {
            terms.since = previous.since;
        }
        terms
    }

    fn sources_in<'a>(&self, fleet: &'a Fleet) -> Sources<'a> {
        let confirmation = fleet.directory.member(self.me).and_then(|own| own.pending.as_ref());
        Sources { held: self.latest(fleet), confirmation, ..Sources::default() }
    }

    /// Returns the open application, or else the membership.
    pub(super) fn latest<'a>(&self, fleet: &'a Fleet) -> Option<&'a Membership> {
        let open = fleet.application.as_ref().filter(|application| application.retry.is_some());
        let own = fleet.directory.member(self.me).map(|member| &member.membership);
        open.map(|application| &application.membership).or(own)
    }

    /// Returns what to renew and when, unless a renewal would not help.
    pub(super) fn renewal<'a>(&self, now: Now, fleet: &'a Fleet) -> Option<Renewal<'a>> {
        let (own, ledger) = (self.latest(fleet)?, &fleet.directory.ledger);
        let sources = self.sources_in(fleet);
        let best = basis::choose(start_after(now.wall, own), ledger, self.me, sources);
        let notice = best.unwrap_or(own.notice());
        let refused = fleet.application.as_ref().filter(|application| application.retry.is_none());
        if refused.is_some_and(|refused| refused.membership.notice() == notice) {
            return None;
        }
        let due = match ledger.check(now.wall, own) {
            _ if notice != own.notice() => Some(now.wall),
            Ok(()) | Err(FleetError::Expired { .. } | FleetError::Uncounted)
                if own.until < own.invitation().expires =>
            {
                Some(own.from.after(own.until.since(own.from) / 2))
            }
            // The membership was signed while this host's clock was ahead.
            Err(FleetError::FromTheFuture { .. }) if own.notice().signed() <= now.wall => {
                Some(now.wall)
            }
            _ => None,
        };
        let handback =
            sources.confirmation.and(basis::handback(notice)).filter(|at| *at > now.wall);
        Some(Renewal { own, notice, at: due.into_iter().chain(handback).min()? })
    }

    pub(super) fn renew(&mut self, now: Now, id: FleetId) {
        let due = self.renewal(now, &self.fleets[&id]).filter(|renewal| renewal.at <= now.wall);
        if let Some((own, notice)) = due.map(|due| (due.own.clone(), due.notice.clone())) {
            self.reissue(now, &own, &notice);
        }
    }
}

fn invitation_of(notice: &Notice) -> &Invitation {
    notice.invitation().expect("memberships, tokens and confirmations have an invitation")
}

/// Returns whether a membership is refused for a reason that the member's confirmation would lift.
fn lacks_confirmation(ledger: &Ledger, held: &Membership) -> bool {
    let standing = ledger.check_basis(held.node_id(), held.notice());
    matches!(standing, Err(FleetError::Closed { .. } | FleetError::Reassigned { .. }))
}

/// Returns whether a membership has a later confirmation of the invitation that `held` uses.
fn improves_on(ledger: &Ledger, membership: &Membership, held: &Membership) -> bool {
    membership.is_confirmed()
        && membership.invitation().key == held.invitation().key
        && basis::rank(ledger, membership.notice()) > basis::rank(ledger, held.notice())
}

/// Returns the start of the next period. It must be later than the last one's to replace it, unless
/// that was signed while the clock was far ahead.
pub(super) fn start_after(now: Wall, last: &Membership) -> Wall {
    if last.from.since(now) < Duration::from_secs(1) { now.max(Wall(last.from.0 + 1)) } else { now }
}
