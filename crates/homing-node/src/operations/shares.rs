//! `share`, `share list|extend|end`.

use std::time::Duration;

use homing_api::attestation::parse_requirement;
use homing_api::calls::Direction;
use homing_api::documents::{EndShare, ExtendShare, NewShare, Share, ShareRequest, Shares};
use homing_api::peers::PeerSummary;
use homing_api::trust::ServiceLimits;
use homing_api::{ApiError, Code, HOMING, Plan, Schema, Stamp};
use homing_control::events::summary_of;
use homing_core::io::{PeerRef, ShareCommand, ShareOffer, ShareRef};
use homing_core::view::PeerView;
use homing_core::{Agent, Answer, Command};
use homing_os::random::random_seed;
use homing_os::spelling;
use homing_types::permit::describe_limits;
use homing_types::statement::SignedStatement;
use homing_types::ticket::{ShareSecret, ShareTicket};
use homing_types::{Now, Scope, Service, Wall};

use crate::node::Node;

/// The length of a share's ID as it is shown, and of the shortest prefix of a node ID.
const ID_CHARS: usize = 8;

/// A lent service, as the core and as users know it.
type Lent = (ShareRef, Share);

impl Node {
    pub(crate) async fn create_share(&self, request: ShareRequest) -> Result<NewShare, ApiError> {
        let ShareRequest { service, lifetime_s, limits, require, apply } = request;
        self.check_exposed(&service)?;
        self.check_may_offer(&service).await?;
        let mut limits = ServiceLimits::by_service(&limits.unwrap_or_default());
        if let Some(other) = limits.keys().find(|it| **it != service) {
            return Err(ApiError::new(
                Code::Usage,
                format!("a share of {service} cannot limit {other}"),
            ));
        }
        // The core checks this too, but a dry run does not reach it.
        if let Some(fault) = limits.values().find_map(|it| it.filter.fault()) {
            return Err(ApiError::new(Code::Usage, fault));
        }
        let requirement = require.as_deref().map(parse_requirement).transpose()?.flatten();
        let lifetime = lifetime_s.map(Duration::from_secs).or(self.shared.config.trust.lifetime);
        let ticket = self.ticket().await?.parse().expect("this agent's ticket is valid");
        let seed = random_seed();
        let secret = ShareSecret(std::array::from_fn(|index| seed[index]));
        let offer = ShareOffer {
            id: ShareOffer::id_of(&secret),
            limits: limits.remove(&service).unwrap_or_default(),
            service,
            requirement,
            issued: self.now().wall,
            expires: lifetime.map(|lifetime| self.end_after(lifetime)).transpose()?,
            borrower: None,
            lapses: Some(self.now().wall.after(homing_core::limits::SHARE_OFFER_LIFETIME)),
        };

        let share = of_offer(&offer);
        let mut plan = Plan::on(&());
        plan.change(format!("make a line that lends {}", share.service));
        let mut terms = format!("{}, {}", share.service, until(&share));
        if !share.limits.is_empty() {
            let limits = ServiceLimits::by_service(&share.limits);
            terms = format!("{terms}, limited: {}", describe_limits(&limits));
        }
        plan.gains.push(format!("the first agent to run it: {terms}"));
        if !plan.goes_ahead(&apply)? {
            let share = Share { id: None, ..share };
            return Ok(NewShare {
                schema: Schema::new(),
                line: String::new(),
                share,
                plan: Some(plan),
            });
        }

        self.command("the share", Command::Share(ShareCommand::Offer(Box::new(offer)))).await?;
        let line = format!("homing borrow {}", ShareTicket { secret, ticket });
        Ok(NewShare { schema: Schema::new(), line, share, plan: Some(plan) })
    }

    pub(crate) async fn list_shares(&self) -> Result<Shares, ApiError> {
        let now = self.now();
        self.query(move |agent| Shares {
            borrowed: agent.peers(now).iter().flat_map(|it| borrowed(agent, now, it)).collect(),
            ..only_lent(lent(agent, now))
        })
        .await
    }

    pub(crate) async fn extend_share(&self, request: ExtendShare) -> Result<Shares, ApiError> {
        let (what, service) = (&request.share, request.service.as_ref());
        let end = self.end_after(Duration::from_secs(request.lifetime_s))?;
        let _changing = self.shared.changing.lock().await;
        let found = self.select_shares(what, service).await?;
        // A service's name must not bring back every earlier borrower.
        let [(share, shown)] = &found[..] else { return Err(ambiguous(what, &found)) };

        let mut plan = empty_plan(&found);
        let (title, new) =
            (title(shown), until(&Share { expires: Some(Stamp(end)), ..shown.clone() }));
        plan.change(format!("lend {title} {new}, instead of {}", until(shown)));
        if shown.state == "expired" {
            plan.gains.push(format!("{}: {}", borrower(shown), shown.service));
        }
        if !plan.goes_ahead(&request.apply)? {
            return Ok(Shares { plan: Some(plan), ..only_lent(found) });
        }

        self.command(what, Command::Share(ShareCommand::Extend(share.clone(), end))).await?;
        if let ShareRef::Loan(peer, _) = share {
            self.delivered(*peer).await?;
        }
        Ok(Shares { plan: Some(plan), ..only_lent(self.select_shares(what, service).await?) })
    }

    pub(crate) async fn end_share(&self, request: EndShare) -> Result<Shares, ApiError> {
        let (what, service) = (&request.share, request.service.as_ref());
        let _changing = self.shared.changing.lock().await;
        let found = self.select_shares(what, service).await;
        // A borrower may have the name of a service that is not lent.
        let whole = what.parse::<Service>().ok().filter(|name| {
            let is_meant = found.iter().flatten().all(|(_, it)| it.service == *name);
            service.is_none() && self.is_exposed(name) && is_meant
        });

        let mut plan = self.plan_ending(found.as_deref().unwrap_or_default());
        if !plan.goes_ahead(&request.apply)? {
            let found = if whole.is_some() { found.unwrap_or_default() } else { found? };
            return Ok(Shares { plan: Some(plan), ..only_lent(found) });
        }

        let is_withdrawn = match &whole {
            Some(name) => self.withdraw_shares(name).await?,
            None => false,
        };
        plan.note_unforeseen(is_withdrawn, "end the shares that are unknown here since a move");
        let mut found = if is_withdrawn { found.unwrap_or_default() } else { found? };
        for (share, shown) in &mut found {
            if !is_withdrawn {
                self.command(what, Command::Share(ShareCommand::End(share.clone()))).await?;
            }
            shown.state = "ended".into();
            shown.expires = Some(Stamp(self.now().wall));
        }
        Ok(Shares { plan: Some(plan), ..only_lent(found) })
    }

    fn plan_ending(&self, found: &[Lent]) -> Plan {
        let mut plan = empty_plan(found);
        for (share, shown) in found {
            plan.change(format!("end the share of {}", title(shown)));
            if let ShareRef::Loan(borrower_id, lent) = share
                && shown.state == "active"
            {
                plan.losses.push(format!("{}: {lent}", borrower(shown)));
                plan.cuts.extend(self.shared.streams.describe_open(|peer, service, way| {
                    (peer, service, way) == (*borrower_id, lent, Direction::In)
                }));
            }
        }
        plan
    }

    /// Ends all shares and lines of a service, and returns whether there may have been any.
    pub(super) async fn withdraw_shares(&self, service: &Service) -> Result<bool, ApiError> {
        let withdraw = Command::Share(ShareCommand::Withdraw(service.clone()));
        let answer = self.command(service.as_str(), withdraw).await?;
        Ok(matches!(answer, Answer::Done { changed: true }))
    }

    /// Finds the shares of one borrower, service or line.
    async fn select_shares(
        &self,
        what: &str,
        service: Option<&Service>,
    ) -> Result<Vec<Lent>, ApiError> {
        let (now, text) = (self.now(), spelling::peer(what));
        let mut found = self.query(move |agent| lent(agent, now)).await?;
        let is_own =
            |share: &Share| share.service.as_str() == text || share.id.as_ref() == Some(&text);
        // A borrower chooses its name, so that counts only if it means nothing else.
        if found.iter().any(|(_, share)| is_own(share)) {
            found.retain(|(_, share)| is_own(share));
        } else {
            found.retain(|(_, share)| share.peer.as_ref().is_some_and(|it| is_meant(it, &text)));
            if found.windows(2).any(|pair| pair[0].1.peer != pair[1].1.peer) {
                return Err(ambiguous(what, &found));
            }
        }
        found.retain(|(_, share)| service.is_none_or(|it| *it == share.service));
        if !found.is_empty() {
            return Ok(found);
        }
        let lender = self.list_shares().await?.borrowed.into_iter().find_map(|share| {
            let is_named = is_own(&share);
            share.peer.filter(|lender| is_named || is_meant(lender, &text))
        });
        Err(lender.map_or_else(unknown_share, |lender| only_borrowed(&lender.label())))
    }

    /// Keeps a mistyped name from opening whatever is exposed under it later.
    fn check_exposed(&self, service: &Service) -> Result<(), ApiError> {
        if self.is_exposed(service) || !service.takes_limits() {
            return Ok(());
        }
        let is_port = service.as_str().parse::<u16>().is_ok();
        let target = if is_port { service.to_string() } else { format!("PORT --name {service}") };
        Err(ApiError::new(Code::NoSuchService, format!("this agent does not expose {service}"))
            .hint(format!(
                "expose it first: {HOMING} expose {target}; or see: {HOMING} expose list"
            )))
    }

    fn is_exposed(&self, service: &Service) -> bool {
        let exposures = &self.shared.exposures;
        exposures.services().is_ok_and(|all| all.services.iter().any(|it| it.name == *service))
            || exposures.advertised().contains(service)
    }

    /// Refuses a service that none of this agent's fleets lets it offer.
    async fn check_may_offer(&self, service: &Service) -> Result<(), ApiError> {
        let now = self.now();
        let own = self.query(move |agent| agent.memberships(now, agent.node_id())).await?;
        let mut limits = own.iter().map(|entry| &entry.membership.offers);
        if own.is_empty() || limits.any(|it| it.as_ref().is_none_or(|it| it.contains(service))) {
            return Ok(());
        }
        Err(ApiError::new(Code::PolicyDenied, format!("this member may not offer {service}"))
            .why("its token names other services with --may-offer")
            .hint("ask the fleet's administrator for a token that includes it"))
    }

    pub(super) fn end_after(&self, lifetime: Duration) -> Result<Wall, ApiError> {
        if lifetime.is_zero() {
            return Err(ApiError::new(Code::Usage, "the lifetime must be greater than zero"));
        }
        let end = self.now().wall.after(lifetime);
        if end > Stamp::LAST.0 {
            return Err(ApiError::new(Code::Usage, "that would end after the year 9999")
                .hint("for no end, give no lifetime"));
        }
        Ok(end)
    }
}

/// Starts a plan that rests on these shares.
fn empty_plan(found: &[Lent]) -> Plan {
    let facts = |(_, it): &Lent| {
        (it.id.clone(), it.peer.as_ref().map(|peer| peer.node_id), it.service.clone(), it.expires)
    };
    Plan::on(&found.iter().map(facts).collect::<Vec<_>>())
}

/// Says who has a share.
pub(super) fn borrower(share: &Share) -> String {
    share.peer.as_ref().map_or_else(|| "an unused line".to_owned(), PeerSummary::label)
}

fn title(share: &Share) -> String {
    format!("{} for {}", share.service, borrower(share))
}

fn until(share: &Share) -> String {
    share.expires.map_or_else(|| "without an end".to_owned(), |end| format!("until {end}"))
}

fn only_lent(lent: Vec<Lent>) -> Shares {
    let lent = lent.into_iter().map(|(_, share)| share).collect();
    Shares { schema: Schema::new(), lent, borrowed: Vec::new(), plan: None }
}

fn is_meant(peer: &PeerSummary, text: &str) -> bool {
    peer.name.as_ref().is_some_and(|name| name.as_str() == text)
        || peer.address.to_string() == text
        || (text.len() >= ID_CHARS && peer.node_id.to_string().starts_with(text))
}

fn only_borrowed(lender: &str) -> ApiError {
    ApiError::new(Code::NotFound, format!("only {lender} can change a share that it lends"))
        .hint(format!("to give up all that it lends to this agent: {HOMING} untrust {lender}"))
}

fn unknown_share() -> ApiError {
    ApiError::new(Code::NotFound, "no such share is known here")
        .why("after a move with only its key, a lender learns of one when the borrower connects")
        .hint(format!(
            "see what is lent: {HOMING} share list; to shut out a borrower that is away: \
             {HOMING} untrust NODE_ID"
        ))
}

fn ambiguous(what: &str, found: &[Lent]) -> ApiError {
    let describe = |(_, share): &Lent| {
        let id = share.peer.as_ref().map(|peer| peer.node_id.fmt_short()).or(share.id.clone());
        format!("`{} {}` ({})", id.unwrap_or_default(), share.service, share.state)
    };
    ApiError::new(Code::AmbiguousName, format!("{what} stands for several shares"))
        .why(found.iter().map(describe).collect::<Vec<_>>().join(", "))
        .hint(format!("repeat the command with one of these pairs in place of {what}"))
}

fn lent(agent: &Agent, now: Now) -> Vec<Lent> {
    let offers = agent.share_offers();
    let open = offers.iter().filter(|offer| offer.is_open(now.wall));
    let mut all: Vec<_> = open.map(|it| (ShareRef::Offer(it.id.clone()), of_offer(it))).collect();
    for view in agent.peers(now) {
        let peer = view.node_id;
        let access = agent.access(now, peer);
        let Some(grant) = access.lent() else { continue };
        let wildcard = || "all".parse().into_iter().collect::<Vec<Service>>();
        for service in super::offered(grant).unwrap_or_else(wildcard) {
            let line = offers.iter().rfind(|it| it.borrower == Some(peer) && it.service == service);
            let share =
                Share { id: line.map(short_id), ..of_grant(agent, now, &view, grant, &service) };
            all.push((ShareRef::Loan(peer, service), share));
        }
    }
    all
}

fn borrowed(agent: &Agent, now: Now, view: &PeerView) -> Vec<Share> {
    let Some((ours, grant)) = view.trust.ours.as_ref().zip(view.trust.theirs.as_ref()) else {
        return Vec::new();
    };
    let listed = view.record.as_ref().map_or_default(|record| record.services.clone());
    let services = super::offered(grant).unwrap_or_else(|| listed.clone());
    // A handshake offers the names that it asks for, whether or not they exist.
    let exists = |it: &Service| {
        listed.contains(it) || !matches!(ours.scope(), Scope::Only(all) if all.contains(it))
    };
    let access = agent.access(now, view.node_id);
    let is_open = |it: &Service| !view.trust.is_member && access.outgoing(it).is_permitted();
    let usable = services.iter().filter(|it| exists(it) && is_open(it));
    usable.map(|service| of_grant(agent, now, view, grant, service)).collect()
}

fn short_id(offer: &ShareOffer) -> String {
    offer.id.chars().take(ID_CHARS).collect()
}

fn of_offer(offer: &ShareOffer) -> Share {
    let limits = ServiceLimits::new(offer.service.clone(), offer.limits.clone());
    Share {
        id: Some(short_id(offer)),
        service: offer.service.clone(),
        peer: None,
        state: "unused".into(),
        expires: offer.expires.map(Stamp),
        lapses: offer.open_until().map(Stamp),
        limits: if offer.limits.is_empty() { Vec::new() } else { vec![limits] },
        require: offer.requirement.as_ref().map(ToString::to_string),
    }
}

/// Describes one service in either side's grant.
pub(super) fn of_grant(
    agent: &Agent,
    now: Now,
    view: &PeerView,
    grant: &SignedStatement,
    service: &Service,
) -> Share {
    let both = view.trust.ours.iter().chain(&view.trust.theirs);
    let end = both.filter_map(|it| it.expires).chain(grant.end_of(service)).min();
    let state = match end {
        Some(end) if end <= now.wall => "expired",
        _ if view.trust.is_mutual => "active",
        _ => "inactive",
    };
    let mut peer = summary_of(view);
    // Anyone can claim a name, and a member of this agent's fleet may hold the same one.
    peer.name.take_if(|name| {
        agent.resolve_locally(now, &PeerRef::Name(name.clone())).ok() != Some(view.node_id)
    });
    let mut limits = ServiceLimits::list(grant.limits());
    limits.retain(|it| it.service == *service);
    Share {
        id: None,
        service: service.clone(),
        peer: Some(peer),
        state: state.into(),
        expires: end.map(Stamp),
        lapses: None,
        limits,
        require: grant.requirement().ok().flatten().map(|it| it.to_string()),
    }
}
