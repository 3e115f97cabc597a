//! This agent's own part in fleets: joining, renewing, leaving, publishing and counting uses.

use std::time::Duration;

use homing_base::fleet::{FleetError, FleetId, Ledger, Membership, Notice, Terms, Token};
use homing_base::{Name, NodeId, Now, PublicKey, Wall};

use super::limits::{APPLICATION_RETRY, FLEETS_MAX};
use super::rows::Row;
use super::wire::Exchange;
use super::{Application, Fleet, Fleets, failure};
use crate::io::{Failure, FleetCause, FleetChange};

/// The next renewal of this agent's membership.
pub(super) struct Renewal<'a> {
    own: &'a Membership,
    /// Its invitation or confirmation, or an extension that it has yet to use.
    notice: &'a Notice,
    pub at: Wall,
}

impl Fleets {
    /// Joins a fleet and returns whether anything changed. A token is ignored if it is older than
    /// that of a membership which can still be used.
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
        let notices: Vec<Notice> = token.ledger().notices().cloned().collect();
        let ledger = self.preview(now, notices.clone())?;
        let (id, invalid) = (ledger.id(), |error| failure(ledger.name(), FleetCause::Own(error)));
        let old = self.fleets.get(&id).and_then(|fleet| fleet.directory.member(self.me));
        let old = old.map(|member| member.membership.clone());
        let usable = old.as_ref().filter(|old| ledger.can_return(now.wall, old));
        let is_same = |old: &&Membership| old.invitation().key == token.invitation().key;
        // A boot script passes the same token for years, and it must not undo a later join.
        if usable
            .is_some_and(|old| !is_same(&old) && token.notice().issued() < old.notice().issued())
        {
            return Ok(false);
        }
        let confirmed = usable.filter(is_same).filter(|old| old.is_confirmed());
        let is_personal = token.invitation().confirmed().is_some();
        let latest = ledger.invitation(&token.invitation().key).filter(|_| !is_personal);
        let notice = confirmed.map(Membership::notice).or(latest).unwrap_or(token.notice());
        let invitation = notice.invitation().unwrap_or(token.invitation());
        let mut terms = Terms::new(now.wall, self.key.public(), invitation);
        terms.name = name.or_else(|| old.as_ref()?.name.clone());
        terms.ephemeral = terms.ephemeral.filter(|forced| *forced).or(ephemeral.then_some(true));
        // A replaced member must not take its name back just by restarting.
        let same_claim =
            old.as_ref().filter(|old| old.name == terms.name && old.has_tags(&terms.tags));
        terms.since = same_claim.map_or(terms.since, |old| old.since);
        let unchanged = same_claim.is_some_and(|old| {
            old.notice() == notice
                && old.ephemeral == terms.ephemeral
                && (old.is_confirmed() || old.can_unseal(&self.key))
        });
        let start = old.as_ref().map_or(now.wall, |old| start_after(now.wall, old));
        let membership = match confirmed {
            Some(old) => old.reissue(start, &self.key, notice, terms),
            None => Membership::issue(start, &self.key, notice, token.secret(), terms),
        };
        let membership = membership.map_err(invalid)?;
        match ledger.check(now.wall, &membership) {
            Ok(()) | Err(FleetError::Uncounted) => {
                ledger.check_name(now.wall, &membership).map_err(invalid)?
            }
            Err(error) => return Err(invalid(error)),
        }
        self.open(id, ledger.name());
        self.merge(now, id, notices, None);
        if self.left.remove(&id) {
            self.write(id, Row::Left, None);
        }
        self.note_decision(id);
        self.adopt_relays(token, !unchanged);
        if !unchanged {
            self.adopt(now, membership);
        }
        Ok(!unchanged)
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
        self.left.insert(id);
        self.write(id, Row::Left, Some(&[1]));
        self.send_departure(id, proof.as_ref());
        true
    }

    /// Takes back a membership that this identity signed before it lost its store.
    pub(super) fn recover(&mut self, now: Now, membership: &Membership) {
        let (id, name) = (membership.fleet(), membership.fleet_name());
        let held = self.fleets.get(&id).and_then(|fleet| self.latest(fleet));
        // The first recovered copy may be from an invitation that has since been replaced.
        let is_lost = held
            .is_none_or(|held| held.notice() != membership.notice() && held.from < membership.from);
        if !is_lost || self.left.contains(&id) || self.check_room(id, name).is_err() {
            return;
        }
        if membership.generation() == self.key.generation() {
            if held.is_none() {
                self.note_recovery(id);
            }
            self.open(id, name);
            self.adopt(now, membership.clone());
        } else if held.is_none() && membership.generation() < self.key.generation() {
            self.take_over_returned(now, membership);
        }
    }

    /// Makes a membership this agent's own, or applies for it if the counter has to sign it.
    pub(super) fn adopt(&mut self, now: Now, membership: Membership) {
        let id = membership.fleet();
        if membership.awaits_counter() {
            self.write(id, Row::Application, Some(membership.bytes()));
            self.fleet_mut(id).application = Some(Application::new(now, membership));
        } else {
            if self.fleet_mut(id).application.take().is_some() {
                self.write(id, Row::Application, None);
            }
            self.keep(now, membership);
        }
        self.broadcast_hello();
    }

    /// Signs the membership again under a confirmation, and so forgets the invitation's secret.
    pub(super) fn adopt_confirmation(&mut self, now: Now, notice: &Notice) {
        let Some(own) = self.latest(&self.fleets[&notice.fleet()]) else { return };
        if notice.invitation().is_some_and(|confirmed| confirmed.key == own.invitation().key) {
            self.reissue(now, &own.clone(), notice);
        }
    }

    fn reissue(&mut self, now: Now, own: &Membership, notice: &Notice) {
        match own.reissue(start_after(now.wall, own), &self.key, notice, Terms::clone(own)) {
            Ok(renewed) => self.adopt(now, renewed),
            Err(error) => tracing::debug!(%error, "cannot renew the membership"),
        }
    }

    /// Returns the open application, or else the membership.
    fn latest<'a>(&self, fleet: &'a Fleet) -> Option<&'a Membership> {
        let open = fleet.application.as_ref().filter(|application| application.retry.is_some());
        let own = fleet.directory.member(self.me).map(|member| &member.membership);
        open.map(|application| &application.membership).or(own)
    }

    /// Returns what to renew and when, unless a renewal would not help.
    pub(super) fn renewal<'a>(&self, now: Now, fleet: &'a Fleet) -> Option<Renewal<'a>> {
        let (own, ledger) = (self.latest(fleet)?, &fleet.directory.ledger);
        let stands = |notice: &Notice| ledger.check_standing(self.me, notice).is_ok();
        let extension = ledger.latest_invitation(own).filter(|notice| {
            let expires = notice.invitation().map(|latest| latest.expires).unwrap_or_default();
            expires > start_after(now.wall, own)
                && (expires > own.invitation().expires || !stands(own.notice()))
                && stands(notice)
        });
        let notice = extension.unwrap_or(own.notice());
        let refused = fleet.application.as_ref().filter(|application| application.retry.is_none());
        if refused.is_some_and(|refused| refused.membership.notice() == notice) {
            return None;
        }
        let at = match ledger.check(now.wall, own) {
            _ if extension.is_some() => now.wall,
            Ok(()) | Err(FleetError::Expired { .. } | FleetError::Uncounted)
                if own.until < own.invitation().expires =>
            {
                own.from.after(own.until.since(own.from) / 2)
            }
            // The membership was signed while this host's clock was ahead.
            Err(FleetError::FromTheFuture { .. }) if own.notice().signed() <= now.wall => now.wall,
            _ => return None,
        };
        Some(Renewal { own, notice, at })
    }

    pub(super) fn renew(&mut self, now: Now, id: FleetId) {
        let due = self.renewal(now, &self.fleets[&id]).filter(|renewal| renewal.at <= now.wall);
        if let Some((own, notice)) = due.map(|due| (due.own.clone(), due.notice.clone())) {
            self.reissue(now, &own, &notice);
        }
    }

    /// Lists the counters that this agent needs a link to.
    pub fn counters(&self) -> impl Iterator<Item = NodeId> {
        let applications = self.fleets.values().filter_map(|fleet| fleet.application.as_ref());
        applications
            .filter(|open| open.retry.is_some())
            .filter_map(|open| counter_of(&open.membership))
    }

    /// Sends the application to the counter if it is due.
    pub(super) fn apply(&mut self, now: Now, id: FleetId) {
        let Fleet { application: Some(open), directory, .. } = self.fleet_mut(id) else { return };
        if open.retry.is_none_or(|at| at > now.mono) {
            return;
        }
        let is_hopeless = matches!(
            directory.ledger.check(now.wall, &open.membership),
            Err(FleetError::Removed { .. }
                | FleetError::Revoked { .. }
                | FleetError::Closed { .. }
                | FleetError::Outdated { .. }
                | FleetError::InvitationExpired { .. })
        );
        open.retry = (!is_hopeless).then(|| now.mono.after(APPLICATION_RETRY));
        let membership = open.membership.clone();
        match counter_of(&membership) {
            Some(counter) if counter == self.me => {
                self.on_application(now, counter, id, membership.bytes())
            }
            Some(counter) if self.follows(counter, id) => {
                self.send(counter, id, Exchange::Apply(membership.bytes().to_vec().into()));
            }
            _ => {}
        }
    }

    pub(super) fn on_application(&mut self, now: Now, from: NodeId, id: FleetId, bytes: &[u8]) {
        let Ok(application) = Membership::parse(bytes) else { return };
        let fleet = &self.fleets[&id];
        // A host that was removed or revoked loses every role.
        let is_barred = fleet.directory.member(self.me).is_some_and(|own| {
            fleet.directory.ledger.check_standing(self.me, own.membership.notice()).is_err()
        });
        let is_proper = fleet.involves(self.me)
            && !is_barred
            && application.node_id() == from
            && counter_of(&application) == Some(self.me)
            && fleet.directory.ledger.check(now.wall, &application) == Err(FleetError::Uncounted);
        if !is_proper {
            return;
        }
        match self.count_use(&application).then(|| application.certify(&self.key)) {
            decision if from == self.me => self.on_decision(now, from, id, decision),
            Some(certificate) => self.send(from, id, Exchange::Certificate(certificate.into())),
            None => self.send(from, id, Exchange::UsedUp),
        }
    }

    /// Records a use if this agent is the counter, and returns whether it is within the limit.
    pub(super) fn count_use(&mut self, membership: &Membership) -> bool {
        let (id, node, invitation) =
            (membership.fleet(), membership.node_id(), membership.invitation());
        let fleet = &self.fleets[&id];
        // A confirmation does not repeat the use limit.
        let listed =
            || fleet.directory.ledger.invitation(&invitation.key)?.invitation()?.use_limit();
        let has_room = invitation.use_limit().or_else(listed).is_some_and(|limit| {
            limit.counter == self.key.public() && self.uses_of(id, invitation.key) < limit.count
        });
        if has_room && fleet.involves(self.me) && self.uses.insert((id, invitation.key, node)) {
            self.write(id, Row::Use(invitation.key, node), Some(&[1]));
        }
        self.uses.contains(&(id, invitation.key, node))
    }

    pub(super) fn uses_of(&self, id: FleetId, invitation: PublicKey) -> u32 {
        let range = (id, invitation, NodeId([0; 32]))..=(id, invitation, NodeId([0xff; 32]));
        self.uses.range(range).count().try_into().unwrap_or(u32::MAX)
    }

    pub(super) fn on_decision(
        &mut self,
        now: Now,
        from: NodeId,
        id: FleetId,
        certificate: Option<Vec<u8>>,
    ) {
        let open = self.fleets.get_mut(&id).and_then(|fleet| fleet.application.as_mut());
        let Some(open) = open.filter(|open| counter_of(&open.membership) == Some(from)) else {
            return;
        };
        match certificate.map(|certificate| open.membership.accept(&self.key, certificate)) {
            Some(Ok(membership)) => self.adopt(now, membership),
            Some(Err(error)) => tracing::debug!(%error, "certificate refused"),
            None => open.retry = None,
        }
    }
}

fn counter_of(membership: &Membership) -> Option<NodeId> {
    membership.invitation().use_limit().map(|limit| limit.counter.node_id())
}

/// Returns the start of the next period. It must be later than the last one's to replace it, unless
/// that was signed while the clock was far ahead.
fn start_after(now: Wall, last: &Membership) -> Wall {
    if last.from.since(now) < Duration::from_secs(1) { now.max(Wall(last.from.0 + 1)) } else { now }
}
