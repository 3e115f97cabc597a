//! Lends single services. An offer is an approval given in advance: its claim leads to an ordinary
//! grant, and the borrower answers with a grant of nothing.
//!
//! Offers exist only in the store. A host with nothing but its key could not tell which were used,
//! so it honours none.

use std::collections::BTreeSet;

use homing_types::statement::{Deference, SignedStatement};
use homing_types::ticket::ShareSecret;
use homing_types::{NodeId, Scope, Service, StatementError, StatementKind, Wall};

use super::Statements;
use super::commands::invalid;
use crate::agent::context::{Context, Outcome};
use crate::io::floors::Subject;
use crate::io::{Answer, Failure, LinkId, Output, ShareOffer, ShareRef, Write};
use crate::limits::SHARE_OFFERS_MAX;
use crate::message::{ClaimRefusal, Message};
use crate::trust::access::ALL;
use crate::trust::loans::{Loan, Loans, NEVER};
use crate::trust::state::{is_consent, is_reset};
use crate::trust::{Pair, Terms};

impl Context<'_, Statements> {
    pub(crate) fn offer_share(&mut self, offer: ShareOffer) -> Outcome {
        self.check_active()?;
        let (now, service) = (self.now.wall, &offer.service);
        if service.as_str() == ALL || service.is_for_all_trusted() {
            return Err(Failure::Invalid(format!("{service} cannot be lent; name one service")));
        }
        // Terms that cannot be signed must fail here, and not at the borrower.
        self.sign_loans(self.me, with_offer(Loans::none(), &offer)).map_err(invalid)?;
        let offers = &mut self.own().offers;
        if offers.len() >= SHARE_OFFERS_MAX {
            let full = Failure::Limit { what: "unused shares", max: SHARE_OFFERS_MAX };
            let oldest = offers.iter().position(|offer| !offer.is_open(now)).ok_or(full)?;
            offers.remove(oldest);
        }
        offers.push(offer);
        self.save_offers();
        Ok(Answer::Done { changed: true })
    }

    pub(crate) fn on_claim(
        &mut self,
        link: LinkId,
        peer: NodeId,
        number: u64,
        secret: &ShareSecret,
    ) {
        if self.is_active() {
            let answer = match self.lend(peer, &ShareOffer::id_of(secret)) {
                Ok(service) => Message::ClaimGranted(number, service),
                Err(refusal) => Message::ClaimRefused(number, refusal),
            };
            self.send(link, answer);
        }
    }

    /// Uses up an offer and signs its grant, in one batch.
    fn lend(&mut self, peer: NodeId, id: &str) -> Result<Service, ClaimRefusal> {
        let (now, pair, offers) = (self.now, self.pair_with(peer), &self.statements.offers);
        let index = offers.iter().position(|it| it.id == id).ok_or(ClaimRefusal::Unknown)?;
        let (offer, ours) = (offers[index].clone(), pair.ours.as_ref());
        let is_lent = |s: &SignedStatement| {
            s.consents(now) && !is_reset(s) && s.scope_at(now.wall).covers(&offer.service)
        };
        let is_refused_since =
            ours.is_some_and(|s| !is_consent(s) && !s.is_share() && s.issued > offer.issued);
        match offer.borrower {
            Some(other) if other != peer => return Err(ClaimRefusal::Used),
            // The first answer may have been lost.
            Some(_) if ours.is_some_and(is_lent) => return Ok(offer.service),
            None if offer.is_open(now.wall) && !is_refused_since => {}
            _ => return Err(ClaimRefusal::Ended),
        }
        let grant = self.grant_for(peer, &pair, &offer)?;
        self.own().offers[index].borrower = Some(peer);
        let used = vec![Write::ShareOffers(self.statements.offers.clone())];
        self.keep_loans(grant, used);
        Ok(offer.service)
    }

    /// Signs a grant that adds an offer to what the peer may already use.
    ///
    /// A statement has one set of terms for each service, and one requirement for all. So an offer is
    /// refused if it would take anything from an earlier share, or be given other terms than it states.
    fn grant_for(
        &self,
        peer: NodeId,
        pair: &Pair,
        offer: &ShareOffer,
    ) -> Result<SignedStatement, ClaimRefusal> {
        if self.access(self.now, peer).is_under_policy() {
            return Err(ClaimRefusal::Member);
        }

        let mut loans = Loans::in_force(self.now, pair);
        let loan = loan_of(offer);
        let required = offer.requirement.clone().map(Ok);
        // A handshake's requirement is about the peer, and holds for whatever that gets later.
        let is_inherited =
            required.is_none() && !pair.ours.as_ref().is_some_and(|it| it.is_share());
        let changes_requirement = required != pair.required && !is_inherited;
        let has_all = loans.has_wildcard() && loans.include(&offer.service, &loan);
        let takes_away =
            loans.services.get(&offer.service).is_some_and(|held| !loan.includes(held));
        if takes_away
            || (changes_requirement && !loans.services.is_empty())
            || (loans.has_wildcard() && !has_all)
        {
            return Err(ClaimRefusal::Conflict);
        }

        if !has_all {
            loans = with_offer(loans, offer);
            if changes_requirement {
                // Without this, a line that requires nothing would keep what an ended one required.
                loans.require = Some(offer.requirement.clone());
            }
        }
        self.sign_loans(peer, loans).map_err(|_| ClaimRefusal::Conflict)
    }

    /// Consents to a lender. That has no end, so the lender alone can extend the share.
    pub(super) fn borrow_service(
        &mut self,
        peer: NodeId,
        service: &Service,
        starts_over: bool,
    ) -> Outcome {
        self.check_active()?;
        let pair = self.pair_with(peer);
        let loans = if starts_over { Loans::none() } else { Loans::in_force(self.now, &pair) };
        self.set_loans(peer, Loans { needed_until: NEVER, ..loans })?;
        Ok(Answer::Borrowed(Ok(service.clone())))
    }

    pub(crate) fn extend_share(&mut self, share: &ShareRef, end: Wall) -> Outcome {
        match share {
            ShareRef::Offer(id) => self.set_offer_end(id, end),
            ShareRef::Loan(peer, service) => {
                let (loan, mut loans) = self.take_loan(*peer, service)?;
                loans.services.insert(service.clone(), Loan { end, ..loan });
                self.set_loans(*peer, loans)
            }
        }
    }

    pub(crate) fn end_share(&mut self, share: &ShareRef) -> Outcome {
        match share {
            // No correction of the clock can bring this date back.
            ShareRef::Offer(id) => self.set_offer_end(id, Wall(0)),
            ShareRef::Loan(peer, service) => {
                self.check_active()?;
                // The end of another share drops the expired ones as well.
                let Ok((_, rest)) = self.take_loan(*peer, service) else {
                    return Ok(Answer::Done { changed: false });
                };
                let rest = self.sign_rest(*peer, rest).map_err(invalid)?;
                self.keep_ended(vec![rest], subject_of(*peer, service));
                Ok(Answer::Done { changed: true })
            }
        }
    }

    pub(crate) fn withdraw_shares(&mut self, service: &Service) -> Outcome {
        self.check_active()?;

        let now = self.now.wall;
        let mut statements = Vec::new();
        for (peer, pair) in self.statements.trust.iter() {
            if let Ok((_, rest)) = self.take_loan(peer, service) {
                statements.push(self.sign_rest(peer, rest).map_err(invalid)?);
            } else if let Some(grant) = pair.lent(self.now)
                && let Some(listed) = grant.services.as_ref().filter(|it| it.contains(service))
            {
                // A member's grant beyond the policy is not a share, and keeps its other terms.
                let rest = listed.iter().filter(|it| *it != service).cloned().collect();
                statements.push(grant.reduced(&self.key, Some(rest)).map_err(invalid)?);
            }
        }

        // An open offer would lend the service again.
        let mut changed = false;
        for offer in self.own().offers.iter_mut().filter(|it| it.service == *service) {
            if offer.is_open(now) {
                offer.expires = Some(Wall(0));
                changed = true;
            }
        }
        if changed {
            self.save_offers();
        }

        // After a move, a borrower that has not connected yet may hold a grant too.
        if !statements.is_empty() || self.settings.may_have_moved {
            self.keep_ended(statements, Subject::Service(service.clone()));
            changed = true;
        }

        Ok(Answer::Done { changed })
    }

    /// Signs what is left of a grant, or a revocation if neither side needs anything any more.
    fn sign_rest(&self, peer: NodeId, rest: Loans) -> Result<SignedStatement, StatementError> {
        let pair = self.pair_with(peer);
        if !rest.services.is_empty() || pair.is_borrowing(self.now) {
            return self.sign_loans(peer, rest);
        }
        let revocation = self.sign(peer, pair.refusal(StatementKind::Revoke))?;
        revocation.marked(&self.key, rest.deference == Some(Deference::OnJoin))
    }

    fn keep_ended(&mut self, rests: Vec<SignedStatement>, subject: Subject) {
        let scopes: Vec<_> = rests.iter().map(|it| (it.to, it.scope())).collect();
        self.keep_restriction(rests, &[subject], Vec::new());
        for (peer, scope) in scopes {
            self.output(Output::Confine { peer, scope });
        }
    }

    /// Signs grants again without the services that have ended, which closes their streams.
    pub(super) fn drop_ended_loans(&mut self, peers: &BTreeSet<NodeId>) {
        let now = self.now;
        let has_ended = |ours: &SignedStatement| ours.ends().values().any(|end| *end <= now.wall);
        for &peer in peers {
            if let Some(pair) = self.statements.trust.pair(peer)
                && pair.in_force(now).is_some_and(has_ended)
                && self.is_active()
                && let Ok(grant) =
                    self.sign_loans(peer, Loans { is_upkeep: true, ..Loans::of(now, pair) })
            {
                self.keep_loans(grant, Vec::new());
            }
        }
    }

    fn set_offer_end(&mut self, id: &str, end: Wall) -> Outcome {
        self.check_active()?;
        let now = self.now.wall;
        let offer = self.own().offers.iter_mut().find(|it| it.id == id && it.is_open(now));
        offer.ok_or_else(changed_meanwhile)?.expires = Some(end);
        self.save_offers();
        Ok(Answer::Done { changed: true })
    }

    /// Keeps a plain approval from bringing an ended share back without its end and its limits.
    pub(super) fn check_not_ended(
        &self,
        grant: &SignedStatement,
        asked: &Scope,
    ) -> Result<(), Failure> {
        let used = self.statements.offers.iter().filter(|it| it.borrower == Some(grant.to));
        match used.map(|it| &it.service).find(|it| asked.covers(it) && !grant.scope().covers(it)) {
            Some(service) => Err(Failure::Invalid(format!(
                "the share of {service} has ended, and this would grant it on other terms; \
                 share it again, or name the services to allow"
            ))),
            None => Ok(()),
        }
    }

    /// Drops the offers that another run, which was active at this time, may have used up or ended.
    pub(super) fn forget_offers(&mut self, until: Wall) {
        if self.statements.offers.iter().any(|offer| offer.issued <= until) {
            self.own().offers.retain(|offer| offer.issued > until);
            self.save_offers();
        }
    }

    fn save_offers(&mut self) {
        let offers = self.statements.offers.clone();
        self.persist(vec![Write::ShareOffers(offers)]);
    }

    /// Separates one service from the rest of a grant, which may have expired.
    fn take_loan(&self, peer: NodeId, service: &Service) -> Result<(Loan, Loans), Failure> {
        self.check_active()?;
        let pair = self.pair_with(peer);
        let is_lent = self.access(self.now, peer).lent().is_some();
        let mut loans = Loans::of(self.now, &pair);
        let loan = loans.services.remove(service).filter(|_| is_lent);
        Ok((loan.ok_or_else(changed_meanwhile)?, loans))
    }

    fn pair_with(&self, peer: NodeId) -> Pair {
        self.statements.trust.pair(peer).cloned().unwrap_or_default()
    }

    fn set_loans(&mut self, peer: NodeId, loans: Loans) -> Outcome {
        let grant = self.sign_loans(peer, loans).map_err(invalid)?;
        self.keep_loans(grant, Vec::new());
        Ok(Answer::Done { changed: true })
    }

    fn sign_loans(&self, peer: NodeId, loans: Loans) -> Result<SignedStatement, StatementError> {
        let (now, trust) = (self.now, &self.statements.trust);
        let is_share = loans.is_share;
        let (terms, ends) = loans.into_terms(now);
        let requested = trust.pair(peer).and_then(|pair| pair.requested_by_us(now));
        let terms = Terms { name: self.settings.name.clone(), requested, ..terms };
        trust
            .sign(now, &self.key, peer, terms)?
            .with_ends(&self.key, &ends)?
            .marked(&self.key, is_share)
    }

    /// Applies a grant, as a restriction if the earlier one would still give anything more.
    fn keep_loans(&mut self, grant: SignedStatement, mut more: Vec<Write>) {
        let (now, peer, scope) = (self.now, grant.to, grant.scope());
        let old = self.pair_with(peer);
        let new = Loans::of(now, &Pair { ours: Some(grant.clone()), ..Pair::default() });
        let is_stricter = grant.requirement().transpose() != old.required;
        let is_lost = |(service, loan): (&Service, &Loan)| {
            loan.end > now.wall && (is_stricter || !new.include(service, loan))
        };
        let had_consent = old.ours.as_ref().is_some_and(|s| is_consent(s) && !is_reset(s));
        more.extend(self.write_record_of(peer));
        let earlier = Loans::of(now, &old).services;
        let lost = earlier.iter().filter(|it| is_lost(*it));
        let lost: Vec<_> = lost.map(|(service, _)| subject_of(peer, service)).collect();
        if had_consent && !lost.is_empty() {
            self.keep_restriction(vec![grant], &lost, more);
        } else {
            self.keep(vec![grant], more);
        }
        self.output(Output::Confine { peer, scope });
    }
}

fn subject_of(peer: NodeId, service: &Service) -> Subject {
    if service.as_str() == ALL {
        Subject::Peer(peer)
    } else {
        Subject::Share(peer, service.clone())
    }
}

fn loan_of(offer: &ShareOffer) -> Loan {
    Loan { end: offer.expires.unwrap_or(NEVER), limits: offer.limits.clone() }
}

/// Adds an offer, which never goes beyond a later policy.
fn with_offer(mut loans: Loans, offer: &ShareOffer) -> Loans {
    loans.services.insert(offer.service.clone(), loan_of(offer));
    let require = offer.requirement.clone().map(Some);
    Loans { require, deference: Some(Deference::OnJoin), ..loans }
}

fn changed_meanwhile() -> Failure {
    Failure::Invalid("the share has just been used or ended; list the shares again".into())
}
