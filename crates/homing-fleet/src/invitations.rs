//! Creates, extends and closes invitations, and finds the one that a user names.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use homing_api::agent::Info;
use homing_api::documents::{FleetMember, FleetMembers, InviteRequest, Invited};
use homing_api::fleet_admin::{CloseInvitation, ExtendInvitation, ExtendedInvitation};
use homing_api::fleets::FleetChange;
use homing_api::{ApiError, Code, HOMING, Schema};
use homing_control::problem::fleet as problem;
use homing_core::io::PeerHint;
use homing_home::config::peer_hint;
use homing_home::identity_file;
use homing_os::{boxed, pasted, spelling};
use homing_types::fleet::limits::{NEVER, TOKEN_PEERS_MAX};
use homing_types::fleet::{
    Body, Invitation, Ledger, NamePattern, Notice, Token, UseLimit, short_key,
};
use homing_types::limits::RELAYS_MAX;
use homing_types::{Name, NodeId, PublicKey, RelayRef, Ticket, Wall};

use crate::admin::{Admin, expect_fleet, is_prefix, only};
use crate::relays::for_token;
use crate::routes::{token_hosts, token_stand_ins};
use crate::startup::parse_token;
use crate::{clock, inviters, view};

/// The join window of an invitation unless another period is requested.
const WINDOW_DEFAULT_S: u64 = 30 * 86_400;
pub(crate) const LIFETIME_MAX_S: u64 = 3_650 * 86_400;

/// The invitation or delegate that a user has named, with the state of its fleet.
pub(crate) struct Named {
    pub(crate) ledger: Ledger,
    pub(crate) roster: FleetMembers,
    pub(crate) key: PublicKey,
    token: Option<Token>,
    /// The invitation as one of its members has it, if the ledger does not.
    used: Option<Notice>,
}

/// How long an invitation admits agents.
struct Period {
    expires: Wall,
    /// The time until then, but at most [`LIFETIME_MAX_S`].
    seconds: u64,
    /// Whether its members stay afterwards.
    lasting: bool,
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
        let secret = identity_file::generate();
        let invitation = invitation(&request, &period, secret.public(), agent.as_ref())?;
        if let Some(limits) = &key_limits {
            inviters::check(&invitation, limits)?;
        } else {
            self.follow_rebuilt_relays(&mut ledger).await?;
        }
        let mut relays = request.relays.clone();
        let (mut hosts, mut tickets): (Vec<_>, Vec<_>) =
            request.peers.iter().cloned().partition(|text| is_host(text));
        if relays.is_empty() {
            relays = for_token(&ledger, &secret.public());
        }
        if relays.is_empty() {
            relays = self.relays_of(&ledger).await?;
        }
        // With a relay's node, members need not know or stay connected to this agent.
        if !self.has_node(&relays) && request.peers.is_empty() {
            tickets.extend(agent.and_then(|agent| agent.ticket));
            if let Some(daemon) = self.daemon.filter(|_| relays.is_empty()) {
                hosts = token_hosts(ledger.name(), daemon.status(None).await?);
            }
        }
        let stand_ins = self.stand_ins_for(&ledger, &relays).await?;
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
        if is_public && request.peers.is_empty() {
            // This agent's pointer finds it, long after its addresses have gone to others.
            peers[0].direct.clear();
        }
        let described = view::invitation(&ledger, &invitation);
        // Members on a relay that is not listed would be cut off from the others. A request does not
        // change a pin, because a script may pass an old one.
        let (mut new, listed) = (request.relays.clone(), ledger.relays());
        new.retain(|relay| !listed.iter().any(|other| other.is_same_relay(relay)));
        let added_relays = if new.is_empty() { new } else { self.additions(&ledger, &new).await? };
        let displaced = self.displaced(&ledger, &added_relays);
        let notice = self.keyring.edit(&mut ledger, |signer| {
            if !added_relays.is_empty() {
                signer.sign(|ledger| ledger.relay_change(&added_relays, &displaced))?;
            }
            signer.invite(invitation)
        })?;
        let invalid = |error| problem::of_signing(ledger.name(), &error);
        let mut token = Token::for_invitation(&ledger, secret, &notice).map_err(invalid)?;
        (token.relays, token.peers, token.hosts) = (relays, peers, hosts);
        token.stand_ins = stand_ins;
        self.keyring.remember_dns_names(ledger.name(), &token.hosts)?;
        self.publish(&ledger).await?;
        if is_public && request.peers.is_empty() {
            // The token leads to this agent, which has the ledger.
            token.shorten();
        }
        let token = self.text_of(token);
        let invited = Invited {
            schema: Schema::new(),
            token,
            invitation: described,
            lasting: period.lasting,
            added_relays,
        };
        Ok((invited, ledger))
    }

    /// Lists the addresses of the members that stand in for a token's relays, if an agent runs here.
    async fn stand_ins_for(
        &self,
        ledger: &Ledger,
        relays: &[RelayRef],
    ) -> Result<Vec<SocketAddr>, ApiError> {
        match self.daemon {
            Some(daemon) if self.has_node(relays) => {
                Ok(token_stand_ins(ledger.name(), &daemon.status(None).await?))
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Writes a token whose invitation has just been published. A relay that has missed that may not
    /// know the fleet, and then learns its policy and delegates from the first member's token.
    fn text_of(&self, mut token: Token) -> String {
        let receipts = &self.delivery.lock().receipts;
        let is_informed = |relay| receipts.iter().any(|it| it.relay.is_same_relay(relay));
        if !token.relays.is_empty() && token.relays.iter().all(is_informed) {
            token.shorten();
        }
        token.to_string()
    }

    /// Makes an invitation last longer, or its members stay. It never shortens one.
    #[boxed]
    pub async fn extend(&self, request: &ExtendInvitation) -> Result<ExtendedInvitation, ApiError> {
        let ExtendInvitation { lifetime_s, window_s, never_expires, .. } = *request;
        if lifetime_s.or(window_s).is_none() && !never_expires {
            return Err(ApiError::new(Code::Usage, "an extension needs a period")
                .hint("set window_s, lifetime_s or never_expires"));
        }
        let period = Period::new(lifetime_s, window_s, never_expires)?;
        let named = self.named(request.fleet.as_deref(), &request.invitation).await?;
        let (notice, mut invitation) = named.invitation()?;
        let mut ledger = named.ledger;
        // Nothing tells such a token from one that a thief of the earlier key has made.
        if !ledger.is_authorized(&notice) {
            let message = format!("invitation {} cannot be extended", short_key(&invitation.key));
            return Err(ApiError::new(Code::InvitationInvalid, message)
                .why("its signer's key was revoked, or replaced after the invitation had ended")
                .hint(format!("create a new one: {HOMING} fleet invite {}", ledger.name())));
        }
        let changed =
            period.expires > invitation.expires || (period.lasting && !invitation.is_lasting());
        if changed {
            // Compaction drops a closure once its invitation has ended.
            if ledger.invitation(&invitation.key).is_none() && !ledger.is_closed(&invitation.key) {
                let id = short_key(&invitation.key);
                self.delivery.lock().notes.push(format!(
                    "the fleet no longer listed invitation {id}; if it was closed, it is open again"
                ));
            }
            let extended = self.keyring.edit(&mut ledger, |signer| {
                signer.extend(&notice, period.expires, period.lasting)
            })?;
            invitation = extended.invitation().expect("a copy is an invitation").clone();
        }
        let stand_ins = self.stand_ins_for(&ledger, &ledger.relays()).await?;
        let refresh = |old: Token| {
            // An unchanged invitation may be missing from the ledger.
            let Ok(mut new) = Token::new(&ledger, old.secret().clone()) else { return old };
            let listed = for_token(&ledger, &new.invitation().key);
            new.relays = if listed.is_empty() { old.relays } else { listed };
            new.peers = old.peers;
            new.hosts = old.hosts;
            new.stand_ins = if stand_ins.is_empty() { old.stand_ins } else { stand_ins };
            new
        };
        let change = FleetChange { changed, ..self.publish(&ledger).await? };
        Ok(ExtendedInvitation {
            schema: Schema::new(),
            invitation: view::invitation(&ledger, &invitation),
            lasting: invitation.is_lasting(),
            token: named.token.map(|old| self.text_of(refresh(old))),
            change,
        })
    }

    /// Closes an invitation to new members for good. The members that it has stay.
    #[boxed]
    pub async fn close(&self, request: &CloseInvitation) -> Result<FleetChange, ApiError> {
        let named = self.named(request.fleet.as_deref(), &request.invitation).await?;
        let (notice, _) = named.invitation()?;
        let Named { mut ledger, roster, key, .. } = named;
        let changed = !ledger.is_closed(&key);
        if changed && !roster.complete {
            return Err(self.members_unknown(&ledger));
        }
        if changed {
            self.require_complete(ledger.name())?;
            let bodies = closure(&notice, &roster, &[]);
            self.keyring.edit(&mut ledger, |signer| signer.sign_all(bodies))?;
        }
        Ok(FleetChange { changed, ..self.publish(&ledger).await? })
    }

    /// Finds an invitation by its token or a prefix of its ID, or a delegate by its name or key.
    pub(crate) async fn named(&self, fleet: Option<&str>, text: &str) -> Result<Named, ApiError> {
        let token = text.contains(Token::PREFIX).then(|| parse_token(text)).transpose()?;
        token.iter().try_for_each(|token| expect_fleet(token.ledger(), fleet))?;
        let id = token.as_ref().map(|token| token.ledger().id().to_string());
        let mut ledger = self.ledger(id.as_deref().or(fleet)).await?;
        self.hear(&mut ledger).await?;
        let roster = self.roster(&ledger).await?;
        let key = match &token {
            Some(token) => token.invitation().key,
            None => find(&ledger, &roster, &text.trim().to_ascii_lowercase())?,
        };
        let mut used = None;
        if ledger.invitation(&key).is_none() && members_of(&roster, &key).next().is_some() {
            let entries = self.signed_roster(&ledger).await?.unwrap_or_default();
            let mut memberships = entries.into_iter().map(|entry| entry.membership);
            let found = memberships.find(|it| it.invitation().key == key && !it.is_confirmed());
            used = found.map(|membership| membership.notice().clone());
        }
        Ok(Named { ledger, roster, key, token, used })
    }
}

impl Named {
    /// Returns the latest version of the invitation, unless it was revoked or is not known.
    fn invitation(&self) -> Result<(Notice, Invitation), ApiError> {
        let (fleet, id) = (self.ledger.name(), short_key(&self.key));
        if self.ledger.is_revoked(&self.key) {
            return Err(ApiError::new(
                Code::InvitationInvalid,
                format!("invitation {id} was revoked"),
            )
            .hint(format!("create a new one: {HOMING} fleet invite {fleet}")));
        }
        // The ledger forgets an invitation some time after its end, but its members repeat it.
        let known = self.token.as_ref().map(Token::notice).or(self.used.as_ref());
        let notice = self.ledger.invitation(&self.key).or(known);
        notice.and_then(|n| Some((n.clone(), n.invitation()?.clone()))).ok_or_else(|| {
            ApiError::new(Code::NotFound, format!("fleet {fleet} does not list invitation {id}"))
                .why("it was signed elsewhere, has been dropped by compaction, or is a delegate")
                .hint("pass the invitation's token instead of its ID")
        })
    }
}

fn find(ledger: &Ledger, roster: &FleetMembers, text: &str) -> Result<PublicKey, ApiError> {
    let used = roster.members.iter().filter_map(|m| m.membership.invitation.as_ref()?.parse().ok());
    let keys = (ledger.invitations().map(|(_, invitation)| invitation.key))
        .chain(used)
        .chain(ledger.delegates().map(|(key, _)| *key));
    let by_name = ledger.delegates().filter(|(_, name)| name.as_str() == text).map(|(key, _)| *key);
    let all: BTreeSet<_> =
        keys.filter(|key| is_prefix(text, &key.to_string())).chain(by_name).collect();
    // A full ID may belong to an invitation that was signed elsewhere and is not known yet.
    only(all.into_iter()).or_else(|| text.parse().ok()).ok_or_else(|| {
        let fleet = ledger.name();
        ApiError::new(
            Code::NotFound,
            format!("fleet {fleet} has no invitation or delegate {text:.64}"),
        )
        .hint(format!(
            "{HOMING} fleet show {fleet}; to remove one member: {HOMING} fleet remove AGENT"
        ))
    })
}

/// Lists the members that joined with an invitation.
pub(crate) fn members_of<'r>(
    roster: &'r FleetMembers,
    invitation: &PublicKey,
) -> impl Iterator<Item = &'r FleetMember> + use<'r> {
    let id = Some(invitation.to_string());
    roster.members.iter().filter(move |member| member.membership.invitation == id)
}

/// Prepares the notices that close an invitation and keep its members, except the `leaving` ones.
pub(crate) fn closure(notice: &Notice, roster: &FleetMembers, leaving: &[NodeId]) -> Vec<Body> {
    let members = notice.invitation().into_iter().flat_map(|it| members_of(roster, &it.key));
    // A confirmed member is listed too, because it uses its token again when it has lost its store.
    let staying = members.filter(|member| !leaving.contains(&member.node_id));
    Ledger::closure(notice, staying.map(|member| member.node_id))
}

impl Period {
    fn new(lifetime_s: Option<u64>, window_s: Option<u64>, never: bool) -> Result<Self, ApiError> {
        let (seconds, lasting) = match (lifetime_s, window_s, never) {
            (None, window_s, false) => (window_s.unwrap_or(WINDOW_DEFAULT_S), true),
            (Some(seconds), None, false) => (seconds, false),
            (None, None, true) => {
                return Ok(Self { expires: NEVER, seconds: LIFETIME_MAX_S, lasting: false });
            }
            _ => {
                return Err(ApiError::new(Code::Usage, "an invitation has only one period")
                    .hint("set only one of window_s, lifetime_s and never_expires"));
            }
        };
        if !(1..=LIFETIME_MAX_S).contains(&seconds) {
            return Err(ApiError::new(Code::Usage, "an invitation must last between 1s and 3650d")
                .hint("for one without an end: --expires never (in the API: never_expires)"));
        }
        Ok(Self { expires: clock::wall().after(Duration::from_secs(seconds)), seconds, lasting })
    }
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
    invitation.uses = request.may_use.clone();
    invitation.offers = request.may_offer.clone();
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
    if let Some(seconds) = request.membership_lifetime_s {
        invitation.lifetime_ms = seconds.saturating_mul(1_000);
    }
    Ok(invitation)
}

pub(crate) fn name_pattern(text: &str) -> Result<NamePattern, ApiError> {
    text.parse().map_err(|error| {
        ApiError::new(Code::Usage, format!("the name pattern is invalid: {error}"))
            .hint("use a name such as db-1, or a prefix such as 'db-*'")
    })
}

/// Parses tags, and sorts them without repeats.
pub(crate) fn tags(texts: &[String]) -> Result<Vec<Name>, ApiError> {
    let tags: BTreeSet<_> = texts.iter().map(|text| tag(text)).collect::<Result<_, _>>()?;
    Ok(tags.into_iter().collect())
}

/// Parses a tag, with or without the `tag:` prefix that policies use.
pub(crate) fn tag(text: &str) -> Result<Name, ApiError> {
    spelling::name(text.trim_prefix("tag:"))
        .map_err(|why| ApiError::new(Code::Usage, format!("{text:?} is not a valid tag")).why(why))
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
