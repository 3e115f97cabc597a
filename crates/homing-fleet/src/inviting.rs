//! Creates an invitation and its token.
//!
//! The secret of an invitation with a label is derived from the signing key. A set-up script thus
//! gets the same token at every run, on any machine that has the key, and nothing has to store it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use homing_api::agent::Info;
use homing_api::documents::{InviteRequest, Invited};
use homing_api::{ApiError, Code, HOMING, Plan, Schema};
use homing_control::problem::fleet as problem;
use homing_core::io::{PeerHint, RosterEntry};
use homing_home::config::peer_hint;
use homing_home::identity_file;
use homing_os::{boxed, pasted, spelling};
use homing_types::fleet::limits::{NEVER, TOKEN_PEERS_MAX};
use homing_types::fleet::{Body, Invitation, Label, Ledger, Notice, Token, UseLimit, short_key};
use homing_types::limits::RELAYS_MAX;
use homing_types::{IdentityKey, Name, PublicKey, RelayRef, Service, Ticket};

use crate::admin::Admin;
use crate::history::is_own;
use crate::invitations::{Period, admits, describe_tags, labelled, name_pattern, tags};
use crate::policy_conflict::holder;
use crate::relays::for_token;
use crate::routes::token_hosts;
use crate::{clock, inviters, view};

/// An invitation's date is read a little after its period is, so the two differ by less than this.
const PERIOD_SLACK: Duration = Duration::from_secs(60);

/// An invitation with its secret, and what has to be signed for it.
struct Draft {
    invitation: Invitation,
    secret: IdentityKey,
    /// Its notice, if the fleet has it already.
    signed: Option<Notice>,
    /// Whether that notice has to be extended.
    is_too_short: bool,
    /// What closes the earlier invitations with its label.
    closures: Vec<Body>,
}

/// Where a token leads.
struct TokenRoute {
    relays: Vec<RelayRef>,
    peers: Vec<Ticket>,
    hosts: Vec<String>,
    stand_ins: Vec<SocketAddr>,
    /// Whether it leads to this agent, through public relays.
    is_by_pointer: bool,
}

impl Admin<'_> {
    /// Signs an invitation and returns its token, which is not stored anywhere.
    #[boxed]
    pub async fn invite(&self, request: &InviteRequest) -> Result<Invited, ApiError> {
        Ok(self.invite_with_ledger(request).await?.0)
    }

    /// Works like [`Admin::invite`], and also returns the ledger, of which a token has only part.
    #[boxed]
    pub async fn invite_with_ledger(
        &self,
        request: &InviteRequest,
    ) -> Result<(Invited, Ledger), ApiError> {
        // Without a label, an invitation rests on nothing that another one changes.
        let _turn = if request.label.is_some() { self.take_turn().await? } else { None };
        let mut ledger = self.ledger(request.fleet.as_deref()).await?;
        let key_limits = self.keyring.invite_limits(&ledger);
        let mut request = request.clone();
        if let Some(limits) = &key_limits {
            inviters::fill_in(&mut request, limits);
        }
        let period = Period::new(request.lifetime_s, request.window_s, request.never_expires)?;
        self.hear(&mut ledger).await?;
        let agent = match self.daemon {
            Some(daemon) => Some(daemon.info().await?),
            None => None,
        };

        let (mut plan, draft) = self.draft(&ledger, &request, &period, agent.as_ref()).await?;
        let mut rebuilt = Vec::new();
        match &key_limits {
            Some(limits) => inviters::check(&draft.invitation, limits)?,
            None => rebuilt = self.rebuilt_relays(&ledger).await?,
        }

        // Members on a relay that is not listed would be cut off from the others. A request does not
        // change a pin, because a script may pass an old one.
        let (mut new, listed) = (request.relays.clone(), ledger.relays());
        new.retain(|relay| !listed.iter().any(|other| other.is_same_relay(relay)));
        let added_relays = if new.is_empty() { new } else { self.additions(&ledger, &new).await? };
        let displaced = self.displaced(&ledger, &added_relays);
        for relay in added_relays.iter().chain(&rebuilt) {
            plan.change(format!("list relay {} for all members", relay.authority()));
        }

        let goes_ahead = plan.goes_ahead(&request.apply)?;
        if goes_ahead {
            self.follow_rebuilt_relays(&mut ledger, rebuilt)?;
        }
        let route = self.token_route(&ledger, &request, draft.invitation.key, agent).await?;
        let Draft { mut invitation, secret, mut signed, is_too_short, closures } = draft;
        if goes_ahead {
            let notice = self.keyring.edit(&mut ledger, |signer| {
                if !added_relays.is_empty() {
                    signer.sign(|ledger| ledger.relay_change(&added_relays, &displaced))?;
                }
                signer.sign_all(closures)?;
                match signed.take() {
                    Some(old) if is_too_short => {
                        signer.extend(&old, period.expires, period.lasting)
                    }
                    Some(old) => Ok(old),
                    None => signer.invite(invitation.clone()),
                }
            })?;
            invitation = notice.invitation().expect("an invitation was signed").clone();
            signed = Some(notice);
            self.keyring.remember_dns_names(ledger.name(), &route.hosts)?;
            self.publish(&ledger).await?;
        }

        let token = signed.map(|notice| self.token(&ledger, &notice, secret, route));
        let invited = Invited {
            schema: Schema::new(),
            token: token.transpose()?.unwrap_or_default(),
            changed: plan.changed,
            invitation: view::invitation(&ledger, &invitation),
            lasting: invitation.is_lasting(),
            added_relays,
            plan: Some(self.with_notes(plan)),
        };
        Ok((invited, ledger))
    }

    /// Works out the invitation that a request stands for, which may be one that the fleet has.
    async fn draft(
        &self,
        ledger: &Ledger,
        request: &InviteRequest,
        period: &Period,
        agent: Option<&Info>,
    ) -> Result<(Plan, Draft), ApiError> {
        let key = self.keyring.key(ledger.name())?;
        let label = request.label.clone().map(new_label);
        let secret = label.as_ref().map_or_else(identity_file::generate, |it| it.secret(&key));
        let mut invitation = invitation(request, period, secret.public(), agent)?;
        invitation.label = label;

        let name = request.label.as_ref().map_or("", Name::as_str);
        let open: Vec<_> = labelled(ledger, name).filter(|it| admits(ledger, &it.1.key)).collect();
        let mut plan = Plan::on(&open.iter().map(|(notice, _)| notice.bytes()).collect::<Vec<_>>());
        let same = open.iter().find_map(|(notice, _)| repeated(notice, &invitation, period, &key));
        if let Some(draft) = same {
            if draft.is_too_short {
                plan.change(format!("extend invitation {name} until {}", period.expires));
            }
            return Ok((plan, draft));
        }

        let tags = describe_tags(&invitation.tags);
        plan.change(match &request.label {
            Some(label) => format!("create invitation {label} with {tags}"),
            None => format!("create an invitation with {tags}"),
        });
        plan.gains
            .push(format!("whoever has the token: joining fleet {} with {tags}", ledger.name()));
        self.add_lost_names(&mut plan, ledger, &invitation).await?;

        // A label names one invitation, so a script that is edited leaves no other open.
        let mut closures = Vec::new();
        for (notice, old) in open {
            let roster = self.roster(ledger).await?;
            closures.extend(self.plan_closure(&mut plan, ledger, notice, &roster)?);
            if !is_own(ledger, Some(key.public()), notice.signer()) {
                let (id, who) = (short_key(&old.key), holder(ledger, notice.signer()));
                plan.undoes.push(format!("it would close invitation {name} ({id}) of {who}"));
            }
        }
        Ok((plan, Draft { invitation, secret, signed: None, is_too_short: false, closures }))
    }

    /// Adds the members whose names an invitation would take by reserving them.
    pub(crate) async fn add_lost_names(
        &self,
        plan: &mut Plan,
        ledger: &Ledger,
        invitation: &Invitation,
    ) -> Result<(), ApiError> {
        if invitation.names.is_none() {
            return Ok(());
        }
        let (now, key) = (clock::wall(), self.keyring.key(ledger.name())?);
        let mut after = ledger.clone();
        // If this fails, the real signature fails too and says why.
        let _ = after.sign(now, &key, Body::Invitation(invitation.clone()));

        let loses_name = |entry: &&RosterEntry| {
            entry.holds_name
                && ledger.check_name(now, &entry.membership).is_ok()
                && after.check_name(now, &entry.membership).is_err()
        };
        for entry in self.signed_roster(ledger).await?.iter().flatten().filter(loses_name) {
            let Some(name) = &entry.membership.name else { continue };
            let id = entry.membership.node_id().fmt_short();
            plan.losses.push(format!("{name}: its name, and what rules allow that name"));
            plan.undoes.push(format!("reserving {name} would take that name from member {id}"));
        }
        Ok(())
    }

    /// Chooses the relays and members that a token names.
    async fn token_route(
        &self,
        ledger: &Ledger,
        request: &InviteRequest,
        invitation: PublicKey,
        agent: Option<Info>,
    ) -> Result<TokenRoute, ApiError> {
        let mut relays = request.relays.clone();
        if relays.is_empty() {
            relays = for_token(ledger, &invitation);
        }
        if relays.is_empty() {
            relays = self.relays_of(ledger).await?;
        }

        // With a relay's node, members need not know or stay connected to this agent.
        let (mut hosts, mut tickets): (Vec<_>, Vec<_>) =
            request.peers.iter().cloned().partition(|text| is_host(text));
        if !self.has_node(&relays) && request.peers.is_empty() {
            tickets.extend(agent.and_then(|agent| agent.ticket));
            if let Some(daemon) = self.daemon.filter(|_| relays.is_empty()) {
                hosts = token_hosts(ledger.name(), daemon.status(None).await?);
            }
        }

        let is_public = !relays.is_empty() && !self.has_node(&relays);
        if is_public && tickets.is_empty() && hosts.is_empty() {
            return Err(ApiError::new(Code::Usage, "the token would lead to no member")
                .why("on public relays, new members join through a running one")
                .hint(format!("start this agent first: {HOMING} up; or add --peer TICKET")));
        }
        if relays.len() > RELAYS_MAX || tickets.len() + hosts.len() > TOKEN_PEERS_MAX {
            let message =
                format!("a token holds at most {RELAYS_MAX} relays and {TOKEN_PEERS_MAX} peers");
            return Err(ApiError::new(Code::Usage, message));
        }

        let mut peers = tickets.iter().map(|text| ticket(text)).collect::<Result<Vec<_>, _>>()?;
        let is_by_pointer = is_public && request.peers.is_empty();
        if is_by_pointer {
            // This agent's pointer finds it, long after its addresses have gone to others.
            peers[0].direct.clear();
        }

        // The stand-ins change as members come and go, and a label's token must stay the same text.
        let stand_ins = match request.label {
            Some(_) => Vec::new(),
            None => self.stand_ins_for(ledger, &relays).await?,
        };
        Ok(TokenRoute { relays, peers, hosts, stand_ins, is_by_pointer })
    }

    fn token(
        &self,
        ledger: &Ledger,
        notice: &Notice,
        secret: IdentityKey,
        route: TokenRoute,
    ) -> Result<String, ApiError> {
        let mut token = Token::for_invitation(ledger, secret, notice)
            .map_err(|error| problem::of_signing(ledger.name(), &error))?;
        token.relays = route.relays;
        token.peers = route.peers;
        token.hosts = route.hosts;
        token.stand_ins = route.stand_ins;
        if route.is_by_pointer {
            // The token leads to this agent, which has the ledger.
            token.shorten();
        }
        Ok(self.text_of(token))
    }
}

fn new_label(name: Name) -> Label {
    let random = identity_file::random_seed();
    Label { name, salt: u64::from_be_bytes(*random.first_chunk().expect("a seed has 32 bytes")) }
}

/// Returns the invitation in `notice` if `key` can make its token, and it has the `wanted` terms.
fn repeated(
    notice: &Notice,
    wanted: &Invitation,
    period: &Period,
    key: &IdentityKey,
) -> Option<Draft> {
    let old = notice.invitation()?;
    let secret = old.label.as_ref()?.secret(key);
    let mut terms = wanted.clone();
    terms.key = old.key;
    terms.label.clone_from(&old.label);
    if secret.public() != old.key || !terms.has_limits_of(old) {
        return None;
    }

    // The period counts from the first run. An extension since then stands.
    let end = match wanted.ends() {
        Some(_) => notice.issued().after(Duration::from_secs(period.seconds)),
        None => NEVER,
    };
    let is_extended = notice.signed() > notice.issued();
    if !is_extended && (old.is_lasting() != period.lasting || old.expires > end.after(PERIOD_SLACK))
    {
        return None;
    }
    Some(Draft {
        invitation: old.clone(),
        secret,
        signed: Some(notice.clone()),
        is_too_short: old.expires.after(PERIOD_SLACK) < end,
        closures: Vec::new(),
    })
}

fn invitation(
    request: &InviteRequest,
    period: &Period,
    key: PublicKey,
    agent: Option<&Info>,
) -> Result<Invitation, ApiError> {
    if request.counter.is_some() && request.uses.is_none() {
        return Err(ApiError::new(Code::Usage, "counter requires uses")
            .hint("set uses to the number of agents that may join, or omit counter"));
    }

    let mut invitation = Invitation::new(key, period.expires);
    invitation.lasting = period.lasting.then_some(true);
    invitation.tags = tags(&request.tags)?;
    invitation.uses = request.may_use.as_deref().map(sorted);
    invitation.offers = request.may_offer.as_deref().map(sorted);
    invitation.ephemeral = request.ephemeral.then_some(true);
    invitation.names = request.name.as_deref().map(name_pattern).transpose()?;

    if let Some(count) = request.uses {
        let counter = request.counter.or(agent.map(|agent| agent.public_key)).ok_or_else(|| {
            ApiError::new(Code::DaemonNotRunning, "a use limit requires an agent to count the uses")
                .hint(format!(
                    "pass a member's public key to --counter, or start this agent: {HOMING} up"
                ))
        })?;
        invitation.limit = Some(UseLimit { count, counter });
        // The counter also signs renewals, and members should outlive it.
        invitation.lifetime_ms = invitation.lifetime_ms.max(period.seconds * 1_000);
    }

    // This comes last, so that a lifetime that the user has chosen is never extended.
    if let Some(seconds) = request.membership_lifetime_s {
        invitation.lifetime_ms = seconds.saturating_mul(1_000);
    }
    Ok(invitation)
}

fn is_host(text: &str) -> bool {
    matches!(peer_hint(text), Ok(PeerHint::At { .. } | PeerHint::Named { .. }))
}

fn ticket(text: &str) -> Result<Ticket, ApiError> {
    pasted::parse::<Ticket>(text, spelling::TICKET_PREFIX).map_err(|error| {
        ApiError::new(Code::Usage, format!("the peer is not a valid ticket: {error}")).hint(
            "give a member's HOST:PORT, or the ticket from `homing info --ticket` on that member",
        )
    })
}

/// Orders a list of services, so that a repeated request is recognised in any order.
fn sorted(services: &[Service]) -> Vec<Service> {
    BTreeSet::from_iter(services).into_iter().cloned().collect()
}
